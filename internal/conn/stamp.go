package conn

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// versionOfRestore returns the version with which the agent restores a deleted dependent. The argument ended
// is the version of the dependent's tombstone. Another host may have given the key to a new connection
// since the delete, so the result loses to each write that this member may not have received yet.
func (cs *Conns) versionOfRestore(ended crdt.Version) crdt.Version {
	m := cs.m
	return m.VersionOfUnseen(max(ended.Time.Wall, m.Store.Progress().Complete(m.Member)))
}

// versionOfUse returns the version with which this host publishes that it has used an element. If the
// value stores the time of the last packet, the version gets that time, and otherwise seenAt, the
// wall time at which a scan saw the use. So the host that used the element last becomes its owner,
// whichever host refreshes first.
func (cs *Conns) versionOfUse(e crdt.Entry, kernel engine.Content, seenAt, wall int64) crdt.Version {
	m := cs.m
	at := seenAt
	if m.Options.OneHost && !m.Values.Untimed() {
		var by time.Duration
		at, by = m.Values.Later(kernel.Value, e.Value)
		// A time in the future is a deadline, which each packet moves on. The version advances as
		// far as the deadline has.
		if at >= wall {
			at = e.Version.Time.MadeAt() + int64(by)
		}
	}
	if m.Options.OneHost && at > e.Version.Time.Wall && at < wall {
		return crdt.Version{Time: crdt.Timestamp{Wall: at}, Member: m.Member}
	}
	return m.Stamps.Version(wall, e.Version.Time)
}

// TombstoneFor returns the tombstone to send back to a member that has sent e, after the engine
// has refused e with crdt.ErrDeleted. wall is the present. The result is a drop if the key may have been
// dropped to free space.
//
// The tombstone of a long-idle connection is collected at once, because the tombstone has the time of
// the connection's last use. So a member that has missed the delete learns of it only by this answer.
//
// A tombstone with exactly the version of e means that e has expired. A member on whose host e's
// parent is in use refuses that tombstone. If e is too recent to have expired, a program has
// deleted it, and the tombstone gets the next version. The owner may have had no part in that
// delete, so the tombstone is in the owner's name, which lets the owner refuse it (see
// owners.go).
func (cs *Conns) TombstoneFor(e crdt.Entry, wall int64) crdt.Entry {
	m := cs.m
	if m.LRU.Cache.MayHaveDropped(e) {
		e.Key = bytes.Clone(e.Key)
		return e.Drop()
	}
	v := e.Version
	switch {
	case v.Time.IsPreexisting():
	case m.Options.Expire > 0 && v.Time.Age(wall) >= m.Options.Expire: // The entry has expired.
	case m.Options.Owned():
		v = v.ByProxy()
	case m.Options.Connects():
		v = crdt.Version{Time: v.Time.Next(), Member: m.Member}
	}
	return crdt.Entry{Key: bytes.Clone(e.Key), Version: v, Deleted: true}
}
