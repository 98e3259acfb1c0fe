package crdt

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"strings"
	"time"
)

// outGrace is how long after its removal a member may still be seen without
// counting as returned: members that still see it learn of the removal a little
// later.
const outGrace = int64(3 * time.Second)

// silence is the time without a sign of life after which Stable names a member
// as the one that blocks tombstones.
const silence = 10 * time.Second

// Above maxMarks members, a Progress forgets the ones that were seen longest
// ago. Every release decodes a report of this length.
const maxMarks = 8000

// Mark is what a Progress knows of one member. Times are nanoseconds since the
// Unix epoch; 0 means never. Agents save it as JSON.
type Mark struct {
	Member string `json:"Member"`
	// Has: this store has every entry that the member stamped up to this time,
	// or a newer one of its key. For the own member it is a promise not to
	// stamp up to this time any more.
	Has int64 `json:"Has"`
	// Stable: the member reported that its store has the entries of all members
	// up to this time. Told: the time of that report, by its clock.
	Stable int64 `json:"Stable"`
	Told   int64 `json:"Told"`
	// Seen: a member last received something from it. Out: it left or was
	// removed.
	Seen int64 `json:"Seen"`
	Out  int64 `json:"Out"`
	// Fence: 0 as long as tombstones wait for the member. Then: when it was
	// last seen, or left if that was earlier.
	Fence int64 `json:"Fence"`

	// changed is the time of the first Update after the last change, see Report.Since; 0: there was none yet.
	changed int64
	// step is set for a living member if the Progress has a step, see report.go. withheld says that the mark has
	// advanced within a step since changed.
	step     step
	withheld bool
}

// raise raises one of the times of the mark, and notes if that is a change.
func (m *Mark) raise(field *int64, to int64) {
	if to > *field {
		*field, m.changed, m.withheld = to, 0, false
	}
}

// advance works like raise, for the times that keep growing while the member lives.
func (m *Mark) advance(field *int64, to int64) {
	if to > *field && m.step.same(*field, to) {
		*field, m.withheld = to, true
	}
	m.raise(field, to)
}

// Progress says how complete the stores of a map are. It decides when a
// tombstone can go, and whether an entry of an unknown key is new or was
// deleted.
//
// It is a version vector by time (Mark.Has). For each member it also has the
// least entry of that member's vector (Mark.Stable): the rows of a matrix
// clock, shortened to one number. No tombstone exists at or below its floor.
//
// Members exchange their Progress together with their digests. The order of
// messages does not matter: times only grow, but for Stable, where the latest
// report counts. A Progress is not safe for concurrent use.
type Progress struct {
	floor  int64
	origin int64         // see Report.Origin
	marks  []Mark        // sorted by Member
	step   time.Duration // see SetStep
}

// Report is the Progress of one member as it sends it to others. Marks are
// sorted by member.
type Report struct {
	Floor int64  `json:"Floor"`
	Marks []Mark `json:"Marks"`
	// Origin is when the oldest store began empty whose entries this store has, in whole seconds. Mark.Has says
	// nothing about earlier entries: a member of the same name may have stamped them, and lost its state. 0: the
	// store is of a version that kept no origin, and Mark.Has counts from 1970.
	Origin int64 `json:"Origin,omitempty"`
}

// Report returns a copy of the Progress.
func (p *Progress) Report() Report {
	return Report{Floor: p.floor, Origin: p.origin, Marks: slices.Clone(p.marks)}
}

// Begin notes that the store is empty at now, whatever its member stamped before. Store.Resume undoes that.
func (p *Progress) Begin(now int64) { p.origin = wholeSeconds(now) }

// outbid notes that the Found time next has replaced was. The successor of a Found time reads as a start one second
// earlier, but is of the same history: the origin must go on covering the entry.
//
// HAZARD: a member starts twice without state within that second, and a member that stays away until it is forgotten has
// entries of the first run only. These entries then count as deleted.
func (p *Progress) outbid(was, next Timestamp) {
	if next == was.Next() && p.origin <= was.MadeAt() {
		p.origin = min(p.origin, next.MadeAt())
	}
}

func wholeSeconds(wall int64) int64 { return max(wall-wall%int64(time.Second), 0) }

// Floor returns the time up to which no tombstone exists.
func (p *Progress) Floor() int64 { return p.floor }

// below reports whether a tombstone with that time is obsolete.
func (p *Progress) below(wall int64) bool { return wall <= p.floor && p.floor > 0 }

// Has returns the time up to which the store has the member's entries.
func (p *Progress) Has(member string) int64 {
	if m := p.find(member); m != nil {
		return m.Has
	}
	return 0
}

// Seen returns when a member last received something from this member; 0: never, or so long ago that it is forgotten.
func (p *Progress) Seen(member string) int64 {
	if m := p.find(member); m != nil {
		return m.Seen
	}
	return 0
}

// covers reports whether the store had an entry with that version, or a newer
// one of its key. If it has none now, the key was deleted and its tombstone
// collected.
func (p *Progress) covers(v Version) bool {
	if !p.below(v.Time.Wall) {
		return false
	}
	wall := v.Time.MadeAt()
	return p.origin <= wall && wall <= p.floor && wall <= p.Has(v.Member)
}

// Complete returns the time up to which the store has the entries of all members that count, or
// newer ones of their keys. self is the own member.
func (p *Progress) Complete(self string) int64 {
	if m := p.find(self); m != nil {
		return m.Stable
	}
	return 0
}

// MissedDeletes reports whether the member may have missed deletes: the others
// no longer waited for it, have dropped tombstones since, and have nothing newer
// from it. What it finds in its map may then be deleted elsewhere.
func (p *Progress) MissedDeletes(member string) bool {
	m := p.find(member)
	return m != nil && m.Fence > m.Has && p.floor >= m.Fence
}

// Learn merges the report of another member. complete says that this store has
// every entry that the other one had when it made the report, or a newer one.
// now is the limit for all times: entries beyond it may have been refused.
// Learn does not raise the floor; see HasAll.
func (p *Progress) Learn(r Report, complete bool, now int64) {
	if complete {
		p.origin = min(p.origin, r.Origin)
	}
	for i := range r.Marks {
		theirs := &r.Marks[i]
		m := p.mark(theirs.Member)
		if told := min(theirs.Told, now); told > m.Told {
			m.Stable = theirs.Stable
			m.advance(&m.Told, told)
		}
		// A clock that is ahead must not keep members alive that are gone.
		m.advance(&m.Seen, min(theirs.Seen, now))
		m.raise(&m.Out, min(theirs.Out, now))
		m.raise(&m.Fence, min(theirs.Fence, now))
		if complete {
			m.advance(&m.Has, min(theirs.Has, now))
		}
	}
	p.trim()
}

// HasAll reports whether the store has everything that the floor of r implies.
// It can then raise its own floor to that of r.
func (p *Progress) HasAll(r Report) bool {
	for _, theirs := range r.Marks {
		if p.Has(theirs.Member) < min(theirs.Has, r.Floor) {
			return false
		}
	}
	return true
}

// Update brings the marks up to date. self will not stamp up to promise any
// more; heard has the times at which members were last heard. A member that was
// not heard for forget no longer counts. blocked keeps Stable of self where it
// is: use it while there may be members that this one has not met yet.
func (p *Progress) Update(self string, now, promise int64, heard map[string]int64, forget time.Duration, blocked bool) {
	p.origin = min(p.origin, wholeSeconds(now)) // the clock may have been ahead
	for name, at := range heard {
		m := p.mark(name)
		m.advance(&m.Seen, at)
	}
	own := p.mark(self)
	own.Seen = max(own.Seen, now)
	own.Has = max(own.Has, promise)
	stable := int64(math.MaxInt64)
	for i := range p.marks {
		m := &p.marks[i]
		if m == own || p.waitsFor(m, now, forget) {
			stable = min(stable, m.Has)
			continue
		}
		gone := m.Seen
		if m.Out > 0 {
			gone = min(gone, m.Out)
		}
		m.raise(&m.Fence, gone)
	}
	if !blocked {
		own.Stable = stable
	}
	own.raise(&own.Told, max(now, own.Told+1))
	for i := range p.marks {
		m := &p.marks[i]
		if _, living := heard[m.Member]; living && m != own {
			m.setStep(p.step)
		} else {
			m.setStep(0)
		}
		if m.changed == 0 {
			m.changed = max(now, own.Has) // no receipt is later, whatever the clock did
		}
	}
	p.trim()
}

// ClampTimes limits all times of members to now. Call it when this host's clock
// was ahead and other members confirm that now is right. Otherwise a member
// that was seen in the future would count until then, even after its removal.
func (p *Progress) ClampTimes(now int64) {
	for i := range p.marks {
		m := &p.marks[i]
		m.Told, m.Seen = min(m.Told, now), min(m.Seen, now)
		m.Out, m.Fence = min(m.Out, now), min(m.Fence, now)
	}
}

// Remove notes that a member left or was removed. It no longer counts until it
// is seen again.
func (p *Progress) Remove(member string, now int64) {
	m := p.mark(member)
	m.raise(&m.Out, now)
}

// Knows reports whether the member ever took part.
func (p *Progress) Knows(member string) bool { return p.find(member) != nil }

// WaitsFor reports whether tombstones stay until the member has them.
func (p *Progress) WaitsFor(member string, now int64, forget time.Duration) bool {
	m := p.find(member)
	return m != nil && p.waitsFor(m, now, forget)
}

func (p *Progress) waitsFor(m *Mark, now int64, forget time.Duration) bool {
	return !(m.Out > 0 && m.Seen <= m.Out+outGrace) && now-m.Seen <= int64(forget)
}

// Stable returns the time up to which the stores of all members that count are
// complete, by their own reports, and the member that blocks the rest. told is
// the earliest time of these reports, each by the clock of its member. The age
// of a tombstone counts from told, so that one fast clock makes no tombstone
// old. Stable returns zeros if no member counts.
func (p *Progress) Stable(now int64, forget time.Duration) (stable, told int64, last string) {
	stable, told = math.MaxInt64, math.MaxInt64
	for i := range p.marks {
		m := &p.marks[i]
		if !p.waitsFor(m, now, forget) {
			continue
		}
		told = min(told, m.Told)
		if m.Stable < stable {
			stable, last = m.Stable, m.Member
		}
	}
	if last == "" {
		return 0, 0, ""
	}
	// While one member is silent, all others wait for it: name that one.
	quiet := now - int64(silence)
	for i := range p.marks {
		if m := &p.marks[i]; m.Seen < quiet && p.waitsFor(m, now, forget) {
			quiet, last = m.Seen, m.Member
		}
	}
	return stable, told, last
}

// find returns the member's mark, nil if there is none. It is valid until the next call of
// mark or trim.
func (p *Progress) find(member string) *Mark {
	if i, found := p.search(member); found {
		return &p.marks[i]
	}
	return nil
}

// mark is find, but makes the mark if there is none.
func (p *Progress) mark(member string) *Mark {
	i, found := p.search(member)
	if !found {
		p.marks = slices.Insert(p.marks, i, Mark{Member: member})
	}
	return &p.marks[i]
}

func (p *Progress) search(member string) (at int, found bool) {
	return sort.Find(len(p.marks), func(i int) int { return strings.Compare(member, p.marks[i].Member) })
}

// trim forgets the members that were seen longest ago.
func (p *Progress) trim() {
	if len(p.marks) <= maxMarks {
		return
	}
	slices.SortFunc(p.marks, func(a, b Mark) int {
		return cmp.Or(cmp.Compare(b.Seen, a.Seen), strings.Compare(b.Member, a.Member))
	})
	p.marks = slices.Delete(p.marks, maxMarks, len(p.marks))
	slices.SortFunc(p.marks, func(a, b Mark) int { return strings.Compare(a.Member, b.Member) })
}
