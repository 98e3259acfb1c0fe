package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/internal/restore"
)

// keyTable has what connections remember about each key, besides the engine's state.
//
// Tracking the use of an element takes 4 bytes, and 8 for each kind of time that a key of its page has.
type keyTable struct {
	*engine.Keys
	m         *policy.Map
	start     *restore.Start
	snapshots slots.Column[snapshot]
	times     [useTimes]slots.Column[int64]

	prefetched uint64 // This sum keeps the compiler from removing the reads of prefetch.
}

// useTime selects one of the boot times that keyTable remembers for an element.
type useTime uint8

const (
	usedHere        useTime = iota // when a program of this host last used the element or a parent of it
	parentUsedAt                   // when a program of any host last used a parent of the element
	sameSince                      // in a map without time fields: the latest time at which a program may have used the element
	seenCounts                     // not a time: in a map without time fields, a hash of the counters that belongs to the snapshot
	adoptedAt                      // not 0: the agent, not a program, has set up the element's timer
	strandedAt                     // when the agent restored the element after its owner's program had deleted it, see ImpliedExpiry
	releasedAt                     // when the dependent lost a parent and was left behind, see ImpliedExpiry.released
	rewrittenAt                    // when a program gave the element another value during a handover, see handover_reuse.go
	hadAt                          // when the agent learned that this kernel map has had the element, see Stale
	stoppedCopyAt                  // when a stopped timer showed that an earlier run replicated the element to this host
	lapsesAt                       // from when this host accepts other hosts' deletes of the pre-existing element
	discardedAt                    // when the kernel map of a standby first lacked the element, see ImpliedExpiry
	undoneAt                       // when the agent undid a program's delete on the incoming host of a handover
	parentDeletedAt                // when the agent deleted an unused parent of the element, see LastLookups
	neededAt                       // when a connection whose deadline had not passed last referred to the entry, see Deadlines
	expiredAt                      // when Restorer.Sweep found that the entry's connection was past its deadline
	graceAt                        // when Restorer.Sweep found a passed deadline that the owner may still extend
	orphanedAt                     // when the connection that the dependent belonged to was deleted
	takenAt                        // when a program overwrote the dependent with a different value, see Restorer
	useTimes
)

// seen returns a hash of what an element held when the agent last read or wrote it, or 0 if there is none.
func (t *keyTable) seen(slot crdt.Slot) snapshot { return t.snapshots.At(slot) }

// see stores a hash of what an element holds, so that a later read shows whether packets have changed it.
func (t *keyTable) see(slot crdt.Slot, s snapshot) {
	if s != t.seen(slot) {
		*t.snapshots.Edit(slot) = s
	}
}

// last returns one of the times of an element, or 0 if it is not set.
func (t *keyTable) last(which useTime, slot crdt.Slot) int64 { return t.times[which].At(slot) }

// advance sets one of the times of an element to at, unless that time is later already.
func (t *keyTable) advance(which useTime, slot crdt.Slot, at int64) {
	last := t.times[which].Edit(slot)
	*last = max(*last, at)
}

// reset clears one of the times of an element.
func (t *keyTable) reset(which useTime, slot crdt.Slot) { t.times[which].Reset(slot) }

// clear forgets a key, so that the store can reuse its slot.
func (t *keyTable) clear(slot crdt.Slot) {
	t.snapshots.Reset(slot)
	for which := range useTimes {
		t.reset(which, slot)
	}
}

// prefetch loads the state of these keys into the CPU's cache.
func (t *keyTable) prefetch(all []crdt.Slot) {
	t.Prefetch(all)
	for _, slot := range all {
		t.prefetched += uint64(t.seen(slot))
	}
}

func (t *keyTable) moved(slot crdt.Slot) engine.Fingerprint { return t.m.Moved(slot) }

func (t *keyTable) alsoPreexisting(slot crdt.Slot) bool { return t.start.AlsoPreexisting.Has(slot) }

func (t *keyTable) setAlsoPreexisting(slot crdt.Slot, is bool) { t.start.AlsoPreexisting.Put(slot, is) }
