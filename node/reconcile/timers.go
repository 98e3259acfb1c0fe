package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// With Options.Timers, the timer of an element runs only on the host that owns it. The caller stops it with
// each write of Ready.Write. A program starts it again with the next packet, so a timer that runs on another host
// shows a use, also where packets change nothing else.
//
// With Options.Pair, the role says where packets come, and none of this is needed.

// movesTimers reports whether timers follow the owner.
func (o *Options) movesTimers() bool { return o.Timers && !o.Pair }

// Owns reports whether this member has written or used an element last.
func (m *Map) Owns(key []byte) bool {
	e, known := m.Store.Get(key)
	return known && m.owns(e)
}

// owns is Owns for an entry. Any host can have written what the agent found at its start.
func (m *Map) owns(e crdt.Entry) bool {
	return e.Version.Member == m.member && e.Version.Time.Wall != 0
}

// losesTimer reports whether e takes an element away from this member. Its timer must stop then, so e is written even if
// the kernel map holds the same.
func (m *Map) losesTimer(cur, e crdt.Entry) bool {
	return m.options.movesTimers() && !e.Deleted && cur.Version.Member == m.member && e.Version.Member != m.member
}

// InUseUntilTimer returns the slot of an element that counts as in use until its timer ends it, because nothing else
// in this map has shown a use. The caller passes what it refers to to Keep, at each scan.
func (m *Map) InUseUntilTimer(key []byte) (crdt.Slot, bool) {
	if !m.options.Timers || m.Signs.last != 0 {
		return 0, false
	}
	slot, known := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	return slot, known && !e.Deleted && m.endsHere(slot, e)
}

// AsksTimer reports whether it matters if the timer of an element runs. If it does run, call TimerRuns. wall is the present.
func (m *Map) AsksTimer(key []byte, wall int64) bool {
	slot, known := m.Store.Find(key)
	if !known || !m.options.movesTimers() {
		return false
	}
	e, _ := m.Store.At(slot)
	u := m.Unsettled.find(key)
	switch {
	case e.Deleted:
		return u != nil && u.held != 0 && u.held != spared
	case u != nil || m.keys.waits(slot):
		return false
	case e.Version.Time.Wall == 0: // to ask takes the timer from the program, so other signs come first
		return ageOf(e.Version, wall) > lateRefreshes*m.options.Refresh
	}
	return e.Version.Member != m.member
}

// TimerRuns makes this member the owner of an element of which AsksTimer has just said true. As in Keep, the new version
// does not win over a write that is still on its way.
func (m *Map) TimerRuns(key []byte, wall, now int64) {
	slot, _ := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	m.keys.advance(usedHere, slot, now)
	if e.Deleted {
		m.Unsettled.spare(key, m.Unsettled.find(key), now)
		return
	}
	after := e.Version.Time
	if since := max(min(m.Store.Progress().Complete(m.member), wall), madeAt(e.Version)); since > after.Wall {
		after = crdt.Timestamp{Wall: since}
	}
	m.renew(slot, e, crdt.Version{Time: after.Next().Next(), Member: m.member}, now)
}
