package gossip

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// The number of store reads during a join grows linearly with the number of maps, not
// quadratically. Each read waits for an iteration of the event loop.
func TestJoinWithManyMaps(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		reads := func(n int, addr, other string) (each float64) {
			maps := numberedMaps(n)
			a := w.start(addr, addr, withMaps(maps))
			for _, m := range maps {
				a.fill(m.Name, 1, 1)
			}
			b := w.start(other, other, withMaps(maps, addr))
			within(t, time.Minute, "ready", ready(a, b))
			for _, m := range maps {
				if b.len(m.Name) != 1 {
					t.Errorf("ready without %s", m.Name)
				}
			}
			return float64(a.replica.reads.Load()+b.replica.reads.Load()) / float64(n)
		}
		few, many := reads(10, addrA, addrB), reads(100, addrC, addrD)
		t.Logf("reads of a map: %.0f with 10 maps, %.0f with 100", few, many)
		if many > 2*few {
			t.Errorf("each map was read %.0f times with 100 maps, and %.0f times with 10", many, few)
		}
	})
}

// The cost of Filled does not grow with the number of maps, because a Node calls it for each map
// every second.
func TestFilledCostsOneMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // This test is not parallel, because it counts the allocations of the whole process.
		w := newWorld(t, lan)
		defer w.end()
		allocations := func(n int, addr, other string) float64 {
			a, b := w.start(addr, addr, nil), w.start(other, other, seeds(addr))
			within(t, time.Minute, "ready", ready(a, b))
			w.net.Kill(b.addr) // Without b, the new maps never finish their initial sync.
			for i := range n {
				m := Map{Name: fmt.Sprint("map", i), KeyBytes: flows.KeyBytes, ValueBytes: flows.ValueBytes}
				a.replica.create(m)
				if err := a.Add(m); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait() // The new maps have woken goroutines, whose allocations would count.
			return testing.AllocsPerRun(100, func() {
				if filled, _ := a.Filled("map0"); filled {
					t.Fatal("filled without the other member")
				}
			})
		}
		if few, many := allocations(10, addrA, addrB), allocations(100, addrC, addrD); many > 2*few {
			t.Errorf("%.0f allocations with 100 maps, and %.0f with 10", many, few)
		}
	})
}

// A session for a map that was dropped is no evidence for a new map of the same name.
func TestProofOfDroppedMap(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, unsynced()), w.start("b", addrB, unsynced(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		p, old, began := a.roster.peers()[0], a.maps.find("flows"), a.cfg.Boot()
		if err := a.Drop(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		b.fill("flows", 100, 1)
		if err := a.Add(flows); err != nil {
			t.Fatal(err)
		}
		a.proofs.provedAll(p, map[*localMap]int64{old: began})
		a.Cluster.mu.Lock()
		defer a.Cluster.mu.Unlock()
		if at := a.members.of(p).evidence.equal["flows"].at; at != 0 && at <= began {
			t.Error("the new map counts as equal")
		}
	})
}

// distant is a link on which a session about a small map takes half a second, as with a member that
// runs four times a second. Such a session takes seven round trips, because simnet dials for each frame.
var distant = simnet.Link{Delay: 36 * time.Millisecond}

// numberedMaps returns n maps with the shape of flows.
func numberedMaps(n int) (maps []Map) {
	for i := range n {
		maps = append(maps, Map{Name: fmt.Sprint("map", i), KeyBytes: flows.KeyBytes, ValueBytes: flows.ValueBytes})
	}
	return maps
}

func withMaps(maps []Map, seeds ...string) func(*Config) {
	return func(c *Config) { c.Maps, c.Seeds = maps, seeds }
}

// startSource starts member a, with so many entries in each map.
func startSource(w *world, maps []Map, entries int) *agent {
	a := w.start("a", addrA, withMaps(maps))
	for _, m := range maps {
		a.fill(m.Name, entries, 1)
	}
	return a
}

// hasFilled reports whether at least n of a member's maps have finished their initial sync, and
// have entries.
func hasFilled(m *agent, n int) func() bool {
	return func() bool {
		count := 0
		for _, each := range m.cfg.Maps {
			if filled, _ := m.Filled(each.Name); filled && m.len(each.Name) > 0 {
				count++
			}
		}
		return count >= n
	}
}

// The sessions of many maps do not wait for a slow member one after the other.
func TestManyMapsFillBesideSlowMember(t *testing.T) {
	virtual(t, distant, func(t *testing.T, w *world) {
		maps := numberedMaps(170)
		startSource(w, maps, 1)
		b := w.start("b", addrB, withMaps(maps, addrA))
		t.Log("after", within(t, 30*time.Second, "filled", hasFilled(b, len(maps))))
		if sessions := b.Stats().SyncSessions; sessions != uint64(len(maps)) {
			t.Errorf("%d sessions for %d maps", sessions, len(maps))
		}
	})
}

// A source that hangs in a session delays only that map. The joiner still fetches each map once.
func TestHangingSourceDelaysOnlyItsMap(t *testing.T) {
	virtual(t, distant, func(t *testing.T, w *world) {
		const entries = 50
		maps := numberedMaps(10)
		a := startSource(w, maps, entries)
		b := w.start("b", addrB, withMaps(maps, addrA))
		within(t, time.Minute, "b is filled", hasFilled(b, len(maps)))

		w.net.Partition([]string{addrB}, []string{addrC})
		c := w.start("c", addrC, withMaps(maps, addrA))
		within(t, time.Minute, "c has a session with a", func() bool { return c.Stats().SyncSessions > 0 })
		hanging := make(chan struct{})
		resume := sync.OnceFunc(func() { close(hanging) })
		defer resume()
		a.busy.Store(&hanging)
		w.net.Heal()
		within(t, 20*time.Second, "c has the other maps", hasFilled(c, len(maps)-1))
		resume()
		within(t, 10*time.Second, "c has all maps", hasFilled(c, len(maps)))
		if got := c.Stats().SyncEntriesIn; got != uint64(len(maps)*entries) {
			t.Errorf("c has fetched %d entries, want %d", got, len(maps)*entries)
		}
	})
}

// A later map of a group gets no entry before the earlier map is complete, although other maps fill
// at the same time.
func TestGroupFillsInOrder(t *testing.T) {
	virtual(t, distant, func(t *testing.T, w *world) {
		const entries = 100_000 // These need several windows.
		maps := numberedMaps(10)
		earlier, later := maps[9].Name, maps[8].Name
		a := startSource(w, maps, 1)
		a.fill(earlier, entries, 1)
		b, err := w.open("b", addrB, withMaps(maps, addrA))
		if err != nil {
			t.Fatal(err)
		}
		b.SetGroups([][]string{{earlier, later}})
		b.run()
		within(t, time.Minute, "the later map has its entry", func() bool { return b.len(later) > 0 })
		if got := b.len(earlier); got != entries {
			t.Errorf("the earlier map has %d of %d entries", got, entries)
		}
	})
}

// A member that serves only one session for each other member costs an exchange a few refusals, and
// no failure.
func TestRefusedSessionsRunOneAtATime(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		maps := numberedMaps(50)
		a := startSource(w, maps, 1)
		if !a.antiEntropy.Concurrent.TryAcquire(antientropy.MaxInbound) {
			t.Fatal("a serves a session")
		}
		b := w.start("b", addrB, withMaps(maps, addrA))
		within(t, time.Minute, "filled", hasFilled(b, len(maps)))
		if s := b.Stats(); s.SyncFailed > 0 || s.SyncSessions >= uint64(len(maps)+antientropy.MaxWidth) {
			t.Errorf("%d failed exchanges, and %d sessions for %d maps", s.SyncFailed, s.SyncSessions, len(maps))
		}
	})
}

// A joiner that hangs in several sessions holds no more of its source than with one session: one of
// the places for other members, and one window of entries.
func TestHangingJoinerHoldsOneShare(t *testing.T) {
	virtual(t, distant, func(t *testing.T, w *world) {
		const small, large, largeEntries = 3, 4, 30_000
		maps := numberedMaps(small + large)
		a := startSource(w, maps, 1)
		for _, m := range maps[small:] {
			a.fill(m.Name, largeEntries, 1)
		}
		b := w.start("b", addrB, withMaps(maps, addrA))
		within(t, time.Minute, "b has the small maps", func() bool { return b.len(maps[1].Name)+b.len(maps[2].Name) == 2 })
		hanging := make(chan struct{})
		defer close(hanging)
		b.replica.mu.Lock()
		b.block = hanging
		b.replica.mu.Unlock()
		time.Sleep(5 * time.Second)

		s := a.Stats()
		if s.SyncSessions != small+large {
			t.Fatalf("a has served %d sessions, want %d", s.SyncSessions, small+large)
		}
		if s.StreamBytesOut > rumor.TransferWindowBytes+2*rumor.FrameBytes {
			t.Errorf("a has sent %d bytes that b does not merge", s.StreamBytesOut)
		}
		if !a.antiEntropy.Inbound.TryAcquire(antientropy.MaxInbound - 1) {
			t.Error("b holds the places of other members")
		}
	})
}
