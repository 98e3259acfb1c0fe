package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
)

// Stamps gives local changes their versions.
type Stamps struct {
	clock    *crdt.Clock // shared by all maps of a Node
	progress *crdt.Progress
	options  *Options
	values   *Values
	member   string // this member's ID

	watermark  crdt.Timestamp // each new local change gets a later time than this
	importTime crdt.Timestamp // the time of pre-existing elements, see SetImportTime
}

// SetWatermark makes each later stamp newer than wall, because this member has announced to the others that it will stamp
// nothing up to that time. Members may collect tombstones up to the announced time, and compare only wall times when they do.
// So a new stamp needs a later wall time, not just a later logical part.
//
// A stamp that had to be raised to the watermark gets a logical part. That part tells Activity that the stamp's wall time is not
// the time at which a packet used the element.
func (s *Stamps) SetWatermark(wall int64) {
	s.watermark = crdt.Timestamp{Wall: max(s.progress.Floor(), wall) + 1}
}

// Watermark returns the earliest wall time that a new stamp can have.
func (s *Stamps) Watermark() int64 { return s.watermark.Wall }

// SetImportTime sets the time that the first scan gives to the elements for which the store has no entry.
func (s *Stamps) SetImportTime(t crdt.Timestamp) { s.importTime = t }

// imported returns the version of an element that the first scan has read and for which the store has no entry.
func (s *Stamps) imported() crdt.Version {
	t := s.importTime
	if !t.IsFound() {
		t = s.Stamp(t.Wall, crdt.Timestamp{}) // The time must be later than the watermark that this member has announced.
	}
	return crdt.Version{Time: t, Member: s.member}
}

// Stamp returns the timestamp of a local change that was made at the given wall time. The argument after is the time of the
// entry that the change is known to have replaced. The result is later than that time, and later than the watermark.
func (s *Stamps) Stamp(wall int64, after crdt.Timestamp) crdt.Timestamp {
	if after.Compare(s.watermark) < 0 {
		after = s.watermark
	}
	return s.clock.Stamp(wall, after)
}

// version returns the version of a local change. Its arguments are those of Stamp.
func (s *Stamps) version(wall int64, after crdt.Timestamp) crdt.Version {
	return crdt.Version{Time: s.Stamp(wall, after), Member: s.member}
}

// ofChange returns the version of a program's change to the content c. The other arguments are those of Stamp.
func (s *Stamps) ofChange(c Content, wall int64, after crdt.Timestamp) crdt.Version {
	if !c.Present && after != (crdt.Timestamp{}) {
		if v, backdated := s.ofBackdatedDelete(after); backdated {
			return v
		}
	}
	return s.version(wall, after)
}

// ofUnseen returns the version of a change that was made at an unknown time after the wall time since.
// It is the earliest one, so it loses to each write that an agent has seen in that time.
func (s *Stamps) ofUnseen(since int64) crdt.Version {
	return crdt.Version{Time: crdt.Timestamp{Wall: max(since, s.progress.Floor()) + 1}, Member: s.member}
}
