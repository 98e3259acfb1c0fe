package node

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestTurnOfARoomyQueue: each port passes, also behind one that is there twice. The work depends on their number, and not on the room.
func TestTurnOfARoomyQueue(t *testing.T) {
	for _, size := range []int{0, 1, 5, freeStep, 1000} {
		kernel := fake.NewKernel(nil)
		defer kernel.Close()
		const room = 1 << 16
		ports := addPorts(t, kernel, mapwatch.TypeQueue, 4, 0, room)
		for i := range size + min(size, 2) {
			port := max(0, i-2)
			if err := ports.Push([]byte{byte(port), byte(port >> 8), 0, 0}); err != nil {
				t.Fatal(err)
			}
		}
		list, err := openList(kernel, portsPin, "", mapwatch.Shape{})
		if err != nil {
			t.Fatal(err)
		}
		f := &freePorts{list: list, proof: freeProof{known: make(map[string]bool)}}
		had, passed, turns := len(ports.Free()), make(map[string]bool), 0
		f.turnOnce(func(port string) { passed[port], turns = true, turns+1 })
		for _, port := range ports.Free() {
			if !passed[string(port)] {
				t.Errorf("%d ports: %x has not passed", size, port)
			}
		}
		if has := len(ports.Free()); has != had || turns > had+freeStep || f.turned < room {
			t.Errorf("%d ports: %d of %d are left after %d turns, which count as %d", size, has, had, turns, f.turned)
		}
	}
}
