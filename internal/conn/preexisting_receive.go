package conn

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// contests reports whether the received entry e must not be merged over cur, the entry in slot, at
// least not yet. That happens only if one of the two is from before the agents ran, so that its
// version says nothing about its age. contests may postpone the decision until Resolve, or publish
// cur with a greater version. The other arguments are those of engine.Map.Receive.
func (f *Preexisting) contests(slot crdt.Slot, cur, e crdt.Entry, from string, joining bool, now int64) bool {
	m := f.m
	anyPreexisting := cur.Version.Time.IsPreexisting() || e.Version.Time.IsPreexisting()
	if !anyPreexisting || e.Compare(cur) <= 0 || f.disputes[slot].phase == lost {
		return false
	}
	if e.Version == cur.Version && m.Grants.IsUse(engine.ContentOf(cur), engine.ContentOf(e)) {
		return false
	}
	if f.cs.start.FirstRead.IsWrongGuess(cur, e, from) {
		f.cs.start.FirstRead.Dispute(slot)
		return true
	}
	here := f.defends(slot, cur)
	if f.isOwnCopy(slot, cur) && m.Options.MovesTimers() {
		f.yieldCopy(cur, e, now)
		return false
	}
	switch {
	// e is pre-existing, but cur stems from a write or a use. The member that made e did not know
	// of cur.
	case !cur.Version.Time.IsPreexisting():
		owner := !cur.Deleted && cur.Version.Member == m.Member && m.Keys.Base(slot) != engine.Absent
		if owner {
			f.publish(cur, m.Stamps.Version(0, e.Version.Time), now)
		}
		return owner
	case cur.Deleted:
		deletedHere := cur.Version.Member == m.Member && !cur.Version.Time.IsFound()
		if deletedHere && e.Version.Time.IsPreexisting() && !e.Deleted {
			f.cs.Overrides.unreported.Shared++
		}
		return false
	case !e.Version.Time.IsPreexisting() && !(here && f.mayBeOutdated(e)):
		fromBeforeStart := here && (joining || f.predates(e))
		if fromBeforeStart && !f.cs.Owners.endsByProxy(cur, e, from, f.cs.booted+now, now) {
			f.cs.Overrides.replacing(cur, e)
		}
		return false
	case e.Deleted:
		return f.contestsDelete(slot, cur, e, here, from, now)
	}
	rejects, decided := f.contestsByValue(slot, cur, e, here, now)
	if decided {
		return rejects
	}
	f.openDispute(slot, e, from, now)
	return true
}

// contestsByValue is contests for two live entries, as far as their values decide. The argument
// here says that this host defends cur. If decided is false, only the traffic can tell.
func (f *Preexisting) contestsByValue(slot crdt.Slot, cur, e crdt.Entry, here bool, now int64) (rejects, decided bool) {
	m := f.m
	sameValue := m.Values.Holds(engine.ContentOf(cur), engine.ContentOf(e))
	timerAtStake := sameValue && here && f.costsTimer(cur, e)
	switch {
	case sameValue && !timerAtStake:
		f.cs.keys.setAlsoPreexisting(slot, here)
		return false, true
	case timerAtStake && cur.Version == f.m.ImportVersion():
		f.claimDependents(cur, now)
		// The values are equal, and only the host that wins keeps its timer running. This host
		// publishes cur with a greater version than e, but only once. If the other host's timer is
		// stopped anyway, that host accepts the new version.
		f.publish(cur, f.next(e.Version), now)
		return true, true
	// Another member has published cur again, only because a number in the value has gained a row
	// in a per-host table, such as a table of backends. cur lacks the content of that row.
	case f.cs.Numbers.isRepublished(cur, e):
		f.cs.keys.setAlsoPreexisting(slot, false)
		return false, true
	// This host's element is only a copy of another host's, and no traffic on this host uses the
	// copy. So e may replace it.
	case !here && (!f.Changing() || m.Keys.Waits(slot)):
		return false, true
	// The value is all zeros, as in most elements of an array, so nothing is lost.
	case !slices.ContainsFunc(cur.Value, func(b byte) bool { return b != 0 }):
		f.cs.keys.setAlsoPreexisting(slot, false)
		if here {
			f.cs.Overrides.replacing(cur, e)
		}
		return false, true
	// e has zeros where cur has data, and no data that cur lacks. So cur wins, whatever the traffic
	// shows.
	case here && e.Version.Time.IsPreexisting() && isBlankOf(e.Value, cur.Value) && !f.joinsList(cur, e):
		f.publish(cur, f.next(e.Version), now)
		return true, true
	}
	return false, false
}

// mayBeOutdated reports whether e may be older than the element that this agent found at its start,
// although e stems from a write or a use. For example, programs have replaced the connection while
// the agent was down, and the agent has lost its state. A reconfiguration of the map's fields has
// the same effect. Conns.refuses and Conns.classifyDelete decide for tombstones.
func (f *Preexisting) mayBeOutdated(e crdt.Entry) bool {
	if e.Deleted {
		return false
	}
	fromBeforeStart := f.m.Options.OneHost && f.predates(e)
	return fromBeforeStart || e.Version.Time.IsRecalled()
}

// contestsDelete is contests for a tombstone e. The argument here says that this host defends cur.
func (f *Preexisting) contestsDelete(slot crdt.Slot, cur, e crdt.Entry, here bool, from string, now int64) bool {
	m := f.m
	if here {
		return !f.lapsed(slot, now) && f.refuseDelete(slot, cur, e, from, now)
	}
	activeInPair := m.Options.Pair && m.Options.ImpliesExpiry() && !m.Standby.Idle()
	taken := activeInPair && !m.Keys.Is(slot, engine.Held) && from != ""
	if !taken {
		return false
	}
	// The delete may stem from a flush of the standby's map, so the active host refuses it. If the
	// element is a dependent, it stays only while a parent refers to it.
	f.cs.ImpliedExpiry.strand(slot, now)
	return f.refuseDelete(slot, cur, e, from, now)
}

// refuseDelete answers e, a tombstone with a pre-existing version, by publishing this host's
// pre-existing element again. It publishes nothing and returns false if the delete must be applied:
// the entry has expired, the map's entries have no owners, or another host carries the traffic.
func (f *Preexisting) refuseDelete(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := f.m
	switch {
	case from == "" && (e.Version == cur.Version || e.Version.Member == m.Member): // This member itself deletes the entry.
		return false
	case e.Version == cur.Version && m.Options.Expire > 0 && cur.Version.Time.Age(f.cs.booted+now) >= m.Options.Expire:
		return false
	case !m.Options.Owned() || (m.Standby.Idle() && !f.showsPacket(cur, e, now)):
		f.cs.Overrides.replacing(cur, e)
		return false
	}
	f.publish(cur, f.m.AfterPreexisting(e.Version), now)
	return true
}

// showsPacket reports whether the pre-existing element cur has had a packet within Options.Expire,
// so that this host refuses the tombstone e. It is true only if e is another member's reply to cur
// (see Conns.TombstoneFor). This host's role cannot show whether it has the traffic: an agent
// without state is on standby until it gets its role, even on the active host. A time in the
// future, such as the end of a ban, proves no packet.
func (f *Preexisting) showsPacket(cur, e crdt.Entry, now int64) bool {
	m := f.m
	idle := time.Duration(f.cs.booted + now - f.cs.Owners.lastPacket(cur))
	foundHere := cur.Version.Time.IsFound() && cur.Version.Member == m.Member
	recentPacket := idle >= 0 && idle < m.Options.Expire
	return e.Version == cur.Version && foundHere && recentPacket
}
