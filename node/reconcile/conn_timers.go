package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// With Options.Timer, the timer of an element runs only on the host that owns it. The caller stops it with
// each write of Ready.Write. A program starts it again with the next packet, so a timer that runs on another host
// shows a use, also where packets change nothing else.
//
// With Options.Pair, the active host runs all timers. Two hosts can be active after a partition, or if an agent was down when
// its host lost the address. So the role alone does not make a host the owner: see Owners.hasInherited.
//
// HAZARD: without Options.IdleTimeout, the first packet on another host comes less than one scan before the timer of the owner
// fires. The connection is then deleted.

// The caller scans the map at least TimerScans times in each Options.Timer.
const TimerScans = 8

// onlyTimers reports whether packets may change nothing but an element's timer. No scan then shows the owner a use.
func (u *Uses) onlyTimers() bool { return u.options.Timer > 0 && u.activity.last == 0 }

// losesTimer reports whether e gives an element of this member to another owner. The element's timer must then stop, so e is
// written even if the kernel map has the same value. The exception is a pre-existing element that may be a mere copy of a late
// e: the next scan checks whether its timer runs, in place of takeBack.
func (cs *Conns) losesTimer(cur, e crdt.Entry, now int64) bool {
	m := cs.m
	return m.options.movesTimers() && !e.Deleted && cur.Version.Member == m.member && e.Version.Member != m.member &&
		!(isPreexisting(cur.Version) && !isPreexisting(e.Version) && m.options.isLate(e, cs.booted+now) && m.Values.holds(contentOf(cur), contentOf(e)))
}

// isLate reports whether an entry that arrives at wall is older than the interval between two scans.
func (o *Options) isLate(e crdt.Entry, wall int64) bool {
	return e.Version.Time.Wall != 0 && ageOf(e.Version, wall) > o.Timer/TimerScans
}

// InUseUntilTimer reports whether an element counts as in use until its timer deletes it, because nothing else in this map has
// shown a use. At each scan, the caller then passes the element's dependents to Keep, with the version by. If the timer may be
// running on a host without the packets, by is a pre-existing version, which makes no owner. wall is the present.
func (cs *Conns) InUseUntilTimer(key []byte, wall int64) (slot crdt.Slot, by crdt.Version, used bool) {
	m := cs.m
	if !cs.Uses.onlyTimers() {
		return 0, by, false
	}
	slot, known := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	if by = (crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: m.member}); isPreexisting(e.Version) || !cs.Owners.owns(e) && !cs.Owners.hasInherited(e, wall, wall-cs.booted) {
		by.Time.Logical = preexistingFrom
	}
	return slot, by, known && !e.Deleted && cs.endsHere(slot, e) && !cs.Preexisting.isOwnCopy(slot, e)
}

// takeBack claims an element again that e has just given to another owner, if e arrived late because of a partition or a
// restart. Packets may have come here since, and the other host's timer would delete the element too early. The timer here
// starts anew, so it outlasts the last packet of both hosts.
func (cs *Conns) takeBack(slot crdt.Slot, e crdt.Entry, now int64) {
	m := cs.m
	wall := cs.booted + now
	if cs.Uses.onlyTimers() { // e may merely prolong the entry, so the other host's delete must check this timer first.
		m.keys.advance(usedHere, slot, now)
	}
	if cs.Uses.onlyTimers() && m.options.isLate(e, wall) && cs.claim(slot, wall, now) {
		m.out.used(slot, true)
	}
}

// AsksTimer reports whether the caller must check if an element's timer is running. If it is, the caller calls TimerRuns.
func (cs *Conns) AsksTimer(key []byte) bool {
	m := cs.m
	slot, known := m.Store.Find(key)
	if !known || !m.options.movesTimers() {
		return false
	}
	e, _ := m.Store.At(slot)
	u := m.Unsettled.find(key)
	if e.Deleted {
		return u != nil && u.held != 0 && u.held != spared
	}
	return u == nil && (!m.keys.waits(slot) || m.keys.moved(slot) != 0) && (e.Version.Member != m.member || cs.Preexisting.isOwnCopy(slot, e))
}

// TimerRuns makes this member the owner of an element whose running timer shows a use. AsksTimer has just returned true for the
// key. wall is the present.
func (cs *Conns) TimerRuns(key []byte, wall, now int64) {
	m := cs.m
	slot, _ := m.Store.Find(key)
	m.keys.advance(usedHere, slot, now)
	cs.ImpliedExpiry.adopt(slot)
	switch e, _ := m.Store.At(slot); {
	case e.Deleted:
		m.Unsettled.spare(key, m.Unsettled.find(key), now)
	case m.restored != nil: // The packet may be long ago, so the version must not win over a later write, see Keep.
		m.renew(slot, e, crdt.Version{Time: e.Version.Time.Next().Next(), Member: m.member}, now)
	default:
		cs.claim(slot, wall, now)
	}
}

// claim makes this member the owner of an entry. The version is one logical step after a stamp, so that Activity does not take
// it for a change.
func (cs *Conns) claim(slot crdt.Slot, wall, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	return m.renew(slot, e, crdt.Version{Time: m.Stamps.Stamp(wall, e.Version.Time).Next(), Member: m.member}, now)
}

// RestartTimers returns the Transfer that restarts timers before a takeover. The kernel map may already have elements, from a
// handover or from the time when this host was last active. Their timers have missed the packets on the other host, and would
// delete live connections.
func RestartTimers(m *Map, _ Links) *Transfer {
	t, s := &Transfer{m: m}, &m.Standby
	if !m.options.adoptsTimers() || m.options.IdleTimeout == 0 {
		return t
	}
	t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		usedElsewhere := s.incoming && !m.Conns.Owners.owns(e) || s.Idle() && s.relieved && s.inherited(e)
		if usedElsewhere && m.keys.prior(slot) != absence {
			m.out.used(slot, true)
		}
	}}
	return t
}

// runsTimers reports whether this host runs the timers of all elements, whoever owns them.
func (o *Owners) runsTimers() bool {
	return o.options.Pair && o.options.adoptsTimers() && !o.standby.now
}

// hasInherited reports whether an element is from before this host's takeover, and the traffic has really moved here: a program
// has written the map since, or the element has outlived the timer that the takeover started.
func (o *Owners) hasInherited(e crdt.Entry, wall, now int64) bool {
	since := max(o.standby.tookOver, o.preexisting.watched)
	active := time.Duration(now - since)
	return ageOf(e.Version, wall) >= active && (o.uses.written > since || active > o.options.Timer)
}

// trustsOwnTimer reports whether only this host's timer may delete cur, although the other host of a pair has made the
// tombstone e. Packets leave no trace but in that timer, and during a handover the timers of both hosts run.
func (o *Owners) trustsOwnTimer(cur, e crdt.Entry) bool {
	if !o.options.Pair || !o.options.adoptsTimers() || !o.options.impliesExpiry() || o.standby.incoming {
		return false
	}
	// An agent without state is on standby until it gets its role. The tombstone of an element that a program has written is
	// one logical step after a stamp.
	return !o.standby.Idle() || isPreexisting(cur.Version) && !isPreexisting(e.Version) && e.Version.Time.Logical > 1
}

// lastPacket returns the wall time of the last packet that a pre-existing element proves. In a pair, the agent stops no timer,
// so an element without packets would have timed out before the agent started.
func (o *Owners) lastPacket(found crdt.Entry) int64 {
	packet := o.values.latest(found.Value)
	if o.options.Pair && o.options.adoptsTimers() {
		return max(packet, madeAt(found.Version)-int64(o.options.Timer))
	}
	return packet
}
