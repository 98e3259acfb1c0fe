package crdt

import "slices"

// A tombstone is obsolete when it is at or below the floor. It then counts in
// no digest, BucketSlots leaves it out, and Merge refuses it where the key is
// unknown. Its row remains until the caller no longer keeps anything for its
// slot; then Collect removes it.
//
// HAZARD: a value loses to an obsolete tombstone, and the value was found at a
// start. The sender gets no answer, so members can differ at that key and say
// "in sync" until Collect.

// Progress returns the Progress of the store's map. The caller may change its
// marks. Only RaiseFloor changes the floor.
func (s *Store) Progress() *Progress { return &s.progress }

// Resume restores the Progress of an earlier run. Merge the entries of that run
// first: the restored Progress would refuse them. busy is as for RaiseFloor.
func (s *Store) Resume(r Report, busy func(Slot) bool) {
	s.progress = Progress{origin: r.Origin}
	for _, m := range r.Marks {
		*s.progress.mark(m.Member) = m
	}
	s.RaiseFloor(r.Floor, busy)
}

// RaiseFloor raises the floor, which makes the tombstones at or below it
// obsolete, and calls Collect. A lower floor changes nothing. busy reports
// whether the caller still keeps something for a slot.
//
// It reads each row, which takes some 5 ms for a million, and some 100 ns for
// each tombstone that becomes obsolete.
func (s *Store) RaiseFloor(floor int64, busy func(Slot) bool) {
	if floor <= s.progress.floor {
		return
	}
	before := s.progress.floor
	s.progress.floor = floor
	for i := range s.rows.next {
		r := s.row(i)
		if !r.deleted() || r.unused() || r.time().Wall > floor || before > 0 && r.time().Wall <= before {
			continue
		}
		at, tag := s.place(r.key(s.keyBytes))
		s.count(at, tag, lanes{}, r.lanes())
		r.setLanes(lanes{})
		s.uncollected = append(s.uncollected, Slot(i))
	}
	s.Collect(busy)
}

// FloorKeeping returns the lowest floor that leaves at most n tombstones. It reads each row, unless
// the store has no more than n.
func (s *Store) FloorKeeping(n int) int64 {
	if s.tombstones <= n {
		return s.progress.floor
	}
	floor := s.progress.floor
	// Sorting in steps bounds the memory, and lets the rising floor skip most tombstones.
	newest := make([]int64, 0, 2*n+1)
	trim := func() {
		slices.Sort(newest)
		if surplus := len(newest) - n; surplus > 0 {
			floor = newest[surplus-1]
			newest = slices.Delete(newest, 0, surplus)
		}
	}
	for i := range s.rows.next {
		r := s.row(i)
		if !r.deleted() || r.unused() {
			continue
		}
		if wall := max(r.time().Wall, 1); wall > floor { // The floor 0 makes no tombstone obsolete.
			newest = append(newest, wall)
		}
		if len(newest) == cap(newest) {
			trim()
		}
	}
	trim()
	return floor
}

// collectLimit ends a call of Collect after this many tombstones: some 20 ms.
const collectLimit = 64 << 10

// Collect removes 65536 obsolete tombstones or, to keep up with any rate of
// deletes, a quarter of them if that is more. It removes none whose slot is
// busy. Another key may get the slot of a removed one. Uncollected returns how
// many are left.
func (s *Store) Collect(busy func(Slot) bool) {
	kept, most := s.uncollected[:0], s.collected+uint64(max(collectLimit, len(s.uncollected)/4))
	for i, slot := range s.uncollected {
		if s.collected == most {
			kept = append(kept, s.uncollected[i:]...)
			break
		}
		r := s.row(uint32(slot))
		switch {
		case r.unused() || !s.obsolete(r): // written again since, or listed twice
		case busy(slot):
			kept = append(kept, slot)
		default:
			s.remove(uint32(slot))
		}
	}
	if s.uncollected = kept; len(kept) == 0 {
		s.uncollected = nil
	}
}

// Collected returns how many tombstones were removed.
func (s *Store) Collected() uint64 { return s.collected }

// Refused returns how many entries Merge refused with ErrDeleted.
func (s *Store) Refused() uint64 { return s.refused }

func (s *Store) obsolete(r row) bool { return r.deleted() && s.progress.below(r.time().Wall) }

// remove deletes row i, which holds an obsolete tombstone.
func (s *Store) remove(i uint32) {
	r := s.row(i)
	at, tag := s.place(r.key(s.keyBytes))
	s.buckets[at].delete(tag, i)
	s.members.give(r.member())
	r.setMember(noMember)
	s.rows.give(i)
	s.tombstones--
	s.unused++
	s.collected++
}

// Learn merges a report of another member (Progress.Learn). It raises the floor
// to that of the report if this store has everything that the report's floor
// implies. It ignores a floor after now: a member with a wrong clock made it,
// and no change could get a timestamp above it. busy is as for RaiseFloor.
func (s *Store) Learn(r Report, complete bool, now int64, busy func(Slot) bool) {
	s.progress.Learn(r, complete, now)
	if r.Floor > s.progress.floor && r.Floor <= now && s.progress.HasAll(r) {
		s.RaiseFloor(r.Floor, busy)
	}
}
