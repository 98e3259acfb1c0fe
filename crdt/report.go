package crdt

import "slices"

// The marks of past members must stay, because Mark.Has tells their deleted entries from new ones. But they
// need not travel again and again: a report leaves out the marks that its receiver has.
//
// Mark.Has of the sender is the receipt. A store that has the sender's entries up to some time got that from
// a complete report which the sender made later, directly or through others. So it also has the marks that
// the sender had then.

// Has returns the time up to which the store of the report has the member's entries.
func (r Report) Has(member string) int64 {
	if at := slices.IndexFunc(r.Marks, func(m Mark) bool { return m.Member == member }); at >= 0 {
		return r.Marks[at].Has
	}
	return 0
}

// Since returns the report for a member that has the entries of the sender up to a time: without the marks that
// have not changed since. r must come from Progress.Report, and is not changed.
func (r Report) Since(has int64) Report {
	since := Report{Floor: r.Floor, Origin: r.Origin}
	for _, m := range r.Marks {
		if m.changed == 0 || m.changed >= has {
			since.Marks = append(since.Marks, m)
		}
	}
	return since
}

// UpToFloor returns a report of Since for a store that it was not made for. That store can follow the floor by it, but
// gets no receipt for the marks that are left out. r is not changed.
func (r Report) UpToFloor() Report {
	r.Marks = slices.Clone(r.Marks)
	for i := range r.Marks {
		r.Marks[i].Has = min(r.Marks[i].Has, r.Floor)
	}
	return r
}

// dropMark is no node ID. Its Mark.Out is the time of the newest entry that any member has dropped. As a mark it is
// saved and travels with the others, also through released versions: none waits for a member that was never seen.
const dropMark = "(dropped)"

// NoteDrop notes that the tombstone of an entry of some time meant no delete.
func (p *Progress) NoteDrop(wall int64) { p.Remove(dropMark, wall) }

// DroppedUpTo returns the latest time that any member gave to NoteDrop, 0 if none did.
func (p *Progress) DroppedUpTo() int64 {
	if m := p.find(dropMark); m != nil {
		return m.Out
	}
	return 0
}
