package counter

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// countedInLRUMaps is counted with the rules for LRU maps.
func countedInLRUMaps(t *testing.T) *quotaModel {
	m := counted(t, 8, 0)
	for _, h := range m.hosts {
		h.how.Evicts = true
	}
	return m
}

// drop merges the drop of the element's entry, and returns it.
func (h *quotaHost) drop() crdt.Entry {
	e, _ := h.how.Elements.Store.Get(quotaKey)
	drop := cloneEntry(e).Drop()
	_, _, err := h.how.Elements.Store.Merge(drop)
	h.must(err)
	return drop
}

func TestSharesReturnWithDroppedEntry(t *testing.T) {
	m := countedInLRUMaps(t)
	for _, h := range m.hosts {
		h.counts.Deleted(h.drop(), &h.how, h.now())
		h.exchange()
		if sum := h.counts.Sum(quotaKey); sum != nil || !h.counts.AwaitsEntry(quotaKey, &h.how) {
			t.Fatalf("without an entry, %s has the sum %d, or polls the element", h.name, sum)
		}
	}
	m.hosts[0].add(1)
	m.want("with a new entry", 3001)
}

func TestOrphansEndAtTheFloor(t *testing.T) {
	h := countedInLRUMaps(t).hosts[0]
	store, neverBusy := h.how.Elements.Store, func(crdt.Slot) bool { return false }
	kept := h.hosts[1]
	kept.how.Elements.Store.RaiseFloor(h.now(), neverBusy)
	kept.counts.EndOrphans(&kept.how)
	if kept.counts.Sum(quotaKey) == nil {
		t.Error("the shares of a live entry have ended")
	}

	h.drop()
	h.counts.EndOrphans(&h.how)
	if h.counts.Sum(quotaKey) == nil {
		t.Error("shares have ended although their entry may still arrive")
	}
	store.RaiseFloor(h.now(), neverBusy)
	h.counts.EndOrphans(&h.how)
	if sum := h.counts.Sum(quotaKey); sum != nil {
		t.Errorf("the sum %d has outlived its entry", sum)
	}
}

// A record may be handled long after its eviction, when the new element has got the sum already.
func TestLowerNumberCountsOnlyAfterEviction(t *testing.T) {
	const exchanged = 10 * time.Second
	for evicted, want := range map[time.Duration]uint64{
		0:                       3000,
		exchanged - time.Second: 3000,
		exchanged:               3000,
		exchanged + time.Second: 3050,
	} {
		h := countedInLRUMaps(t).hosts[0]
		h.how.Exchanged = int64(exchanged)
		h.exchange()
		h.write(50)
		h.counts.Evicted(policy.Eviction{Key: quotaKey, At: int64(evicted)}, nil)
		h.exchange()
		if got := h.value(); got != want {
			t.Errorf("after an eviction at %v, the element has %d, want %d", evicted, got, want)
		}
	}
}
