package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestChangesInPlace: a program changes the state of connections through a pointer, while
// packets change the counters of all. The states are on the other host long before a scan
// could find them, and nothing else is replicated.
func TestChangesInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows, changes = 300, 40
		r := newRig(t, 1, simnet.Link{})
		scans := func(c *Config) { c.ScanInterval = time.Hour }
		a := r.addFieldHost(100*time.Hour, map[string]int{"eth0": 2}, scans)
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 7}, scans)
		pass(5 * time.Second)
		all := make([]conntrack, flows)
		for i := range all {
			all[i] = conntrack{lastSeen: uint64(a.uptime()), ifindex: 2, state: 1}
			if err := a.m.Write(conntrackKey(uint32(i), 2), all[i].bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(5 * time.Second)
		before := a.state(t).Counters.Local
		for n := range uint32(changes) {
			changed := n * 7 % flows
			all[changed].state = 2 + n
			for i := range all {
				all[i].packets++
				all[i].lastSeen = uint64(a.uptime())
				if err := a.m.Poke(conntrackKey(uint32(i), 2), all[i].bytes()); err != nil {
					t.Fatal(err)
				}
			}
			pass(1500 * time.Millisecond)
			if got, ok := b.sees(changed, 7); !ok || got.state != 2+n || got.packets != 0 {
				t.Fatalf("change %d: b has %+v (%v), want state %d", n, got, ok, 2+n)
			}
		}
		if sent := a.state(t).Counters.Local - before; sent != changes {
			t.Errorf("%d changes were replicated, want the %d of states", sent, changes)
		}
		if local := b.state(t).Counters.Local; local != 0 {
			t.Errorf("b took %d of the writes of its agent for changes", local)
		}
	})
}

// TestReplacedInPlace: a loader has pinned another map, which is bound once another Watch is there.
// What programs still change in the old one counts as little as its records do.
func TestReplacedInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *Config) { c.ScanInterval = time.Hour })
		flow := conntrack{lastSeen: uint64(a.uptime()), ifindex: 2, state: 1}
		if err := a.m.Write(conntrackKey(1, 2), flow.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		if err := a.Call(t.Context(), func() {
			*a.Rewatching() = true
			a.kernel.Move(rigPin, rigPin+"-old")
			a.kernel.AddMap(mapwatch.Shape{Target: rigPin, ValueBytes: 24})
			a.IgnoreReplaced()
		}); err != nil {
			t.Fatal(err)
		}
		before := a.state(t).Counters.Local
		flow.state = 2
		if err := a.m.Poke(conntrackKey(1, 2), flow.bytes()); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		if took := a.state(t).Counters.Local - before; took != 0 {
			t.Errorf("%d changes of a map that was replaced were taken", took)
		}
		if err := a.Call(t.Context(), func() { *a.Rewatching() = false }); err != nil {
			t.Fatal(err)
		}
	})
}
