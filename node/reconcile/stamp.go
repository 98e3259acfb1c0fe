package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Stamps gives local changes their versions.
type Stamps struct {
	clock    *crdt.Clock // shared by all maps of a Node
	progress *crdt.Progress
	options  *Options
	values   *Values
	member   string // this one

	watermark  crdt.Timestamp // each local change gets a later time
	importTime crdt.Timestamp // see SetImportTime
}

// Promise makes each later stamp newer than promise (wall). This member has promised the
// others to stamp nothing up to that time. The floor can reach it, and compares only wall times. A stamp that the promise
// has moved gets a logical part, by which Signs tells it from a use.
func (s *Stamps) SetWatermark(wall int64) {
	s.watermark = crdt.Timestamp{Wall: max(s.progress.Floor(), wall) + 1}
}

// Promised returns the least wall time of a new stamp.
func (s *Stamps) Watermark() int64 { return s.watermark.Wall }

// SetImportTime sets the time of entries that the first scan finds and the store does not
// know.
func (s *Stamps) SetImportTime(t crdt.Timestamp) { s.importTime = t }

// imported returns the version of such an entry.
func (s *Stamps) imported() crdt.Version {
	t := s.importTime
	if t.Wall != 0 {
		t = s.Stamp(t.Wall, crdt.Timestamp{}) // later than what was promised
	}
	return crdt.Version{Time: t, Member: s.member}
}

// Stamp returns the time of a local change that was made at wall. It is later than after,
// the time of the entry that the change is known to have replaced, and later than what was
// promised.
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

// ofChange returns the version of a change to c that a program made. The other arguments are those of
// Stamp.
//
// Another host may have used a connection since, and this member may not know: they were apart, or it has
// just started. So the end of a connection is newer than the entry that it ended, and no more than that.
// Whoever has used the connection since wins.
func (s *Stamps) ofChange(c Content, wall int64, after crdt.Timestamp) crdt.Version {
	if !c.Present && after != (crdt.Timestamp{}) {
		if v, backdated := s.ofBackdatedDelete(after); backdated {
			return v
		}
	}
	return s.version(wall, after)
}

// madeAt returns when an entry got its version (wall).
func madeAt(v crdt.Version) int64 {
	if start, found := v.Time.FoundAt(); found {
		return start
	}
	return v.Time.Wall
}

// ageOf returns how long ago, at wall, an entry got its version.
func ageOf(v crdt.Version, wall int64) time.Duration { return time.Duration(wall - madeAt(v)) }
