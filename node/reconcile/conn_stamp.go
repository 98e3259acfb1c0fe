package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// afterPreexisting returns a pre-existing version that is greater than v. Its time is recent enough that no member has
// collected the tombstones of that time, and it loses to each write that this member may not have yet.
func (s *Stamps) afterPreexisting(v crdt.Version) crdt.Version {
	t := crdt.Timestamp{Wall: max(madeAt(v), s.progress.Complete(s.member)+1, s.progress.Floor()+1), Logical: preexistingFrom}
	if t.Wall == v.Time.Wall {
		t.Logical = max(preexistingFrom, v.Time.Logical-v.Time.Logical%preexistingStep+preexistingStep)
	}
	return crdt.Version{Time: t, Member: s.member}
}

// ofRestore returns the version of a dependent that the agent restores after its tombstone, which has the version ended.
// Another host may have given the key to a new connection since, so the version loses to each write that this member may not
// have yet.
func (s *Stamps) ofRestore(ended crdt.Version) crdt.Version {
	return crdt.Version{Time: crdt.Timestamp{Wall: max(ended.Time.Wall, s.progress.Complete(s.member), s.progress.Floor()) + 1}, Member: s.member}
}

// ofUse returns the version that says that this host has used an element. If the element has the time of its last packet, the
// version has that time, too. So the host that used the element last becomes its owner, whichever host scans first.
func (s *Stamps) ofUse(e crdt.Entry, kernel Content, wall int64) crdt.Version {
	if s.options.OneHost && !s.values.untimed() {
		at, by := s.values.later(kernel.Value, e.Value)
		if at >= wall { // The field is a deadline, which each packet moves on.
			at = madeAt(e.Version) + int64(by)
		}
		if at > e.Version.Time.Wall && at < wall {
			return crdt.Version{Time: crdt.Timestamp{Wall: at}, Member: s.member}
		}
	}
	return s.version(wall, e.Version.Time)
}

// TombstoneFor returns the tombstone with which this member answers e, after Map.Receive has refused e with crdt.ErrDeleted.
// wall is the present.
//
// The tombstone of a long-idle connection is collected at once, because its time is that of the last use. So a member that has
// missed the delete learns of it only by this answer. A tombstone with the version of e would say that e has expired, and a
// member on which its parent is in use would refuse that. If e is too recent to expire, a program deleted it. That may have
// happened without the owner, so the answer is a delete by proxy, see conn_owners.go.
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
