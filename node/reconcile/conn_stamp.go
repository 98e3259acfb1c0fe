package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// afterPreexisting returns a found version that is greater than v. No member has forgotten the deletes of its time
// yet, and it loses to each write that this member may not have.
func (s *Stamps) afterPreexisting(v crdt.Version) crdt.Version {
	t := crdt.Timestamp{Wall: max(madeAt(v), s.progress.Complete(s.member)+1, s.progress.Floor()+1), Logical: preexistingFrom}
	if t.Wall == v.Time.Wall {
		t.Logical = max(preexistingFrom, v.Time.Logical-v.Time.Logical%preexistingStep+preexistingStep)
	}
	return crdt.Version{Time: t, Member: s.member}
}

// ofRestore returns the version of an element that the agent restores after the tombstone ended. Another host may have
// given the key to a new connection since, so the version loses to each write that this member may not have.
func (s *Stamps) ofRestore(ended crdt.Version) crdt.Version {
	return crdt.Version{Time: crdt.Timestamp{Wall: max(ended.Time.Wall, s.progress.Complete(s.member), s.progress.Floor()) + 1}, Member: s.member}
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
	case isPreexisting(v) || s.options.Expire > 0 && ageOf(v, wall) >= s.options.Expire:
	case s.options.owned():
		v = byProxy(v)
	case s.options.connects():
		v = crdt.Version{Time: v.Time.Next(), Member: s.member}
	}
	return crdt.Entry{Key: bytes.Clone(e.Key), Version: v, Deleted: true}
}
