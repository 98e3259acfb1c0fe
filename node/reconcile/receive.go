package reconcile

import (
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Receive merges an entry that the member from sent. It reports whether the entry won, and
// its slot. It keeps no memory of e. joining means that from has not completed an exchange
// of this map since it started.
//
// The error is crdt.ErrDeleted if the key was deleted after that version. A joining member
// may also find a key in its kernel map that no member knows. If the others had given that
// member up, the key may have been deleted and forgotten, so Receive returns ErrDeleted,
// too. Another error means that e does not fit the map.
func (m *Map) Receive(e crdt.Entry, from string, joining bool, now int64) (slot crdt.Slot, won bool, err error) {
	if m.totals != nil {
		return m.totals.receive(e, from)
	}
	if m.Room.lru && Dropped(e) {
		return m.mergeDrop(e, from, now)
	}
	slot, known := m.Store.Find(e.Key)
	if !known && m.readmits(e) {
		return m.readmit(e, from)
	}
	if !known && joining && e.Version.Time.Wall == 0 && e.Version.Member == from && m.Store.Progress().MissedDeletes(from) {
		return 0, false, crdt.ErrDeleted
	}
	waiting, same, prior := false, e.Deleted, absence
	stops, isNew := false, !e.Deleted
	how, held := endDeleted, fingerprint(0)
	if known {
		cur, _ := m.Store.At(slot)
		m.Leftovers.compare(cur, e)
		if m.Found.contests(slot, cur, e, from, joining, now) || m.refuses(slot, cur, e, from, now) {
			return slot, false, nil
		}
		if m.Found.startedWith(slot, cur) || (m.Owners.owns(cur) || m.Standby.incoming) && !cur.Deleted && !e.Deleted {
			m.Remnants.replacing(cur, e, &m.Values)
		}
		if m.answersForDrop(cur, e) {
			return m.mergeDrop(dropOf(e), from, now)
		}
		m.Removed.replacing(slot, cur, e)
		waiting, same = m.keys.waits(slot), m.Values.holds(contentOf(cur), contentOf(e))
		stops, isNew = m.losesTimer(cur, e, now), isNew && cur.Deleted
		if e.Deleted && (m.options.ages() || m.Owners.isAbsent(e.Version.Member)) {
			if how, held = m.endOf(slot, cur, e, now); how == endElsewhere {
				m.Endings.replacing(slot, cur, e, now)
			}
		}
		if !waiting && e.Compare(cur) > 0 { // else prior is not used
			prior = m.Values.fingerprint(contentOf(cur))
		}
	}
	k := facts{holds: holdsOlder}
	var older *Content // if the write must wait: what the kernel may hold until then
	u := m.Unsettled.find(e.Key)
	if u != nil && (u.scanned != nil || u.touched != 0) {
		k.holds = holdsUnknown
	}
	if k.holds == holdsUnknown || held != 0 && m.options.endsByOthers() {
		older = &Content{}
		if known {
			cur, _ := m.Store.At(slot)
			*older = contentOf(cur).Clone()
		}
	}
	if same && !waiting && m.options.sendsAll() && !stops { // else the kernel may hold a change that was not replicated
		k.holds = holdsEntry
	}
	slot, won, err = m.mergeChange(e, now)
	if errors.Is(err, crdt.ErrDeleted) && m.Cache.peers.Earlier && m.readmits(e) { // an obsolete drop has won, see readmit
		err = nil
	}
	if err != nil || !won {
		return slot, false, err
	}
	if !known {
		m.Found.adding(e)
	}
	if !isFound(e.Version) && e.Version.Member != m.member {
		if m.Standby.hadActive, m.Found.othersWrite = true, true; !same {
			m.keys.reset(copiedAt, slot) // as after a write on this host
		}
	}
	if !e.Deleted && e.Version.Member == m.member {
		if !known {
			m.Leftovers.noteMissing(slot, e, now)
		}
		m.Remnants.received(slot, !known && m.Found.imported && madeAt(e.Version) > m.booted-int64(time.Second), m.Standby.IsRelease(e, from), now) // a found time is rounded down
	}
	if how == endExpired || from == "" && m.options.impliesExpiry() {
		m.Counters.Expired++
	} else {
		m.Counters.Remote++
	}
	if m.changed(slot, from); isNew {
		m.Young.born(slot, Received)
	}
	if stops && same && !m.Found.isCopy(slot) { // another value is another connection
		m.takeBack(slot, e, now)
	}
	verdict := judge(k)
	if verdict == verdictInSync {
		return slot, true, nil
	}
	if !waiting {
		m.keys.wait(slot, prior)
	}
	lapsed := m.keys.is(slot, flagLapsed)
	m.keys.unset(slot, flagEvicted)
	if how == endExpired || how == endByProxy { // its stamp says nothing about a lag
		m.keys.unset(slot, flagFresh)
	} else {
		m.keys.set(slot, flagFresh)
	}
	if held != 0 {
		if u = m.deleteUnused(slot, e.Key, held, how, now); m.options.endsByOthers() && u.older == nil && !waiting {
			u.older = older // else the next run takes the element for a new one, and nothing ends that
		}
		return slot, true, nil
	}
	if m.options.SendOnly { // no write will set it
		m.keys.setSince(slot, now, now)
	}
	if verdict == verdictLookup {
		// The scan may have found a write that has no record, or the record has no value, and it is
		// newer than this entry. If not, settling the key queues the entry.
		if u.older == nil && !waiting {
			u.older = older
		}
		m.Unsettled.backdateAfterStall(now)
		m.Backlog.postpone(slot)
		return slot, true, nil
	}
	if lapsed && (same || m.Deadlines.of(e) != 0) && m.Deadlines.defers(slot, false, now) { // The connection may still be expired.
		return slot, true, nil
	}
	m.Backlog.writeUnlessTaken(slot)
	m.Unsettled.again(e.Key, now)
	return slot, true, nil
}
