package ports

import (
	"errors"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/portlist"
)

// Rotating a mostly empty queue visits every port, even those behind a duplicate. The work depends
// on the number of ports, not on the queue's capacity.
func TestTurnOfARoomyQueue(t *testing.T) {
	for _, size := range []int{0, 1, 5, batchSize, 1000} {
		kernel := fake.NewKernel(nil)
		defer kernel.Close()
		const room = 1 << 16
		ports := portlist.Add(t, kernel, mapwatch.TypeQueue, 4, 0, room)
		for i := range size + min(size, 2) {
			port := max(0, i-2)
			if err := ports.Push([]byte{byte(port), byte(port >> 8), 0, 0}); err != nil {
				t.Fatal(err)
			}
		}
		list, err := openList(kernel, portlist.Pin, "", mapwatch.Shape{})
		if err != nil {
			t.Fatal(err)
		}
		f := &pool{list: list, validation: poolValidation{known: make(map[string]bool)}}
		had, passed, turns := len(ports.Free()), make(map[string]bool), 0
		f.rotateAll(func(port string) { passed[port], turns = true, turns+1 })
		for _, port := range ports.Free() {
			if !passed[string(port)] {
				t.Errorf("%d ports: %x has not passed", size, port)
			}
		}
		if has := len(ports.Free()); has != had || turns > had+batchSize || f.rotated < room {
			t.Errorf("%d ports: %d of %d are left after %d turns, which count as %d", size, has, had, turns, f.rotated)
		}
	}
}

func TestPortsAtRefused(t *testing.T) {
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	portlist.Add(t, kernel, mapwatch.TypeQueue, 4, 1, 1)
	for _, at := range []string{"value[2:6]", "key[0:2]", "value.port", "value[0:1]+value[2:3]"} {
		if _, err := openList(kernel, portlist.Pin, at, mapwatch.Shape{}); !errors.Is(err, option.ErrConfig) || !strings.Contains(err.Error(), "value[0:2]") {
			t.Errorf("%s: %v", at, err)
		}
	}
}
