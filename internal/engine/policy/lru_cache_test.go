package policy_test

import (
	"errors"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// overflow lets a program insert keys into an LRU map, which evicts the oldest. It returns the most
// entries that the store has had.
func overflow(maxEntries, keys int) (m *reconcile.Map, most int) {
	m = reconcile.New(mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: maxEntries}, policy.Options{}, "self",
		crdt.NewClock(time.Hour), maphash.MakeSeed())
	m.LRU.Cache.SetPeers(policy.Peers{Filled: true, Living: 1})
	for key := range keys {
		now := maptest.Start + int64(key)*1000
		if key >= maxEntries {
			m.Record(&mapwatch.Change{Kind: mapwatch.Evicted, Key: maptest.Number(key - maxEntries), Captured: now, Context: 1}, now, now)
		}
		m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(key), Value: maptest.Number(key), Captured: now, Context: 1}, now, now)
		if m.LRU.Cache.Due() {
			m.LRU.Maintain(false, now)
		}
		maptest.Next(m, 0)
		if key%(maxEntries/4) == 0 {
			m.Store.RaiseFloor(m.LRU.Cache.DroppedUpTo(), m.Busy)
			m.Settle(now, now, maptest.Wall)
		}
		entries, _ := m.Store.Len()
		most = max(most, entries)
	}
	return m, most
}

// TestSampledRanks uses a store with more than policy.RankSamples entries, so that ranks are only estimated.
// The newest entries must stay in the store, and no entry may count as missing or be renewed.
func TestSampledRanks(t *testing.T) {
	const maxEntries, keys = 3 * policy.RankSamples, 12 * policy.RankSamples
	m, most := overflow(maxEntries, keys)
	if recent, _ := m.LRU.Cache.Missing(); most > 2*maxEntries || recent > 0 || m.Counters.Refreshed > 0 || m.Unsettled.Len() > 0 {
		t.Errorf("up to %d entries, %d missed, %d renewed, %d unsettled", most, recent, m.Counters.Refreshed, m.Unsettled.Len())
	}
	for key := keys - maxEntries*5/4; key < keys; key++ {
		if e, known := m.Store.Get(maptest.Number(key)); !known || e.Deleted {
			t.Fatalf("key %d of %d is dropped", key, keys)
		}
	}
}

// TestRewritesWithTimers delivers some entries before older ones, so that the kernel evicts them
// too early and the agent writes them again. These rewrites evict a newer entry that arrived in the
// right order. With Options.Timer, the agent must not write that newer entry again if the host has
// a connection of its own to protect.
func TestRewritesWithTimers(t *testing.T) {
	const maxEntries, newer, early, older = 1000, 300, 100, 200
	for _, c := range []struct {
		timer   time.Duration
		own     bool
		stayOut int
	}{{0, true, 0}, {time.Minute, false, 0}, {time.Minute, true, 1}} {
		m := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: maxEntries}, policy.Options{Timer: c.timer}, "self",
			crdt.NewClock(time.Hour), maphash.MakeSeed())
		m.LRU.Cache.SetPeers(policy.Peers{Filled: true, Living: 2})
		now := maptest.Start + int64(time.Second)
		evict := func(age int) {
			now += int64(time.Second)
			m.Settle(now, now, maptest.Wall)
			m.Record(&mapwatch.Change{Kind: mapwatch.Evicted, Key: maptest.Number(age), Captured: now + 1, Context: 1}, now, now)
			m.LRU.Maintain(true, now)
		}
		write := func() {
			maptest.Next(m, 1)
			m.Written(now, now, now)
		}
		for _, ages := range [][2]int{{newer, early}, {newer + early, older}, {0, newer}} {
			for age := ages[0] + ages[1] - 1; age >= ages[0]; age-- {
				version := crdt.Version{Time: crdt.Timestamp{Wall: maptest.Start - int64(age)}, Member: "other"}
				if _, _, err := m.Receive(&crdt.Entry{Key: maptest.Number(age), Value: maptest.Number(age), Version: version}, "other", false, now); err != nil {
					t.Fatal(err)
				}
				write()
			}
		}
		if c.own {
			m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(maxEntries), Value: maptest.Number(1), Captured: now + 1, Context: 1}, now, now)
		}
		for age := newer; age < newer+early; age++ {
			evict(age)
			maptest.LookedUp(m, string(maptest.Number(age)), now, engine.Content{})
			now += int64(time.Second)
			m.Settle(now, now, maptest.Wall)
			write()
		}
		if m.Counters.Applied != newer+2*early+older {
			t.Fatalf("%+v: %d writes", c, m.Counters.Applied)
		}
		if evict(newer - 1); m.Backlog.Evicted() != c.stayOut {
			t.Errorf("%+v: %d entries stay out", c, m.Backlog.Evicted())
		}
	}
}

// TestForgottenDrop lets a member offer an entry that was dropped from the store, after the drop's
// tombstone has been collected. The answer must be a drop, not a delete.
func TestForgottenDrop(t *testing.T) {
	m, _ := overflow(100, 400)
	now := maptest.Start + int64(time.Second)
	m.Store.Progress().Update("self", now, now, nil, time.Hour, false)
	old := crdt.Entry{Key: maptest.Number(0), Value: maptest.Number(0), Version: crdt.Version{Time: crdt.Timestamp{Wall: maptest.Start}, Member: "self"}}
	if _, _, err := m.Receive(&old, "other", false, now); !errors.Is(err, crdt.ErrDeleted) || !m.Conns.TombstoneFor(old, now).IsDrop() {
		t.Errorf("%v, answered by %+v", err, m.Conns.TombstoneFor(old, now))
	}
}

// BenchmarkOverflow compares an insertion into a full LRU map, with its eviction and drop, to one
// into an empty map.
func BenchmarkOverflow(b *testing.B) {
	const keys = 1 << 19
	for name, maxEntries := range map[string]int{"roomy": keys, "full": keys / 8} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				overflow(maxEntries, keys)
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*keys), "ns/key")
		})
	}
}

// TestUseUndoesDrop checks that with Options.Refresh, an entry that was dropped from the store
// comes back once packets change its element, which has stayed in the kernel map.
func TestUseUndoesDrop(t *testing.T) {
	m := maptest.NewOf(mapwatch.TypeLRUHash, policy.Options{Refresh: 10 * time.Second, OneHost: true})
	m.SetFields(policy.Fields{Normal: func(dst, v []byte) []byte { return append(dst, v...) }, Steady: func(dst, v []byte) []byte { return append(dst, v[:7]...) }, Later: maptest.LaterBy(maptest.Start, int64(time.Second))})
	e := maptest.RemoteEntry(1, maptest.Start)
	for _, e := range []crdt.Entry{e, e.Drop()} {
		if _, won, err := m.Receive(&e, "other", false, maptest.Start); !won {
			t.Fatal(err)
		}
		maptest.Apply(m, maptest.Start)
	}
	for i, lastPacket := range []int{1, 1, 25} {
		now := maptest.Start + int64(i+1)*int64(10*time.Second)
		maptest.Scan(m, e.Key, maptest.Number(lastPacket), now, now)
		maptest.SettleAll(m, engine.Element(maptest.Number(lastPacket)), now+int64(time.Second))
		if got, _ := m.Store.Get(e.Key); got.Deleted != (lastPacket == 1) {
			t.Errorf("after scan %d: %+v", i, got)
		}
	}
}

// TestDropLeftToOwner checks that another member's old entries stay in the store if only that
// member may drop them (Cache.Owns).
func TestDropLeftToOwner(t *testing.T) {
	m, _ := overflow(100, 400)
	now := maptest.Start + int64(time.Second)
	m.StandBy(now, now)
	old := maptest.RemoteEntry(4711, maptest.Start+1)
	for i := range 100 {
		if _, won, err := m.Receive(new(maptest.RemoteEntry(4711+i, old.Version.Time.Wall+int64(i))), "other", false, now); !won {
			t.Fatal(err)
		}
	}
	for _, owns := range []bool{true, false} {
		m.LRU.Cache.Owns = func(string) bool { return owns }
		m.LRU.Cache.Outdate()
		m.LRU.Maintain(true, now)
		if e, known := m.Store.Get(old.Key); (known && !e.Deleted) != owns {
			t.Errorf("owns %t: %+v", owns, e)
		}
	}
}

// TestDroppedEntriesComeBack lets a member return with entries that were dropped while it was away.
// This store has no trace of these entries. They must push no element out of the full kernel map.
func TestDroppedEntriesComeBack(t *testing.T) {
	m, _ := overflow(100, 400)
	now := maptest.Start + int64(time.Second)
	old, inUse := maptest.RemoteEntry(4711, maptest.Start+1), maptest.RemoteEntry(4712, maptest.Start+1)
	inUse.Version.Time = inUse.Version.Time.InUse()
	for _, e := range []crdt.Entry{old, inUse} {
		if _, won, err := m.Receive(&e, "other", false, now); !won {
			t.Fatal(err)
		}
	}
	if ops := maptest.Apply(m, now); len(ops) != 1 || string(ops[0].Key) != string(inUse.Key) {
		t.Errorf("writes: %+v, want that of the entry in use", ops)
	}
}

// TestUncollectedDrop covers a drop whose tombstone is old enough to be collected, but stays
// because the kernel map still has the element. When a member sends the dropped entry, the Map must
// respond as if the tombstone had been collected.
func TestUncollectedDrop(t *testing.T) {
	m, _ := overflow(100, 400)
	now := maptest.Start + int64(time.Second)
	m.Store.Progress().Update("self", now, now, nil, time.Hour, false)
	old, _ := m.Store.Get(maptest.Number(399))
	old.Key, old.Value = maptest.Number(399), maptest.Number(399)
	m.LRU.Drop(old, now)
	maptest.Next(m, 0)
	m.Store.RaiseFloor(old.Version.Time.Wall, m.Busy)
	if cur, _ := m.Store.Get(old.Key); !cur.IsDrop() {
		t.Fatalf("the store has %+v, want the drop", cur)
	}
	if _, _, err := m.Receive(&old, "other", false, now); !errors.Is(err, crdt.ErrDeleted) || !m.Conns.TombstoneFor(old, now).IsDrop() {
		t.Errorf("%v, answered by %+v", err, m.Conns.TombstoneFor(old, now))
	}
}
