package policy_test

import (
	"hash/maphash"
	"math"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// lruMap is a Map together with the elements of its kernel map, an LRU map that evicts from 10 elements on.
type lruMap struct {
	*reconcile.Map
	there map[int]bool
	now   int64
}

func newLRU() *lruMap {
	m := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: 20, EvictsFrom: 10},
		policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	return &lruMap{m, map[int]bool{}, int64(time.Hour)}
}

// scan reads the whole map, and settles what it finds.
func (m *lruMap) scan() {
	m.now += int64(time.Minute)
	s := m.BeginScan(m.now, nil, false)
	for i := range m.there {
		m.Scanned(s, maptest.Number(i), maptest.Number(i), 1, false, m.now, m.now)
	}
	for !m.Unseen(s, m.now) {
	}
	m.now += int64(time.Second)
	for _, key := range m.DueLookups(math.MaxInt, m.now) {
		at := engine.Content{}
		for i := range m.there {
			if string(maptest.Number(i)) == key {
				at = engine.Element(maptest.Number(i))
			}
		}
		maptest.LookedUp(m.Map, key, m.now, at)
	}
	m.Settle(m.now+1, m.now+1, maptest.Wall)
}

// TestCapacityOfLRU checks that a key which a scan misses counts as deleted if the map has been too empty to evict since an
// earlier scan read the key.
func TestCapacityOfLRU(t *testing.T) {
	for name, c := range map[string]struct {
		before, gone, fresh int // how many elements there are, how many of them a scan misses, and how many new ones it finds
		evicted             bool
	}{
		"few":                {before: 9, gone: 3},
		"many":               {before: 10, gone: 1, evicted: true},
		"few, then others":   {before: 5, gone: 5, fresh: 4},
		"enough in between":  {before: 5, gone: 5, fresh: 5, evicted: true},
		"almost as many new": {before: 9, gone: 9, fresh: 1, evicted: true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newLRU()
			for i := range c.before {
				m.there[i] = true
			}
			m.scan()
			m.scan()
			for i := range c.gone {
				delete(m.there, i)
			}
			for i := range c.fresh {
				m.there[100+i] = true
			}
			m.scan()
			want := 0
			if c.evicted {
				want = c.gone
			}
			if m.Backlog.Evicted() != want {
				t.Errorf("%d keys count as evicted, want %d", m.Backlog.Evicted(), want)
			}
		})
	}
}

// TestEvictionAfterLookup lets the kernel evict a key that was looked up and is not settled yet. The Map must mark the key as
// evicted without a scan, whether or not the insertion and the eviction ran in the same execution context.
func TestEvictionAfterLookup(t *testing.T) {
	for _, evicter := range []mapwatch.Context{1, 2} {
		m := maptest.NewOf(mapwatch.TypeLRUPerCPUHash, policy.Options{PerCPU: true, AnyCPU: true})
		now := int64(time.Hour)
		m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(7), Captured: now, Context: 1}, now, now)
		now += engine.LookupDelay
		for _, key := range m.DueLookups(1, now) {
			maptest.LookedUp(m, key, now, engine.Element(maptest.Number(7)))
		}
		now++
		m.Record(&mapwatch.Change{Kind: mapwatch.Evicted, Key: maptest.Number(1), Captured: now, Context: evicter}, now, now)
		m.Settle(now+1, now+1, maptest.Wall)
		maptest.SettleAll(m, engine.Content{}, now+int64(time.Second))
		if evicted := m.Backlog.Evicted(); evicted != 1 || m.Unsettled.Len() > 0 {
			t.Errorf("inserted by context 1, evicted by %d: %d keys count as evicted, %d are unsettled", evicter, evicted, m.Unsettled.Len())
		}
	}
}
