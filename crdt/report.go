package crdt

import (
	"hash/crc32"
	"slices"
	"time"
)

// The marks of past members must stay, because Mark.Has tells their deleted entries from new ones.
// But they need not travel again and again: a report leaves out the marks that its receiver has.
//
// Mark.Has of the sender is the receipt. A store that has the sender's entries up to some time got
// that from a complete report which the sender made later, directly or through others. So it also
// has the marks that the sender had then.
//
// The marks of living members change all the time, so each report of a large cluster would have
// thousands. There, such a mark counts as changed only when one of its times enters another step. A
// lower time is always safe, and only delays the collection of tombstones, by about two steps. Once
// a member is gone, its mark travels exactly.

// SetStep sets the length of a step from the next Update on. With 0, every change of a mark counts.
//
// The step must be well below the least age of a tombstone. HasAll sees only the marks of a report,
// and relies on the omitted marks of living members being above the floor.
func (p *Progress) SetStep(d time.Duration) { p.step = d }

// step divides time into equal parts. Each member has its own offset, so that the marks do not all
// change together.
type step struct{ length, offset int64 }

func (s step) same(a, b int64) bool {
	return s.length > 0 && (a-s.offset)/s.length == (b-s.offset)/s.length
}

func (m *Mark) setStep(d time.Duration) {
	if m.step.length != int64(d) {
		m.step = step{int64(d), int64(float64(d) * float64(crc32.ChecksumIEEE([]byte(m.Member))) / (1 << 32))}
	}
	if d == 0 && m.withheld {
		m.changed = 0
		m.withheld = false
	}
}

// Has returns the time up to which the store of the report has the member's entries.
func (r Report) Has(member string) int64 {
	if at := slices.IndexFunc(r.Marks, func(m Mark) bool { return m.Member == member }); at >= 0 {
		return r.Marks[at].Has
	}
	return 0
}

// Since returns the report for a member that has the entries of the sender up to a time: without
// the marks that have not changed since. r must come from Progress.Report, and is not changed.
func (r Report) Since(has int64) Report { return r.For("", has) }

// For works like Since, but includes each advance of the receiving member's own mark, which tells
// that member what has arrived.
func (r Report) For(member string, has int64) Report {
	since := Report{Floor: r.Floor, Origin: r.Origin}
	for _, m := range r.Marks {
		if m.changed == 0 || m.changed >= has || m.withheld && m.Member == member {
			since.Marks = append(since.Marks, m)
		}
	}
	return since
}

// UpToFloor returns a report of Since for a store that it was not made for. That store can follow
// the floor by it, but gets no receipt for the marks that are left out. r is not changed.
func (r Report) UpToFloor() Report {
	r.Marks = slices.Clone(r.Marks)
	for i := range r.Marks {
		r.Marks[i].Has = min(r.Marks[i].Has, r.Floor)
	}
	return r
}

// dropMark is no node ID. Its Mark.Out is the time of the newest entry that any member has dropped.
// As a mark it is saved and travels with the others. It holds nothing up, because no member waits for
// a member that was never seen.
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
