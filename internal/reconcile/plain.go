package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// This file has the shortcuts for the common case: a plain map, and keys that are in no doubt. A key is
// in doubt if it waits for a lookup or a write, or if the order of a change to its other events is
// unknown. For any other key, each fact that Record, Receive and Written would work out is known
// beforehand. So a batch of such keys only updates the store, and the history that orders later events.
//
// The shortcuts decide nothing. They stop at the first key for which decide could give another verdict,
// and leave it to the general methods. TestShortcutsAgree holds that both ways end in the same state.

// IsPlain reports whether the map is a plain hash map in ordinary operation: it has no
// option, its bytes need no translation, its first scan is over, and it is not on standby or being
// taken over.
func (m *Map) IsPlain() bool {
	// Scans ask this for each key. With variables for the lines, the compiler would not inline it.
	return !m.hasOptions &&
		// It is a hash map.
		!m.array && !m.Capacity.lru && m.totals == nil &&
		// Its elements travel as they are.
		m.Values.normal == nil && m.Numbers.Names == nil && m.Capacity.Private == nil &&
		// It is in ordinary operation.
		m.restored == nil && !m.unbound && !m.NoValues &&
		// This host is active.
		!m.Standby.now && len(m.Standby.changes) == 0 && m.Standby.TrustsRemovals()
}

// isPlain reports whether the options ask for nothing special. Static only describes the values.
func (o Options) isPlain() bool { return o == Options{Static: o.Static} }

// inDoubt reports whether a key waits for a lookup or for a write.
func (m *Map) inDoubt(key []byte, at crdt.Spot) bool {
	if m.Unsettled.find(key) != nil {
		return true
	}
	return at.Known && m.keys.waiting > 0 && m.keys.waits(at.Slot)
}

// RecordPlain handles a prefix of changes as Record would, and returns its length. It stops at a
// change that is in doubt, or of another kernel map than the first. Call Prefetch with the keys of
// the changes just before, and pass at most PrefetchKeys changes. The map must be plain. wall
// converts boot time to wall time.
func (m *Map) RecordPlain(changes []mapwatch.Change, wall func(boot int64) int64, now int64) int {
	for i := range changes {
		c := &changes[i]
		if c.Map != changes[0].Map || !m.recordPlain(c, m.Store.Seek(i, c.Key), wall(c.Captured), now) {
			return i
		}
	}
	return len(changes)
}

// recordPlain is Record for a change that is later than all known events of its key. For any other
// change, it does nothing and returns false.
func (m *Map) recordPlain(c *mapwatch.Change, at crdt.Spot, wall, now int64) bool {
	byProgram := c.Kind == mapwatch.Updated || c.Kind == mapwatch.Deleted
	if !byProgram || m.inDoubt(c.Key, at) {
		return false
	}
	var after crdt.Timestamp
	if at.Known {
		r := m.keys.recent(at.Slot)
		late := c.Captured < r.active()
		crossesAgent := r.applied != 0 && r.applyEnd >= min(c.Captured, m.Unsettled.watermark)
		if late || crossesAgent || m.mayCross(&r, c) {
			return false
		}
		after = m.timeToExceed(at.Slot, r.since, c.Captured)
	}
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	rewrites := at.Known && m.rewrites(at.Slot, got)
	if rewrites && m.repeats(at.Slot, got, wall) {
		m.Loader.wrote(at.Slot)
		*m.keys.capture(at.Slot, now) = lastCapture{captured: c.Captured, context: c.Context}
		return true
	}
	if !got.Present {
		m.Backlog.gainCapacity(1)
	}
	entries, _ := m.Store.Len()
	e := crdt.Entry{Key: c.Key, Value: c.Value, Deleted: !got.Present, Version: m.Stamps.version(wall, after)}
	if at.Known {
		m.Fights.note(at.Slot, &e, now)
	}
	slot, won, _ := m.Store.MergeAt(at, &e)
	if !won { // The change is older than the tombstones that the members have collected, so the store has ignored it.
		m.mergeRecord(c, e.Version, false, absence, nil, now)
		return true
	}
	m.Counters.Local++
	m.noteRecentRecord(slot, got, entries)
	m.changed(slot, "")
	m.Loader.wrote(slot)
	if rewrites {
		m.rewritten.add(slot)
	}
	m.Conns.stamped(slot, got, c.Captured)
	m.keys.recorded(slot, lastCapture{c.Captured, c.Context, !got.Present}, now)
	return true
}

// ReceivePlain lets the clock observe a prefix of entries, handles it as Receive would, and returns
// its length. It stops at an entry that is in doubt. Call Prefetch with the keys of the entries
// just before, and pass at most PrefetchKeys entries. The map must be plain. wall is the present
// wall time, and the other arguments are those of Receive.
//
// The caller may call ReceivePlain while another goroutine still writes Ready.Write to the kernel
// map. ReceivePlain stops at any key whose write is pending, so it never changes the memory that
// this goroutine reads.
func (m *Map) ReceivePlain(entries []crdt.Entry, from string, joining bool, wall int64) int {
	for i := range entries {
		if e := &entries[i]; !m.receivePlain(e, m.Store.Seek(i, e.Key), from, joining, wall) {
			return i
		}
	}
	return len(entries)
}

// receivePlain merges an entry of another member if comparing its version with that of the stored
// entry is enough to decide. If the entry needs any further check, receivePlain changes no key and
// returns false, and the caller must pass the entry to Receive.
func (m *Map) receivePlain(e *crdt.Entry, at crdt.Spot, from string, joining bool, wall int64) bool {
	// Receive must handle a pre-existing element that may conflict with the key's entry, and an
	// entry that may have been deleted.
	if at.Known && e.Version.Time.IsPreexisting() {
		return false
	}
	mayBeDeleted := m.Store.MayRefuse(e.Version) || (joining && m.mayHaveMissedDelete(e, from))
	if mayBeDeleted {
		return false
	}
	if e.Version.Member == m.member || m.inDoubt(e.Key, at) || m.Stamps.clock.Observe(e.Version.Time, wall) != nil {
		return false
	}
	same := e.Deleted
	isNew := !e.Deleted
	prior := absence
	if at.Known {
		cur, _ := m.Store.At(at.Slot)
		order := e.Version.Time.Compare(cur.Version.Time)
		// A tombstone with the time of the entry may be an expiry, which Receive must check.
		expires := order == 0 && e.Deleted && !cur.Deleted
		if expires || m.Conns.mayContest(at.Slot, &cur) {
			return false
		}
		held := contentOf(cur)
		same = held.Equal(contentOf(*e))
		isNew = isNew && cur.Deleted
		if order >= 0 && !same {
			prior = held.fingerprint(m.Values.seed)
		}
	}
	slot, won, err := m.Store.MergeAt(at, e)
	if !won {
		return err == nil
	}
	m.Conns.receivedPlain(e, at.Known)
	m.Counters.Remote++
	m.changed(slot, from)
	if isNew {
		m.noteRecent(slot, Received)
	}
	if !same {
		m.Backlog.writeFresh(slot, prior)
		m.lookUpIfLate(slot, &e.Version)
	}
	return true
}

// writtenPlain is Written for one successful write of another member's entry, whose key is in no
// doubt otherwise. For any other write, it does nothing and returns false. The map must be plain.
func (m *Map) writtenPlain(slot crdt.Slot, op *mapwatch.Op, start, end, wall int64) bool {
	cell := m.keys.cell(slot)
	freshWrite := op.Err == nil && cell&allFlags == flagFresh
	if !freshWrite || m.Unsettled.find(op.Key) != nil || m.keys.alsoPreexisting(slot) {
		return false
	}
	m.Counters.Applied++
	if op.Delete && fingerprint(cell&^allFlags) != absence {
		m.Backlog.gainCapacity(1)
	}
	if v := m.Store.VersionAt(slot); v.Member != m.member && !v.Time.IsInUse() {
		m.Lags.arrived(v.Time.Wall, wall)
	}
	m.keys.applied(slot, lastApply{Content{!op.Delete, op.Value}.fingerprint(m.Values.seed), start, end})
	return true
}
