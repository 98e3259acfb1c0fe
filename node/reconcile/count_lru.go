package reconcile

import (
	"math"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// An LRU map evicts an element at any time, and a program then creates it again with a small number.
// The law is that a sum is never too high, and is exact while no host evicts the element. These rules
// apply with Counting.Evicts:
//
//   - A counter that has fallen is no reset, and gets its sum back. The number found is not counted,
//     because it may be the rest of a sum that a program has lowered. It counts only if a hook has
//     seen an eviction since the element's latest exchange: all of it is then from programs.
//   - The kernel's note is removed only after the element was seen to be missing. An element that
//     lost its note would count the whole sum as this host's share.
//   - An element has shares only while it has an entry, so the bound on the store (lru_drop.go) also
//     bounds the shares. A drop ends the shares and begins no generation, so a host that still has
//     the element publishes its share again once the entry is back.
//
// HAZARD: a host keeps the element of a dropped entry until the stores have forgotten the element's
// generation. The next reset may then reuse that generation, and leave this host's share in the sum.

// orphanChecks is how many elements one call of EndOrphans checks.
const orphanChecks = 4096

// tick is a boot time in milliseconds. It wraps, because a sum has only 4 bytes to spare.
type tick uint32

func tickOf(boot int64) tick { return tick(time.Duration(boot).Milliseconds()) }

// follows reports whether t is later than u. It also returns false if u is weeks older.
func (t tick) follows(u tick) bool { return int32(t-u) > 0 }

// Evicted queues an element (see Due) that the kernel has evicted at the boot time at, which is 0 if
// it is unknown. If the exchange misses the element, it removes the note, so that all of the next
// element counts.
func (c *Counts) Evicted(element []byte, at int64) {
	c.Touch(element)
	s := c.sums[string(element)]
	timesKnown := at != 0 && s.exchanged != 0
	if timesKnown && tickOf(at).follows(s.exchanged) {
		s.isNew = true
	}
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
	for key := range c.Elements() {
		element := []byte(key)
		if how.lacksEntry(element) && c.Latest(element).Time.Wall <= floor {
			c.End(element)
		}
		checks++
		if checks == orphanChecks {
			return
		}
	}
}
