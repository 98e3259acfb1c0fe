package restore

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// restored is what the Past of a Map says about the kernel map. Once the first scan of the kernel map is over,
// there is none.
type restored struct {
	store  *crdt.Store
	values *policy.Values
	uses   *policy.Grants
	member string // this member's ID

	keys   standings // The kernel map may not hold these entries.
	lacked slots.Set // The kernel map lacked these keys when mergedUnwritten got their entries.

	// moved has one function for each clock change whose outdated times may still be in the kernel map. Given an entry's value,
	// it returns what a scan reads from an element that was written before that change.
	moved []func(dst, value []byte) []byte

	// staleValues says that a stored entry overwrites a differing value in the kernel map, and staleDeletes that it restores a
	// missing element. They are set if such a difference is not a new change of a program, for example because the options before
	// a reload did not replicate such changes.
	staleValues, staleDeletes bool
	otherPolicies             bool // One of the two is set because of Opening.Was.

	behind *Behind // nil unless the disk had stalled, so that the saved state lacks recent changes
	// watched is the wall time until which an agent watched the kernel map, or 0 if that is unknown.
	watched int64

	began int64 // boot time: when this run began, see ExpectReplay
	// written has, for each key whose records are replayed, the contents that the earlier run may have left in the kernel map.
	// It is nil if no records are replayed.
	written  map[crdt.Slot][]engine.Fingerprint
	replayed *replayed // replayed is set between Stamp and Decided of such a record.
}

// MayBeUnwritten reports whether the earlier run may have failed to write the entry in a slot to the kernel map.
func (s *Start) MayBeUnwritten(slot crdt.Slot) bool {
	return s.restored != nil && s.restored.keys.unwritten.Has(slot)
}

// HasOlder reports whether kernel, the content that a scan has read, is older than the restored entry in slot. If not, a program
// has written the key since the entry was made.
func (s *Start) HasOlder(slot crdt.Slot, kernel engine.Content) bool {
	return s.restored != nil && s.restored.hasOlder(slot, kernel)
}

// HasMoved reports whether the entry in slot is another member's, and the scanned content kernel differs from it only in time
// fields that were written before a clock change.
func (s *Start) HasMoved(slot crdt.Slot, kernel engine.Content) bool {
	return s.restored != nil && s.restored.hasMoved(slot, kernel)
}

func (r *restored) hasOlder(slot crdt.Slot, kernel engine.Content) bool {
	if kernel.Present && r.staleValues || !kernel.Present && r.staleDeletes {
		return true
	}
	s := r.keys.at(slot)
	holds := func(older engine.Content) bool {
		return r.values.Holds(kernel, older) || r.holdsMoved(kernel, older) || r.uses.IsUse(older, kernel)
	}
	return s.Waiting || slices.ContainsFunc(s.Older, holds) || r.hasMoved(slot, kernel)
}

func (r *restored) hasMoved(slot crdt.Slot, kernel engine.Content) bool {
	e, known := r.store.At(slot)
	return known && e.Version.Member != r.member && r.holdsMoved(kernel, engine.ContentOf(e))
}

// holdsMoved reports whether the scanned content kernel differs from c only in time fields that were written before a clock
// change.
func (r *restored) holdsMoved(kernel, c engine.Content) bool {
	if !kernel.Present || !c.Present {
		return false
	}
	var value []byte
	for _, reread := range slices.Backward(r.moved) {
		if value = reread(value[:0], c.Value); r.values.Holds(kernel, engine.Element(value)) {
			return true
		}
	}
	return false
}

// restore prepares the first scan of a Map whose Past has entries.
func (s *Start) restore(past *Past, how Opening) {
	m := s.m
	r := &restored{store: m.Store, values: &m.Values, uses: &m.Grants, member: m.Member, moved: how.Moved}
	s.restored, m.Phase = r, policy.Refilling
	if how.Proved {
		m.Phase = policy.Resuming
		r.keys = past.standings
		r.behind = past.Behind
		r.watched = s.lastWatched()
		r.overrule(how.Was, PoliciesOf(&m.Options))
	}
	if s.IsBehind() && r.behind.TookOver {
		r.staleDeletes = true
	}
	for slot := range m.Store.Slots() {
		e, known := m.Store.At(slot)
		if !known {
			continue
		}
		m.LRU.Restored(slot, &e)
		if how.Proved {
			s.resumeStanding(slot, &e)
		} else if !e.Deleted {
			s.assumeUnwritten(slot, &e)
		}
	}
}

// lastWatched returns the wall time at which this member last took part in the map. It has announced no
// later watermark.
func (s *Start) lastWatched() int64 {
	m := s.m
	p := m.Store.Progress()
	return max(p.Seen(m.Member), p.Has(m.Member))
}

// overrule makes the entries win over the differences that the earlier policies did not replicate.
// Such a difference, like a delete that stayed on this host, can be of any age.
func (r *restored) overrule(was *Policies, is Policies) {
	if was == nil {
		return
	}
	deletesWereLocal := was.Deletes.IsLocal() && was.Deletes != is.Deletes
	evictionsWereLocal := is.EvictDeletes && !was.EvictDeletes
	r.staleValues = was.Updates.IsLocal() && was.Updates != is.Updates
	r.staleDeletes = deletesWereLocal || evictionsWereLocal
	r.otherPolicies = r.staleValues || r.staleDeletes
}

// resumeStanding reduces the Standing of an entry to what the first scan needs.
func (s *Start) resumeStanding(slot crdt.Slot, e *crdt.Entry) {
	m := s.m
	r := s.restored
	isPlain := !r.keys.unwritten.Has(slot) && !r.keys.outlived.Has(slot)
	if isPlain && !m.Options.Copies && (s.Resumed || e.Version.Member != m.Member) { // Most entries end here.
		return
	}
	standing := r.keys.at(slot)
	if s.IsBehind() && r.behind.TookOver {
		standing.Waiting = false
	}
	if e.IsDrop() {
		// The entry was dropped from the store to save memory, and its element stayed in the kernel map. The element's content
		// must not count as a new change.
		standing.Waiting = standing.Waiting || standing.Outlived
	}
	// An entry with this member's version came from the kernel map, so the kernel has had it. There are three exceptions. A
	// concurrent older write may have replaced it in the kernel. A tombstone that is old enough to be collected may have come
	// from another member, even in this member's name. And if the kernel map has several copies of a key, only one of them had
	// the entry.
	learned := e.Deleted && e.Version.Time.Wall <= m.Store.Progress().Floor()
	ours := e.Version.Member == m.Member && !learned && !standing.Outlived && !m.Options.Copies
	s.Resumed = s.Resumed || (!e.Deleted && ours)
	s.AlsoPreexisting.Put(slot, !e.Deleted && standing.Outlived && e.Version.Time.IsPreexisting())
	if standing.Waiting || (len(standing.Older) > 0 && !ours) {
		r.keys.set(slot, standing)
		return
	}
	r.keys.remove(slot)
	if m.Options.Copies && !m.Capacity.IsLRU() && !s.IsBehind() {
		m.AssumeAllCopies(slot)
	}
}

// assumeUnwritten marks a live entry as not yet written, until the first scan shows what the kernel map really holds.
//
// If there is no kernel map yet, the map to come may hold the entry's present value. The tombstone of a key
// that is deleted meanwhile is then kept until the first scan, so that the old value cannot return.
func (s *Start) assumeUnwritten(slot crdt.Slot, e *crdt.Entry) {
	m := s.m
	prior := engine.Absent
	if m.Closed {
		prior = m.Values.Fingerprint(engine.ContentOf(*e))
	}
	m.Keys.Wait(slot, prior)
}

// mergedUnwritten notes a new entry of a closed map whose kernel map may return. The entry then wins over
// its element, because a program's change there is of unknown age, and may be only a packet's timestamp.
func (s *Start) mergedUnwritten(c *engine.Change) {
	r := s.restored
	if !s.MayBeUnwritten(c.Slot) {
		r.lacked.Put(c.Slot, c.Was.Deleted)
	}
	// A key that comes and goes meanwhile must not keep its tombstone.
	r.keys.set(c.Slot, Standing{Waiting: !c.Deleted || !r.lacked.Has(c.Slot)})
}
