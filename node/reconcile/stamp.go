package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// Stamps gives local changes their versions.
type Stamps struct {
	clock    *crdt.Clock // shared by all maps of a Node
	progress *crdt.Progress
	options  *Options
	values   *Values
	member   string // this one

	promised   crdt.Timestamp // each local change gets a later time
	importTime crdt.Timestamp // see SetImportTime
}

// Promise makes each later stamp newer than promise (wall). This member has promised the
// others to stamp nothing up to that time. The floor can reach it, and compares only wall times. A stamp that the promise
// has moved gets a logical part, by which Signs tells it from a use.
func (s *Stamps) Promise(promise int64) {
	s.promised = crdt.Timestamp{Wall: max(s.progress.Floor(), promise) + 1}
}

// Promised returns the least wall time of a new stamp.
func (s *Stamps) Promised() int64 { return s.promised.Wall }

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
	if after.Compare(s.promised) < 0 {
		after = s.promised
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
	switch ended := (crdt.Version{Time: after}); {
	case c.Present || after == (crdt.Timestamp{}):
	case s.options.Deletes == FateOwn && isFound(ended):
		return s.afterFound(ended)
	case s.options.connects() && !isFound(ended):
		return crdt.Version{Time: after.Next(), Member: s.member}
	}
	return s.version(wall, after)
}

// afterFound returns a found version that is greater than v. No member has forgotten the deletes of its time
// yet, and it loses to each write that this member may not have.
func (s *Stamps) afterFound(v crdt.Version) crdt.Version {
	t := crdt.Timestamp{Wall: max(madeAt(v), s.progress.Complete(s.member)+1, s.progress.Floor()+1), Logical: foundFrom}
	if t.Wall == v.Time.Wall {
		t.Logical = max(foundFrom, v.Time.Logical-v.Time.Logical%foundStep+foundStep)
	}
	return crdt.Version{Time: t, Member: s.member}
}

// ofRestore returns the version of an element that the agent restores after the tombstone ended. Another host may have
// given the key to a new connection since, so the version loses to each write that this member may not have.
func (s *Stamps) ofRestore(ended crdt.Version) crdt.Version {
	return crdt.Version{Time: crdt.Timestamp{Wall: max(ended.Time.Wall, s.progress.Complete(s.member), s.progress.Floor()) + 1}, Member: s.member}
}

// ofReplay is ofChange for a change that an earlier run may have stamped already. The change gets the same
// time again, where the clock would give it one after all stamps of that run.
func (s *Stamps) ofReplay(c Content, wall int64, after crdt.Timestamp) crdt.Version {
	t := crdt.Timestamp{Wall: wall}
	if t.Compare(after) <= 0 {
		t = after.Next()
	}
	if t.Compare(s.promised) <= 0 || !c.Present && (s.options.connects() || isFound(crdt.Version{Time: after})) {
		return s.ofChange(c, wall, after)
	}
	return crdt.Version{Time: t, Member: s.member}
}

// ofUse returns the version that says that this host has used an element. If the element has the time of
// its last packet, the version has that, too. So of two hosts, the one that used it last becomes the owner,
// whoever finds it first.
func (s *Stamps) ofUse(e crdt.Entry, kernel Content, wall int64) crdt.Version {
	if s.options.OneHost && !s.values.untimed() {
		at, by := s.values.later(kernel.Value, e.Value)
		if at >= wall { // it is when the element ends: each packet moves that on
			at = madeAt(e.Version) + int64(by)
		}
		if at > e.Version.Time.Wall && at < wall {
			return crdt.Version{Time: crdt.Timestamp{Wall: at}, Member: s.member}
		}
	}
	return s.version(wall, e.Version.Time)
}

// TombstoneFor returns the tombstone that answers e, which Map.Receive refused with crdt.ErrDeleted. wall is the
// present.
//
// The end of a connection that was idle for long is forgotten at once, because its time is that of the last use. So
// a member that missed it learns of it by this answer only. A tombstone of the same version would say that e has
// expired, and a member where the element was kept refuses that. If e is too young to expire, a program ended it.
// That may have been without the owner, so the answer is by proxy, see owners.go.
func (s *Stamps) TombstoneFor(e crdt.Entry, wall int64) crdt.Entry {
	v := e.Version
	switch {
	case isFound(v) || s.options.Expire > 0 && ageOf(v, wall) >= s.options.Expire:
	case s.options.owned():
		v = byProxy(v)
	case s.options.connects():
		v = crdt.Version{Time: v.Time.Next(), Member: s.member}
	}
	return crdt.Entry{Key: bytes.Clone(e.Key), Version: v, Deleted: true}
}
