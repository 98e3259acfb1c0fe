package node

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestPortsBesideMore: a program notes beside each free port how often it was used. The agent finds the port all the same, and
// leaves the note as it is.
func TestPortsBesideMore(t *testing.T) {
	for _, list := range []string{mapwatch.TypeQueue, mapwatch.TypeStack} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			at := func(c *Config) { c.Maps[0].Free = portsPin + "=key at value[0:2]" }
			a, b := r.addRouterWith(list, 10, at), r.addRouterWith(list, 10, at)
			pass(5 * time.Second)
			free := func() map[string]int {
				elements := make(map[string]int)
				for _, element := range b.ports.Free() {
					elements[string(element)]++
				}
				return elements
			}
			var used [][]byte
			for uses := range byte(10) {
				element, err := b.ports.Pop()
				if err != nil {
					t.Fatal(err)
				}
				used = append(used, append(element[:2], uses+1, 0))
			}
			for _, element := range used {
				if err := b.ports.Push(element); err != nil {
					t.Fatal(err)
				}
			}
			before := free()
			keys := [][]byte{a.connect(t, 1), a.connect(t, 2), a.connect(t, 3)}
			pass(5 * time.Second)
			if left := free(); len(left) != 7 {
				t.Errorf("%s: %d ports are free, want 7", list, len(left))
			}
			for _, key := range keys {
				a.end(t, key)
			}
			pass(5 * time.Second)
			if after := free(); !maps.Equal(before, after) {
				t.Errorf("%s: it had %v, and has %v", list, before, after)
			}
		})
	}
}
