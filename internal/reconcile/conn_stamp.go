package reconcile

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// afterPreexisting returns a version that wins over v, but still marks its element as one from
// before the agents ran. Its time is recent enough that no member has collected the tombstones of
// that time. It is also early enough to lose to each write that has not reached this member yet.
func (s *Stamps) afterPreexisting(v crdt.Version) crdt.Version {
	wall := max(s.progress.Complete(s.member), s.progress.Floor()) + 1
	return crdt.Version{Time: v.Time.NextPreexisting(wall), Member: s.member}
}

// ofRestore returns the version with which the agent restores a deleted dependent. The argument ended
// is the version of the dependent's tombstone. Another host may have given the key to a new connection
// since the delete, so the result loses to each write that this member may not have received yet.
func (s *Stamps) ofRestore(ended crdt.Version) crdt.Version {
	return s.ofUnseen(max(ended.Time.Wall, s.progress.Complete(s.member)))
}

// ofUse returns the version with which this host publishes that it has used an element. If the
// value stores the time of the last packet, the version gets that time, and otherwise seenAt, the
// wall time at which a scan saw the use. So the host that used the element last becomes its owner,
// whichever host refreshes first.
func (s *Stamps) ofUse(e crdt.Entry, kernel Content, seenAt, wall int64) crdt.Version {
	at := seenAt
	if s.options.OneHost && !s.values.untimed() {
		var by time.Duration
		at, by = s.values.later(kernel.Value, e.Value)
		// A time in the future is a deadline, which each packet moves on. The version advances as
		// far as the deadline has.
		if at >= wall {
			at = e.Version.Time.MadeAt() + int64(by)
		}
	}
	if s.options.OneHost && at > e.Version.Time.Wall && at < wall {
		return crdt.Version{Time: crdt.Timestamp{Wall: at}, Member: s.member}
	}
	return s.version(wall, e.Version.Time)
}

// TombstoneFor returns the tombstone to send back to a member that has sent e, after Map.Receive
// has refused e with crdt.ErrDeleted. wall is the present.
//
// The tombstone of a long-idle connection is collected at once, because the tombstone has the time of
// the connection's last use. So a member that has missed the delete learns of it only by this answer.
//
// A tombstone with exactly the version of e means that e has expired. A member on whose host e's
// parent is in use refuses that tombstone. If e is too recent to have expired, a program has
// deleted it, and the tombstone gets the next version. The owner may have had no part in that
// delete, so the tombstone is in the owner's name, which lets the owner refuse it (see
// conn_owners.go).
func (s *Stamps) TombstoneFor(e crdt.Entry, wall int64) crdt.Entry {
	v := e.Version
	switch {
	case v.Time.IsPreexisting():
	case s.options.Expire > 0 && v.Time.Age(wall) >= s.options.Expire: // The entry has expired.
	case s.options.owned():
		v = v.ByProxy()
	case s.options.connects():
		v = crdt.Version{Time: v.Time.Next(), Member: s.member}
	}
	return crdt.Entry{Key: bytes.Clone(e.Key), Version: v, Deleted: true}
}
