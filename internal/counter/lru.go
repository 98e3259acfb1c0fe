package counter

import (
	"errors"
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// An LRU map evicts an element at any time, and a program then creates it again with a small number.
// The law is that a sum is never too high, and is exact while no host evicts the element. These rules
// apply with Counting.Evicts:
//
//   - A counter that has fallen is no reset, and gets its sum back. The number found is not counted,
//     because it may be the rest of a sum that a program has lowered. It counts only if a hook has
//     seen an eviction since the element's latest exchange: all of it is then from programs.
//   - A hook reports the last value of an evicted element, so what programs have added since the
//     latest exchange still counts.
//   - The kernel's note is removed only after the element was seen to be missing. An element that
//     lost its note would count the whole sum as this host's share.
//   - An element has shares only while it has an entry, so the bound on the store (policy/policy.LRU.Drop) also
//     bounds the shares. A drop ends the shares and begins no generation, so a host that still has
//     the element publishes its share again once the entry is back.
//
// HAZARD: a host keeps the element of a dropped entry until the stores have forgotten the element's
// generation. The next reset may then reuse that generation, and leave this host's share in the sum.

// orphanChecks is how many elements one call of EndOrphans checks.
const orphanChecks = 4096

// reading is what the exchanges have shown of an element of an LRU map. The numbers of its row are
// the shared ones: the part of the element's numbers that is in the shares. Programs have added the rest.
type reading struct {
	exchanged int64  // The latest exchange ended at this boot time.
	since     int64  // The shared numbers hold from this boot time on: that of an exchange, or of an eviction.
	mark      uint32 // The latest exchange that found the element left this mark.
	evicted   bool   // The kernel has evicted the element since the latest exchange.
	hasShared bool   // The shared numbers are known.
}

// noteReading updates the reading of an element after op, once this host's share is published. sent
// is the result of Exchanged.
func (c *Counts) noteReading(op *mapwatch.TallyOp, sent bool, how *Counting) {
	r, shared := c.readings.put(op.Key)
	r.exchanged = how.Exchanged
	r.evicted = false
	if errors.Is(op.Err, mapwatch.ErrNotFound) { // The record of the eviction may still come.
		return
	}
	r.since = how.Exchanged
	r.mark = op.Mark
	// With a direction, the element's numbers and the shares need not agree.
	r.hasShared = op.Err == nil && !how.SendOnly && !how.ReceiveOnly && sent
	if !r.hasShared {
		return
	}
	for i, own := range c.totals(op.Key, c.author) {
		shared[i] = how.fit(i, op.Others[i]+own)
	}
}

// Evicted queues an evicted element (see Due). If the exchange misses the element, it removes the note,
// so that all of the next element counts. last has the counters of e.Value, and may be nil.
func (c *Counts) Evicted(e policy.Eviction, last []uint64) {
	s := c.sumOf(e.Key)
	c.queue(s)
	r, shared := c.readings.get(e.Key)
	if r == nil || e.At <= r.since {
		return
	}
	r.evicted = r.evicted || e.At > r.exchanged
	if r.hasShared && len(last) == len(shared) && r.mark == markOf(s.generation) {
		c.publishUnread(e, last, shared, r.mark)
	}
	// Programs count the next element from zero, and it may be evicted before any exchange finds it.
	clear(shared)
	r.since = e.At
}

// publishUnread adds to this host's share what programs have counted between an element's reading
// and its eviction. After a fall, that is unknown.
func (c *Counts) publishUnread(e policy.Eviction, last, shared []uint64, mark uint32) {
	if slices.Equal(last, shared) {
		return
	}
	own := c.totals(e.Key, c.author)
	for i, n := range last {
		if n < shared[i] {
			return
		}
		own[i] += n - shared[i]
	}
	c.publishShare(e.Key, own, mark, e.Wall)
}

// lacksEntry reports whether an element of an LRU map has no live entry: the entry was dropped or
// deleted, or no scan has found the element yet.
func (how *Counting) lacksEntry(element []byte) bool {
	if !how.Evicts {
		return false
	}
	e, known := how.Elements.Store.Get(element)
	return !known || e.Deleted
}

// AwaitsEntry reports whether a scan must leave an element alone until it has an entry. An exchange
// could publish nothing, and would save the element from eviction. The numbers of a replaced map do
// not wait, because they must be judged while their Provenance is known.
func (c *Counts) AwaitsEntry(element []byte, how *Counting) bool {
	return c.provenance.of == nil && how.lacksEntry(element)
}

// hasWrapped reports whether a counter of 4 bytes has passed its limit since it had the sum. That is
// a reset in an LRU map, too. Otherwise the counter would be put back below its limit indefinitely.
func (how *Counting) hasWrapped(op *mapwatch.TallyOp, element *mapwatch.TallyMismatch) bool {
	for i, found := range element.Found {
		had := how.fit(i, element.Others[i]+op.Own[i])
		isNoted := element.Unnoted>>i&1 == 0
		isNarrow := how.Narrow>>i&1 != 0
		fellByHalfTheRange := found < had && had-found > math.MaxUint32/2
		if isNarrow && isNoted && fellByHalfTheRange {
			return true
		}
	}
	return false
}

// EndOrphans drops shares that have outlived their element's entry, because they arrived after its
// tombstone, or because an agent was killed between the two. It checks a random part of the elements,
// so call it now and then.
func (c *Counts) EndOrphans(how *Counting) {
	if !how.Evicts || !how.Synced || how.KeepsExpired {
		return
	}
	// A share can overtake its entry. But all entries up to the floor have arrived.
	floor := how.Elements.Store.Progress().Floor()
	checks := 0
	for element := range c.Elements() {
		if how.lacksEntry(element) && c.Latest(element).Time.Wall <= floor {
			c.End(element)
		}
		checks++
		if checks == orphanChecks {
			return
		}
	}
}
