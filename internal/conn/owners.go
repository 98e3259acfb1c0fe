package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// The owner of an entry is the member that its version names: the one whose host last wrote or used
// the element. While the owner is in the cluster, only its deletes are replicated (FateOwn).
// Without the owner, another member deletes the entry by proxy: it makes the tombstone that the
// owner would have made, with the next version and in the owner's name. It does so in three cases:
//
//   - A program deletes the element, and the owner has left the cluster, was removed or is forgotten.
//   - The owner has been absent for Options.IdleTimeout, and no other host has used the element.
//   - A member that has missed a delete sends the entry again after its tombstone was collected,
//     see Conns.TombstoneFor.
//
// All members make the same tombstone, and any later use wins over it. The owner's program may
// still be forwarding while its agent is down. So the owner refuses a tombstone in its name for an
// element that its kernel map has, and publishes the element again. It needs no saved state for
// that. If the connection has ended after all, the owner's own cleanup deletes the entry.

// Owners knows which owners of entries are absent. It also recognises a delete by proxy: a
// tombstone that another member has made in an absent owner's name.
type Owners struct {
	options     *policy.Options
	store       *crdt.Store
	keys        *keyTable
	values      *policy.Values
	standby     *policy.Standby
	uses        *Uses
	preexisting *Preexisting
	member      string // this member's ID
	members     *policy.Members
}

// Owns reports whether a key's entry has a version of this member: the element was last written or
// used here, or pre-existed here.
func (o *Owners) Owns(key []byte) bool {
	e, known := o.store.Get(key)
	return known && e.Version.Member == o.member
}

// owns reports whether this host has written or used an element last. An element that was in the
// kernel map before the agent started (a pre-existing one) does not count, because any host can
// have written it.
func (o *Owners) owns(e crdt.Entry) bool {
	return e.Version.Member == o.member && !e.Version.Time.IsPreexisting()
}

func (o *Owners) isAbsent(member string) bool {
	return o.options.Owned() && o.members.Presence(member).AbsentSince != 0
}

// endsByProxy reports whether the tombstone e would delete an element that belongs to this host,
// although this member had no part in the delete. For example, another member took this one for
// dead, and deleted in its name. cur is the stored entry, and from is the sender of e. wall and now
// are the present as wall time and as boot time.
func (o *Owners) endsByProxy(cur, e crdt.Entry, from string, wall, now int64) bool {
	if !e.Deleted || cur.Deleted || e.Compare(cur) <= 0 {
		return false
	}
	ownEntry := cur.Version.Member == o.member
	inOwnName := e.Version.Member == o.member
	if o.options.Expire > 0 && e.Version.Time.Age(wall) >= o.options.Expire {
		// The tombstone is old enough to be an expiry, so this host applies it, too. The exception
		// is a pre-existing element that has had a recent packet: no agent was running to publish
		// that use. A time in the future, such as the end of a ban, proves no packet, so it does
		// not protect the element from a tombstone in another member's name.
		idle := time.Duration(wall - o.lastPacket(cur))
		recentPacket := idle < o.options.Expire && (idle >= 0 || inOwnName)
		return ownEntry && cur.Version.Time.IsPreexisting() && recentPacket
	}
	switch {
	// Entries have no owners here, but the sender may be configured differently, and delete in this
	// member's name.
	case !o.options.Owned():
		return ownEntry && e.Version == cur.Version.ByProxy()
	case ownEntry && o.trustsOwnTimer(cur, e):
		return true
	case inOwnName:
		if e.Version != cur.Version {
			return true
		}
		// A tombstone with the entry's own version is an expiry: the sender may have Options.Expire.
		cannotExpire := cur.Version.Time.IsFound() && o.options.Expire == 0
		return o.options.ImpliesExpiry() || cannotExpire
	case ownEntry && cur.Version.Time.IsPreexisting() && o.options.Connects():
		p := o.members.Presence(e.Version.Member) // The member that the tombstone names may be this host under an earlier name.
		absent := from != e.Version.Member && (p.AbsentSince != 0 || p.Unmet)
		return o.isLaterConnection(cur, e, wall) || absent
	case o.runsTimers():
		fromOwner := e.Version.Member == cur.Version.Member && !o.hasInherited(cur, wall, now)
		// A member that has just sent e is alive, whatever its cached Presence says.
		absent := from != e.Version.Member && o.isAbsent(e.Version.Member)
		if o.options.ImpliesExpiry() && absent {
			return true
		}
		return !fromOwner && o.uses.onlyTimers() && o.standby.Alone()
	}
	// The tombstone names another member. A new owner would have used the element first, so its
	// tombstone would have a later time. A tombstone whose time directly follows this member's
	// version was made without a use. A member with other options answers in that way when it
	// receives an entry whose tombstone it has collected.
	ownWrite := ownEntry && !cur.Version.Time.IsFound()
	return o.options.Deletes == policy.FateOwn && ownWrite && e.Version.Time == cur.Version.Time.Next()
}

// hasEndedHere reports whether a program has deleted another member's element while this host was
// receiving the traffic in a handover, and no packet has used the element since. The agent restores
// such an element. But it must not refuse the owner's later delete, because a new connection may
// have the port by then. u is the state of the key's pending lookup, or nil.
func (o *Owners) hasEndedHere(slot crdt.Slot, cur crdt.Entry, u *engine.UnsettledKey) bool {
	if cur.Version.Member == o.member || o.options.Refresh == 0 { // Without Options.Refresh, the agent cannot detect a packet.
		return false
	}
	missing := o.standby.Incoming() && u != nil && u.Read == engine.Absent
	return missing || o.keys.last(undoneAt, slot) > o.keys.last(usedHere, slot)
}

// isLaterConnection reports whether an element that the agent found at its start is a newer
// connection than the one that the tombstone e deleted. That is so if the element's last packet
// came more than Options.IdleTimeout after e, and the element has been idle for less than
// Options.IdleTimeout. wall is the present wall time.
func (o *Owners) isLaterConnection(found, e crdt.Entry, wall int64) bool {
	packet := o.values.Latest(found.Value)
	timeout := o.options.IdleTimeout
	recentPacket := packet <= wall && time.Duration(wall-packet) < timeout
	return o.options.ImpliesExpiry() && recentPacket && e.Version.Time.Age(packet) > timeout
}

// outlivesTombstone reports whether an element stays in a kernel map that the agent has just
// opened, although its entry e is a tombstone in this member's name. Another member may have made
// the tombstone in that name while the agent had no kernel map. Or the tombstone belongs to the
// earlier kernel map, and the element is a new connection.
func (o *Owners) outlivesTombstone(e crdt.Entry) bool {
	ownTombstone := e.Deleted && e.Version.Member == o.member
	mayPublish := o.options.Updates == policy.FateSpread && !o.options.Copies
	return ownTombstone && o.options.Connects() && mayPublish
}

// abandoned returns the boot time since which the owner of the live entry e is absent, if no
// program is left to delete the entry and the agent must do so. Otherwise it returns 0. An entry
// whose value has a time after wall, such as the end of a ban, is not abandoned.
func (o *Owners) abandoned(slot crdt.Slot, e crdt.Entry, wall int64) int64 {
	if !o.options.ImpliesExpiry() {
		return 0
	}
	since := o.members.Presence(e.Version.Member).AbsentSince
	if since == 0 {
		return 0
	}
	timerDeletes := o.runsTimers() && !o.keys.Waits(slot)
	if timerDeletes || o.values.Latest(e.Value) > wall {
		return 0
	}
	return since
}
