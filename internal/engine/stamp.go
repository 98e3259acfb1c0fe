package engine

import "github.com/mapgossip/mapgossip/crdt"

// Stamps gives the changes of this member in one store their versions.
type Stamps struct {
	Clock    *crdt.Clock // All stores of a member share one clock.
	progress *crdt.Progress
	member   string
	promised crdt.Timestamp
}

func NewStamps(store *crdt.Store, member string, clock *crdt.Clock) Stamps {
	return Stamps{Clock: clock, progress: store.Progress(), member: member}
}

// Promise makes each later version newer than wall, because this member has announced that it will stamp
// nothing up to that time. Members then collect tombstones by their wall times alone, so a later
// logical part would not be enough.
func (s *Stamps) Promise(wall int64) {
	s.promised = crdt.Timestamp{Wall: max(s.progress.Floor(), wall) + 1}
}

// Earliest returns the earliest wall time that a new version can have.
func (s *Stamps) Earliest() int64 { return s.promised.Wall }

// Version returns the version of a change that was made at a wall time. It is later than after, the
// time of the entry that the change is known to have replaced.
func (s *Stamps) Version(wall int64, after crdt.Timestamp) crdt.Version {
	if after.Compare(s.promised) < 0 {
		after = s.promised
	}
	return crdt.Version{Time: s.Clock.Stamp(wall, after), Member: s.member}
}
