package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestChangesInPlace checks that changes of state through a pointer reach the other host long
// before a scan could find them. Packets change the counters of all connections meanwhile, and
// those changes are not replicated.
func TestChangesInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows, changes = 300, 40
		r := nodetest.New(t, 1, simnet.Link{})
		scans := func(c *node.Config) { c.ScanInterval = time.Hour }
		a := r.AddFieldHost(100*time.Hour, map[string]int{"eth0": 2}, scans)
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 7}, scans)
		nodetest.Pass(5 * time.Second)
		all := make([]nodetest.Conntrack, flows)
		for i := range all {
			all[i] = nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: 2, State: 1}
			if err := a.Map.Write(nodetest.ConntrackKey(uint32(i), 2), all[i].Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(5 * time.Second)
		before := a.MapStatus(t).Counters.Local
		for n := range uint32(changes) {
			changed := n * 7 % flows
			all[changed].State = 2 + n
			for i := range all {
				all[i].Packets++
				all[i].LastSeen = uint64(a.Uptime())
				if err := a.Map.Poke(nodetest.ConntrackKey(uint32(i), 2), all[i].Bytes()); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(1500 * time.Millisecond)
			if got, ok := b.Sees(changed, 7); !ok || got.State != 2+n || got.Packets != 0 {
				t.Fatalf("change %d: b has %+v (%v), want state %d", n, got, ok, 2+n)
			}
		}
		if sent := a.MapStatus(t).Counters.Local - before; sent != changes {
			t.Errorf("%d changes were replicated, want the %d of states", sent, changes)
		}
		if local := b.MapStatus(t).Counters.Local; local != 0 {
			t.Errorf("b took %d of the writes of its agent for changes", local)
		}
	})
}
