package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// The owner of an entry is the member of its version. While the owner is a member, only its deletes count (FateOwn).
// Without the owner, another member deletes the entry by proxy: it makes the tombstone that the owner would have made,
// one step after the entry and in the owner's name. It does so in three cases:
//
//   - A program deletes the element, and the owner is gone.
//   - The owner has been absent for Options.IdleTimeout, and no other host has used the element.
//   - A member offers an entry whose tombstone is collected, see Stamps.TombstoneFor.
//
// All members make the same tombstone, and any later use wins over it. The owner's program may still be forwarding, so
// the owner refuses a tombstone in its name for an element that its kernel map has, and publishes the element again. It
// needs no saved state for that. If the connection has ended after all, the owner's own cleanup deletes the entry.
//
// HAZARD: an owner of an earlier release takes the tombstone for a delete, and keeps the element only if it sees a use. So such a
// member is not absent while it is expected back.

// Presence is what this member knows about whether another member is alive. The zero value means that it is alive, or may be.
type Presence struct {
	AbsentSince int64 // boot time: no member has had contact with the member since then; 0: it is alive
	Gone        bool  // the member is absent, and has left, was removed or is forgotten
	Unmet       bool  // this agent has just started, and does not know yet whether the member is alive
}

// Owners knows which owners are absent, and recognises deletes by proxy.
type Owners struct {
	options     *Options
	store       *crdt.Store
	keys        *keyTable
	values      *Values
	standby     *Standby
	uses        *Uses
	preexisting *Preexisting
	member      string // this member's ID

	ask   func(member string) Presence // nil: all members are alive
	known map[string]Presence          // a cache of the answers of ask
}

// Update sets the function that returns the Presence of a member. Owners caches each answer until the next Update.
func (o *Owners) Update(ask func(member string) Presence) {
	o.ask = ask
	clear(o.known)
}

// Presence returns whether a member is alive, as of the latest Update.
func (o *Owners) Presence(member string) Presence {
	if o.ask == nil || member == o.member || member == dropMember {
		return Presence{}
	}
	p, known := o.known[member]
	if !known {
		if p = o.ask(member); o.known == nil {
			o.known = make(map[string]Presence)
		}
		o.known[member] = p
	}
	return p
}

// Owns reports whether a key's entry has a version of this member: the element was last written or used here, or pre-existed
// here.
func (o *Owners) Owns(key []byte) bool {
	e, known := o.store.Get(key)
	return known && e.Version.Member == o.member
}

// owns reports whether this host has written or used an element last. A pre-existing element does not count, because any host
// can have written it.
func (o *Owners) owns(e crdt.Entry) bool {
	return e.Version.Member == o.member && !isPreexisting(e.Version)
}

func (o *Owners) isAbsent(member string) bool {
	return o.options.owned() && o.Presence(member).AbsentSince != 0
}

// byProxy returns the version of the tombstone that deletes an entry with the version v in its owner's name. For a pre-existing
// entry that is a pre-existing version, so that each host on which the key pre-existed refuses the tombstone.
func byProxy(v crdt.Version) crdt.Version {
	if isPreexisting(v) && v.Time.Wall != 0 {
		v.Time.Logical += preexistingStep - 1
	}
	return crdt.Version{Time: v.Time.Next(), Member: v.Member}
}

// endsByProxy reports whether e, which the member from has sent, is a tombstone that was made without this member, although the
// element of cur belongs to this host. wall and now are the present.
func (o *Owners) endsByProxy(cur, e crdt.Entry, from string, wall, now int64) bool {
	if !e.Deleted || cur.Deleted || e.Compare(cur) <= 0 {
		return false
	}
	if o.options.Expire > 0 && ageOf(e.Version, wall) >= o.options.Expire {
		// The entry expires here, too, unless the pre-existing element shows a packet that the earlier run could not publish.
		// A future time, as of a ban, is no packet: it does not count against another member's delete.
		idle := time.Duration(wall - o.lastPacket(cur))
		return cur.Version.Member == o.member && isPreexisting(cur.Version) && idle < o.options.Expire && (idle >= 0 || e.Version.Member == o.member)
	}
	switch {
	case !o.options.owned(): // The other member may have other options, with which entries have owners.
		return cur.Version.Member == o.member && e.Version == byProxy(cur.Version)
	case cur.Version.Member == o.member && o.trustsOwnTimer(cur, e):
		return true
	case e.Version.Member != o.member && cur.Version.Member == o.member && isPreexisting(cur.Version) && o.options.connects():
		p := o.Presence(e.Version.Member) // That member may be this host under an earlier name.
		return o.isLaterConnection(cur, e, wall) || from != e.Version.Member && (p.AbsentSince != 0 || p.Unmet)
	case e.Version.Member != o.member && o.runsTimers():
		fromOwner := e.Version.Member == cur.Version.Member && !o.hasInherited(cur, wall, now)
		absent := from != e.Version.Member && o.isAbsent(e.Version.Member) // The sender is alive, whatever its cached Presence says.
		return o.options.impliesExpiry() && absent || !fromOwner && o.uses.onlyTimers() && o.standby.alone()
	case e.Version.Member != o.member: // No later owner made the tombstone, so it is the answer (TombstoneFor) of an earlier release.
		return o.options.Deletes == FateOwn && cur.Version.Member == o.member && cur.Version.Time.Wall != 0 && e.Version.Time == cur.Version.Time.Next()
	case e.Version == cur.Version: // the other member may have Options.Expire
		return o.options.impliesExpiry() || cur.Version.Time.Wall == 0 && o.options.Expire == 0
	}
	return true
}

// hasEndedHere reports whether a program of the incoming host of a handover has deleted another member's element, and no packet
// has come since. The agent restores that element, but must not defend it, because its port may be in use again. u is the
// unsettled key, or nil.
func (o *Owners) hasEndedHere(slot crdt.Slot, cur crdt.Entry, u *unsettledKey) bool {
	if cur.Version.Member == o.member || o.options.Refresh == 0 { // without Refresh, a packet would not show
		return false
	}
	missing := o.standby.incoming && u != nil && u.scanned != nil && u.scanned.content == absence
	return missing || o.keys.last(undoneAt, slot) > o.keys.last(usedHere, slot)
}

// isLaterConnection reports whether a pre-existing element is a newer connection than the one that the tombstone e deleted: it
// is still alive at wall, and had a packet long after e.
func (o *Owners) isLaterConnection(found, e crdt.Entry, wall int64) bool {
	packet, timeout := o.values.latest(found.Value), o.options.IdleTimeout
	return o.options.impliesExpiry() && packet <= wall && time.Duration(wall-packet) < timeout && ageOf(e.Version, packet) > timeout
}

// outlivesTombstone reports whether an element of a newly bound kernel map stays although its entry e is a tombstone in this
// member's name. The tombstone may have come by proxy while no map was bound. Or it belongs to the earlier kernel map, and the
// element is a new connection.
func (o *Owners) outlivesTombstone(e crdt.Entry) bool {
	return e.Deleted && e.Version.Member == o.member && o.options.connects() && o.options.Updates == FateSpread && !o.options.Copies
}

// abandoned returns the boot time since which a live entry's owner is absent, so that only implied expiry can delete the entry,
// or 0. An entry with a time later than wall, such as a ban, is not abandoned.
func (o *Owners) abandoned(slot crdt.Slot, e crdt.Entry, wall int64) int64 {
	if !o.options.impliesExpiry() {
		return 0
	}
	since := o.Presence(e.Version.Member).AbsentSince
	if since == 0 || o.runsTimers() && !o.keys.waits(slot) || o.values.latest(e.Value) > wall {
		return 0
	}
	return since
}
