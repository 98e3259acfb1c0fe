package lru_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestEvictedAreBoundedForUpdates checks that the store stays bounded even on a member that sends
// no deletes (events=update).
func TestEvictedAreBoundedForUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 12, simnet.Link{Delay: time.Millisecond})
		r.AddLRU("")
		c, kernel, m := r.Prepare(1, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: nodetest.LRUEntries})
		c.Maps[0].Events = node.EventsUpdate
		b := r.Start(c, kernel, m)
		for next := range 3000 {
			b.Write(t, next, next)
			if next%30 == 0 {
				nodetest.Pass(time.Second)
			}
		}
		nodetest.Pass(30 * time.Second)
		r.WaitUntilAgreed(t, 10*time.Second)
		if s := b.MapStatus(t); s.Entries > 3*nodetest.LRUEntries {
			t.Errorf("%d entries", s.Entries)
		}
	})
}

// TestEvictDeleteThatDoesNotGoOut checks that evict=delete is refused for a map whose deletes are
// not sent. In a map that only receives, the agent would keep rewriting the elements that the
// kernel keeps evicting.
func TestEvictDeleteThatDoesNotGoOut(t *testing.T) {
	for _, o := range []node.MapOptions{{Direction: node.DirectionReceive, Evict: node.EvictDelete}, {Events: node.EventsUpdate, Evict: node.EvictDelete}} {
		c := node.DefaultConfig()
		c.Node, c.Maps = "n", []node.MapConfig{{Name: "m", Target: nodetest.Pin, MapOptions: o}}
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "evict=delete") {
			t.Errorf("%+v: %v", o, err)
		}
	}
}

// TestEvictLocal checks that an element that one member evicts stays on the others. The agent does
// not restore it until a program writes it again.
func TestEvictLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddLRU(""), r.AddLRU(node.EvictLocal)
		for i := range nodetest.LRUEntries {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		for i := range 10 {
			if err := b.Map.Evict(nodetest.Number(i), 1); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Minute) // Scans run during this minute.
		r.WaitUntilAgreed(t, time.Second)
		if a.Map.Len() != nodetest.LRUEntries || b.Map.Len() != nodetest.LRUEntries-10 || b.MapStatus(t).Evicted != 10 || b.MapStatus(t).Evict != node.EvictLocal {
			t.Fatalf("%d and %d elements, %d evicted", a.Map.Len(), b.Map.Len(), b.MapStatus(t).Evicted)
		}
		a.Write(t, 3, 33)
		b.Write(t, 4, 44)
		r.WaitUntilAgreed(t, time.Second)
		for _, n := range r.Members {
			for key, want := range map[int]int{3: 33, 4: 44} {
				if got, ok := n.Map.Get(nodetest.Number(key)); !ok || string(got) != string(nodetest.Number(want)) {
					t.Errorf("%s: key %d is %x", n.Name, key, got)
				}
			}
		}
		if s := b.MapStatus(t); s.Tombstones != 0 || s.Evicted != 8 {
			t.Errorf("%d tombstones, %d evicted", s.Tombstones, s.Evicted)
		}
		if err := b.Map.Remove(nodetest.Number(50), 0); err != nil { // a real delete is replicated as usual
			t.Fatal(err)
		}
		r.WaitUntilAgreed(t, time.Second)
		if _, ok := a.Map.Get(nodetest.Number(50)); ok {
			t.Error("a deleted key is still there")
		}
	})
}

// TestEvictDelete checks that an eviction is replicated as a delete if the options ask for that.
func TestEvictDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddLRU(node.EvictDelete), r.AddLRU(node.EvictDelete)
		for i := range nodetest.LRUEntries + 20 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != nodetest.LRUEntries || b.Map.Len() != nodetest.LRUEntries {
			t.Errorf("%d and %d elements", a.Map.Len(), b.Map.Len())
		}
		if s := b.MapStatus(t); s.Entries != nodetest.LRUEntries || s.Evicted != 0 {
			t.Errorf("%d entries, %d evicted", s.Entries, s.Evicted)
		}
	})
}

// TestEvictedAreBounded checks that the store stays bounded under endless inserts, and that the
// entry evicted first is deleted first.
func TestEvictedAreBounded(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 3, simnet.Link{Delay: time.Millisecond, Loss: 0.02})
		a, b := r.AddLRU(""), r.AddLRU("")
		next := 0
		for range 100 {
			for range 30 {
				a.Write(t, next, next)
				b.Write(t, 1_000_000+next, next)
				next++
			}
			nodetest.Pass(time.Second)
		}
		nodetest.Pass(30 * time.Second)
		r.WaitUntilAgreed(t, 10*time.Second)
		s := a.MapStatus(t)
		if s.Entries > 2*nodetest.LRUEntries || s.Entries < nodetest.LRUEntries || s.Tombstones > nodetest.LRUEntries {
			t.Errorf("%d entries and %d tombstones of %d keys", s.Entries, s.Tombstones, 2*next)
		}
		if _, known := a.Map.Get(nodetest.Number(next - 1)); !known {
			t.Error("the latest key is gone")
		}
	})
}

// TestDrainedLRU checks that the keys of a BPF_MAP_LOOKUP_AND_DELETE_BATCH, which the kernel hook
// reports without naming them, count as deleted and not as evicted. Elements evicted earlier stay
// on other hosts.
func TestDrainedLRU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 4, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddLRU(""), r.AddLRU("")
		for i := range 50 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		for i := range 5 {
			if err := b.Map.Evict(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Second)
		if err := b.Map.Drain(); err != nil {
			t.Fatal(err)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != 5 {
			t.Errorf("%d elements on the other member, want the 5 that were evicted", a.Map.Len())
		}
	})
}

// TestLostEvictions checks that evictions which only a scan finds do not count as deletes.
func TestLostEvictions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 5, simnet.Link{Delay: time.Millisecond})
		a := r.AddLRU("")
		c, kernel, m := r.Prepare(1, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: nodetest.LRUEntries})
		kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
		b := r.Start(c, kernel, m)
		for i := range 50 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		for i := range 5 {
			if err := b.Map.Evict(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(3 * time.Second)
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != 50 || b.MapStatus(t).Evicted != 5 {
			t.Errorf("%d elements, %d evicted", a.Map.Len(), b.MapStatus(t).Evicted)
		}
	})
}

// TestEvictedSurviveRestart checks that evicted entries are neither deleted nor rewritten after a
// restart.
func TestEvictedSurviveRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 6, simnet.Link{Delay: time.Millisecond})
		a := r.AddLRU("")
		l := r.PrepareHost(1)
		l.Map = l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeLRUHash, MaxEntries: nodetest.LRUEntries})
		l.Up()
		for i := range 50 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		for i := range 5 {
			if err := l.Map.Evict(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(10 * time.Second)
		l.Down(true)
		l.Up()
		nodetest.Pass(10 * time.Second)
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != 50 || l.Map.Len() != 45 {
			t.Errorf("%d and %d elements", a.Map.Len(), l.Map.Len())
		}
	})
}

// TestUnseenDeleteOfLRU checks that a key that vanishes without a record counts as deleted if the
// LRU map has never been full enough to evict, and as evicted otherwise. The test covers capture by
// scan, and restarts.
func TestUnseenDeleteOfLRU(t *testing.T) {
	const evictsFrom = 80
	for _, c := range []struct {
		name     string
		elements int // The map has this many elements when a key goes missing.
		most     int // The map had this many elements when it was fullest.
		deleted  bool
	}{
		{"few elements", 50, 50, true},
		{"almost enough", evictsFrom - 2, evictsFrom - 2, true},
		{"enough", evictsFrom, evictsFrom, false},
		{"enough a moment ago", 20, evictsFrom, false},
	} {
		shape := mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeLRUHash, MaxEntries: nodetest.LRUEntries, EvictsFrom: evictsFrom}
		check := func(t *testing.T, r *nodetest.Rig, a, b *nodetest.Member) {
			t.Helper()
			r.WaitUntilAgreed(t, 10*time.Second)
			if _, there := a.Map.Get(nodetest.Number(0)); there == c.deleted {
				t.Errorf("the other member has the key: %t", there)
			}
			if evicted := b.MapStatus(t).Evicted; (evicted > 0) == c.deleted {
				t.Errorf("%d entries count as evicted", evicted)
			}
		}
		// fill writes c.most elements on host a, and waits until the members agree.
		fill := func(t *testing.T, r *nodetest.Rig, a *nodetest.Member) {
			for i := range c.most {
				a.Write(t, i, i)
			}
			r.WaitUntilAgreed(t, 10*time.Second)
		}
		shrink := func(t *testing.T, a *nodetest.Member) {
			for i := c.elements; i < c.most; i++ {
				if err := a.Map.Remove(nodetest.Number(i), 0); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Run("scan/"+c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 7, simnet.Link{Delay: time.Millisecond})
				a := r.AddLRU("")
				conf, kernel, m := r.Prepare(1, shape)
				kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
				b := r.Start(conf, kernel, m)
				fill(t, r, a)
				nodetest.Pass(3*time.Second + 500*time.Millisecond)
				shrink(t, a)
				nodetest.Pass(100 * time.Millisecond) // Host b applies the deletes meanwhile.
				if err := m.Remove(nodetest.Number(0), 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(3 * time.Second)
				check(t, r, a, b)
			})
		})
		if c.most != c.elements {
			continue
		}
		t.Run("restart/"+c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 8, simnet.Link{Delay: time.Millisecond})
				a := r.AddLRU("")
				l := r.PrepareHost(1)
				l.Map = l.Kernel.AddMap(shape)
				l.Up()
				fill(t, r, a)
				nodetest.Pass(10 * time.Second)
				l.Down(true)
				if err := l.Map.Remove(nodetest.Number(0), 0); err != nil {
					t.Fatal(err)
				}
				l.Up()
				nodetest.Pass(10 * time.Second)
				check(t, r, a, l.Member)
			})
		})
	}
}

// TestEvictedThenEmptied restarts a member whose map has evicted a few elements, and is almost
// empty because programs have deleted most others. The state directory does not say which entries
// were evicted, so the restart must delete no entry.
func TestEvictedThenEmptied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 9, simnet.Link{Delay: time.Millisecond})
		a := r.AddLRU("")
		l := r.PrepareHost(1)
		l.Map = l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeLRUHash, MaxEntries: nodetest.LRUEntries, EvictsFrom: 80})
		l.Up()
		for i := range 90 {
			a.Write(t, i, i)
		}
		r.WaitUntilAgreed(t, 10*time.Second)
		for i := range 5 {
			if err := l.Map.Evict(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		a.RemoveKeys(t, 20, 90)
		nodetest.Pass(10 * time.Second)
		l.Down(true)
		l.Up()
		nodetest.Pass(10 * time.Second)
		r.WaitUntilAgreed(t, 10*time.Second)
		if a.Map.Len() != 20 || l.Map.Len() != 15 {
			t.Errorf("%d and %d elements, want 20 and 15", a.Map.Len(), l.Map.Len())
		}
	})
}
