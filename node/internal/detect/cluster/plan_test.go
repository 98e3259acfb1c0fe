package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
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

func TestChangeInPlaceWithoutOptions(t *testing.T) {
	withOldKeys(t, func(t *testing.T, a, b firewallHost) {
		before := a.MapStatus(t).Counters.Scans
		for state := 10; state < 20; state++ {
			a.set(t, 1, state)
			if nodetest.Pass(time.Second); !b.holds(1, state) {
				t.Fatalf("the other host lacks state %d", state)
			}
		}
		if scans := a.MapStatus(t).Counters.Scans - before; scans != 10 {
			t.Errorf("%d scans count in 10 s", scans)
		}
	})
}

// TestChangeDuringFullScan stalls a full scan of a large map. Changes must arrive meanwhile, and the
// scan must not undo them.
func TestChangeDuringFullScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flows, stall = 10_100, 5 * time.Second
		_, a, b := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{MaxEntries: 2 * flows}, func(c *node.Config) {
			c.ScanInterval = time.Hour
			c.Maps[0].Fields = "value[3:4]: local"
		})
		for key := range flows {
			a.Write(t, key, synSent)
		}
		nodetest.Pass(2500 * time.Millisecond)

		a.reads.scanTakes.Store(int64(stall))
		flushed := make(chan error)
		go func() { flushed <- a.Flush(t.Context()) }() // Without hooks, Flush takes a full scan.
		nodetest.Pass(time.Millisecond)
		a.reads.scanTakes.Store(0)
		a.set(t, 1, established)
		a.RemoveKeys(t, 2, 3)
		hasChanges := func(h firewallHost) bool { return h.holds(1, established) && h.Map.Len() == flows-1 }
		if nodetest.Pass(1500 * time.Millisecond); !hasChanges(b) {
			t.Error("the changes wait for the full scan")
		}
		if err := <-flushed; err != nil {
			t.Fatal(err)
		}
		if nodetest.Pass(100 * time.Millisecond); !hasChanges(a) || !hasChanges(b) {
			t.Error("the changes are missing after the full scan")
		}
	})
}

func TestPaceWithHooks(t *testing.T) {
	for name, c := range map[string]struct {
		interval, scanTakes time.Duration
		least, most         int64
	}{
		"small map":         {0, 20 * time.Millisecond, 60, 63}, // The regular scans add to one each second.
		"large map":         {0, 250 * time.Millisecond, 6, 9},
		"explicit interval": {20 * time.Second, 0, 3, 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, _ := firewalls(t, mapwatch.ModeFexit, mapwatch.Shape{MaxEntries: 1000}, func(config *node.Config) { config.ScanInterval = c.interval })
				a.reads.scanTakes.Store(int64(c.scanTakes))
				nodetest.Pass(10 * time.Second)
				a.reads.scans.Store(0)
				if nodetest.Pass(time.Minute); a.reads.scans.Load() < c.least || a.reads.scans.Load() > c.most {
					t.Errorf("%d scans in a minute, want %d to %d", a.reads.scans.Load(), c.least, c.most)
				}
			})
		})
	}
}

// TestLightLoadOfList counts the reads for one insert a second. Only a declared list may get few.
func TestLightLoadOfList(t *testing.T) {
	for _, list := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const inserts = 20
			_, a, b := firewalls(t, mapwatch.ModeScan, mapwatch.Shape{KeyBytes: 4, ValueBytes: 8, MaxEntries: 1000}, func(c *node.Config) {
				if list {
					c.Maps[0].Key = "ipv4"
				}
			})
			a.reads.scans.Store(0)
			for key := range byte(inserts) {
				if err := a.Map.Write([]byte{192, 0, 2, key}, nodetest.Number(1), 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(time.Second)
			}
			scans, rereads := a.reads.scans.Load()/inserts, b.reads.lookups.Load()/inserts
			if b.Map.Len() != inserts || list && (scans > 5 || rereads > 1) || !list && (scans < 30 || rereads < 12) {
				t.Errorf("list is %t: %d keys have arrived, each with %d scans and %d rereads", list, b.Map.Len(), scans, rereads)
			}
		})
	}
}
