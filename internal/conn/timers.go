package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// With Options.Timer, the bpf_timer of an element runs only on the host that owns the element. When
// the caller writes another host's entry (Ready.Write), it stops the element's timer. A program
// starts the timer again with the next packet. So a running timer on a host other than the owner
// shows a use, even where packets change nothing else.
//
// With Options.Pair, the active host runs all timers. Two hosts can be active after a partition, or
// if an agent was down when its host lost the pair's shared IP address. So the role alone does not
// make a host the owner: the traffic must have moved, too, see Owners.hasInherited.
//
// HAZARD: without Options.IdleTimeout, a connection is deleted if its first packet on another host
// comes less than one scan before the owner's timer fires.

// The caller scans the map at least TimerScans times in each Options.Timer.
const TimerScans = 8

// onlyTimers reports whether packets may change nothing but an element's timer, as far as this map
// has shown. The owner's scans then cannot tell an element in use from an idle one.
func (u *Uses) onlyTimers() bool { return u.options.Timer > 0 && u.activity.last == 0 }

// losesTimer reports whether the received entry e gives an element of this member to another owner.
// The element's timer must then stop, so e is written even if the kernel map has the same value.
// The result is false if the element is pre-existing, e has the same value, and e arrives late
// (isLate). An earlier run may have replicated that element from e, so the next scan checks whether
// the element's timer runs at all.
func (cs *Conns) losesTimer(cur, e crdt.Entry, now int64) bool {
	m := cs.m
	if !m.Options.MovesTimers() || e.Deleted {
		return false
	}
	losesOwnership := cur.Version.Member == m.Member && e.Version.Member != m.Member
	if !losesOwnership {
		return false
	}
	replacesPreexisting := cur.Version.Time.IsPreexisting() && !e.Version.Time.IsPreexisting()
	mayBeCopy := replacesPreexisting && isLate(&m.Options, e, cs.booted+now) && m.Values.Holds(engine.ContentOf(cur), engine.ContentOf(e))
	return !mayBeCopy
}

// isLate reports whether an entry that arrives at wall is older than the interval between two scans.
func isLate(o *policy.Options, e crdt.Entry, wall int64) bool {
	return !e.Version.Time.IsFound() && e.Version.Time.Age(wall) > o.Timer/TimerScans
}

// InUseUntilTimer reports whether an element counts as in use for as long as it exists. That is so
// if packets may change only the element's timer, which deletes the element once it is idle. The
// caller then passes the element's dependents to Keep at each scan, together with the version by.
// If the packets may be going to another host, by is a pre-existing version, so that this host does
// not become the dependents' owner. wall is the present wall time.
func (cs *Conns) InUseUntilTimer(key []byte, wall int64) (slot crdt.Slot, by crdt.Version, used bool) {
	m := cs.m
	if !cs.Uses.onlyTimers() {
		return 0, by, false
	}
	slot, known := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	by = crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: m.Member}
	packetsHere := !e.Version.Time.IsPreexisting() && (cs.Owners.owns(e) || cs.Owners.hasInherited(e, wall, wall-cs.booted))
	if !packetsHere {
		by.Time = crdt.PreexistingAt(wall)
	}
	live := known && !e.Deleted
	return slot, by, live && cs.endsHere(slot, e) && !cs.Preexisting.isOwnCopy(slot, e)
}

// takeBack makes this member the owner of an element again, if the entry e that names another owner
// has arrived late because of a partition or a restart. Packets may have come to this host since e
// was made, and the other host's timer would delete the element too early. This host's timer starts
// anew, so it outlasts the last packet of both hosts.
func (cs *Conns) takeBack(slot crdt.Slot, e crdt.Entry, now int64) {
	m := cs.m
	wall := cs.booted + now
	// e is no proof that the packets have moved. Count the element as used here, so that this host
	// checks its timer before it applies the other host's delete.
	if cs.Uses.onlyTimers() {
		cs.keys.advance(usedHere, slot, now)
	}
	if cs.Uses.onlyTimers() && isLate(&m.Options, e, wall) && cs.claim(slot, wall, now) {
		m.Out.Use(slot, true)
	}
}

// AsksTimer reports whether the caller must check if an element's timer is running. If it is, the
// caller calls TimerRuns.
func (cs *Conns) AsksTimer(key []byte) bool {
	m := cs.m
	slot, known := m.Store.Find(key)
	if !known || !m.Options.MovesTimers() {
		return false
	}
	e, _ := m.Store.At(slot)
	u := m.Unsettled.Find(key)
	if e.Deleted {
		return onlyAwaitsDelete(u)
	}
	if u != nil {
		return false
	}
	inKernel := !m.Keys.Waits(slot) || m.Moved(slot) != 0
	return inKernel && (e.Version.Member != m.Member || cs.Preexisting.isOwnCopy(slot, e))
}

// TimerRuns makes this member the owner of an element whose timer is running, which shows that a
// packet has used it. Call it only directly after AsksTimer has returned true for the key. wall is
// the present wall time.
func (cs *Conns) TimerRuns(key []byte, wall, now int64) {
	m := cs.m
	slot, _ := m.Store.Find(key)
	cs.keys.advance(usedHere, slot, now)
	cs.ImpliedExpiry.adopt(slot)
	switch e, _ := m.Store.At(slot); {
	case e.Deleted:
		cs.LastLookups.spare(m.Unsettled.Find(key), now)
	// During the first scan, the packet that started the timer may be long ago. So the version only
	// just wins over the entry, and loses to any later write.
	case m.Phase != policy.Running:
		m.Renew(slot, e, crdt.Version{Time: e.Version.Time.Renewal(), Member: m.Member}, now)
	default:
		cs.claim(slot, wall, now)
	}
}

// claim makes this member the owner of an entry. The version is not exact, which marks it as
// the work of an agent. Otherwise Activity would conclude that packets change the map's values.
func (cs *Conns) claim(slot crdt.Slot, wall, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	return m.Renew(slot, e, crdt.Version{Time: m.Stamps.Version(wall, e.Version.Time).Time.Next(), Member: m.Member}, now)
}

// RestartTimers returns the Transfer that restarts timers before a takeover. The kernel map may
// already have elements, from a handover or from the time when this host was last active. Their
// timers have missed the packets on the other host, and would delete live connections.
func RestartTimers(cs *Conns, _ Links) *Transfer {
	m := cs.m
	t := &Transfer{cs: cs, m: m}
	s := &m.Standby
	if !m.Options.AdoptsTimers() || m.Options.IdleTimeout == 0 {
		return t
	}
	t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		handedOver := s.Incoming() && !cs.Owners.owns(e)
		relieved := s.Idle() && s.Relieved
		usedElsewhere := handedOver || (relieved && s.Inherited(e))
		if usedElsewhere && m.Keys.Base(slot) != engine.Absent {
			m.Out.Use(slot, true)
		}
	}}
	return t
}

// runsTimers reports whether this host runs the timers of all elements, whoever owns them.
func (o *Owners) runsTimers() bool {
	return o.options.Pair && o.options.AdoptsTimers() && !o.standby.On()
}

// hasInherited reports whether an element is from before this host's takeover, and the traffic has
// really moved here: a program has written the map since, or the element has outlived the timer
// that the takeover started.
func (o *Owners) hasInherited(e crdt.Entry, wall, now int64) bool {
	since := max(o.standby.TookOver, o.preexisting.watched)
	active := time.Duration(now - since)
	return e.Version.Time.Age(wall) >= active && (o.uses.written > since || active > o.options.Timer)
}

// trustsOwnTimer reports whether this host refuses the tombstone e from the other host of a pair,
// and leaves the delete of cur to its own timer. During a handover the timers of both hosts run, so
// the one on the host without packets can fire although the connection is alive. Packets may leave
// no other trace than in the timer.
func (o *Owners) trustsOwnTimer(cur, e crdt.Entry) bool {
	pairWithTimers := o.options.Pair && o.options.AdoptsTimers() && o.options.ImpliesExpiry()
	if !pairWithTimers || o.standby.Incoming() {
		return false
	}
	// A standby accepts the delete. But an agent without state is on standby until it gets its
	// role, even on the active host. So a standby refuses an ordinary tombstone for a pre-existing
	// element, unless the tombstone directly follows a program's write.
	if !o.standby.Idle() {
		return true
	}
	followsWrite := !e.Version.Time.IsRenewal()
	return cur.Version.Time.IsPreexisting() && !e.Version.Time.IsPreexisting() && !followsWrite
}

// lastPacket returns a lower bound for the wall time of the last packet of a pre-existing element.
// In a pair, the agent stops no timer. So an element that still existed when the agent started had
// a packet within Options.Timer before that start.
func (o *Owners) lastPacket(found crdt.Entry) int64 {
	packet := o.values.Latest(found.Value)
	if o.options.Pair && o.options.AdoptsTimers() {
		return max(packet, found.Version.Time.MadeAt()-int64(o.options.Timer))
	}
	return packet
}
