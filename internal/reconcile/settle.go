package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Confirm takes the content that the caller has read for a key of Ready.Lookup. The Map retains the memory of that content.
//
// Usually the kernel holds the entry. Then every known write came before the entry, and the key is settled. A record that is
// still to come makes the key unsettled again.
//
// If the kernel still holds older content, the entry is saved with a note of that content (see Standing). Otherwise the agent's
// next run would take the content for a change that a program made while the agent was down.
//
// Confirm also checks that a key is still absent before the agent inserts it: see Backlog.Retry and Backlog.writeUnlessTaken.
// And it checks that a late entry replaces no write of a program, see late.go. Only that check uses
// others, the values of the further CPUs of a per-CPU map whose CPUs differ.
func (m *Map) Confirm(slot crdt.Slot, kernel Content, now int64, others ...Content) {
	e, known := m.Store.At(slot)
	if known && m.yieldsToWrite(slot, &e, append([]Content{kernel}, others...), now) || len(others) > 0 {
		return
	}
	u := m.Unsettled.find(e.Key)
	if known && u == nil && (m.Backlog.refusedAsFull(slot) || m.Conns.mayBeTaken(slot)) {
		if kernel.Present { // A program has inserted the key, and its record may be lost or lack the value.
			m.keys.unset(slot, flagWrite)
			m.Unsettled.add(e.Key, now)
		} else {
			m.Backlog.write(slot)
		}
	}
	if !known || u == nil || u.touched != 0 {
		return
	}
	if m.Values.Same(kernel, contentOf(e)) {
		u.lookup, u.cpus = new(kernel), nil
		m.settleKey(string(e.Key), u, now, nil) // Nothing is stamped, so no wall time is needed.
		return
	}
	f := m.Values.fingerprint(kernel)
	crossed := slices.Contains(u.crossed, f)
	u.older, u.crossed = nil, u.crossed[:0] // The lookup has ruled out all other contents.
	if f == m.keys.recent(slot).applied || f == m.keys.prior(slot) || slices.Contains(u.written, f) {
		// The content is certainly older than the entry: the agent wrote it, or the kernel map held it before the entry. The
		// content of a concurrent change need not be older, because a program may have written that content again.
		u.older, crossed = new(kernel), true
		m.out.Save = append(m.out.Save, slot)
	}
	if crossed {
		u.crossed = append(u.crossed, f)
	}
}

// Expects reports whether the kernel map is known to have held this content at the key before: a scan has read it while the key
// was unsettled, or it preceded an entry that still waits to be written.
func (m *Map) Expects(key []byte, kernel Content) bool {
	f := m.Values.fingerprint(kernel)
	if u := m.Unsettled.find(key); u != nil && u.scanned != nil && u.scanned.content == f {
		return true
	}
	slot, known := m.Store.Find(key)
	return known && m.keys.prior(slot) == f
}

// Precedes reports whether this content preceded the entry in a slot, which still waits to be
// written. If so, Expects is true, too, but Precedes need not search for the key.
func (m *Map) Precedes(slot crdt.Slot, kernel Content) bool {
	return m.keys.prior(slot) == m.Values.fingerprint(kernel)
}

// trustScan uses what a scan has read at an unsettled key in place of a lookup, once trustScanAfter lookups have failed. It
// does nothing if the key has changed since the given boot time, at which the scan began to read.
//
// A lookup can return bytes of another key's value, so it counts only if two reads agree. They never agree if a program writes
// the key in place all the time. A scan reads under the bucket's lock, so its single read is a value of this key.
func (m *Map) trustScan(key []byte, kernel Content, at int64) {
	u := m.Unsettled.find(key)
	if u.unread < trustScanAfter {
		return
	}
	if slot, known := m.Store.Find(key); known {
		if r := m.keys.recent(slot); max(r.since, r.captured) >= at {
			return
		}
	}
	u.unread = 0
	m.Unsettled.LookedUp(string(key), kernel.Clone(), at, m.assumeOtherCPUs(key, kernel)...)
}

// Settle notes that Record has received every change from before watermark, a boot time. It settles the keys whose lookup began
// before the watermark. wall converts boot time to wall time.
func (m *Map) Settle(watermark, now int64, wall func(boot int64) int64) {
	m.Standby.pass(watermark)
	prefetch := func(next []dueLookup) { m.Prefetch(len(next), func(i int) []byte { return []byte(next[i].key) }) }
	m.Unsettled.pass(watermark, prefetch, func(key string, u *unsettledKey) { m.settleKey(key, u, now, wall) })
}

// settleKey decides what a key needs, given its lookup in u.lookup, and carries that out. If a local change became the entry,
// settleKey returns its slot and true.
func (m *Map) settleKey(key string, u *unsettledKey, now int64, wall func(int64) int64) (crdt.Slot, bool) {
	if u.cpus != nil && u.touchedAgain && !m.options.AnyCPU { // A writer is still updating one CPU after another.
		u.touchedAgain = false
		m.Unsettled.schedule(key, u, now+lookupDelay)
		return 0, false
	}
	slot, known := m.Store.Find([]byte(key))
	if known { // The element may return to what the latest scan has read.
		m.Rechecks.touch(slot)
		delete(m.cpus.levellings, slot)
	}
	k := m.lookupFacts(u, slot, known)
	v := decide(k)
	if r := m.keys.recent(slot); known && r.applied != 0 && r.applied != m.Values.fingerprint(*u.lookup) {
		// The kernel no longer holds what the agent wrote. If the same value shows up again, a program wrote it.
		m.keys.clearApplied(slot, now)
	}
	m.Counters.Settled++
	if u.scan != scanNone && v != verdictInSync {
		m.Counters.ScanFound++
	}
	m.Unsettled.remove(key, u)
	if u.older != nil && known {
		m.keys.saved.restate(slot)
	}
	u.findings.settled(v)
	if u.touchedAgain {
		m.Unsettled.touch([]byte(key), u.touched, now).removedBy[byProgram] = u.removedBy[byProgram]
	}
	if v == verdictStamp {
		if known && u.touched == 0 && m.Numbers.republishWithRow(slot, *u.lookup, now) {
			m.writeOthers(slot, u)
			return 0, false
		}
		if stamped, won := m.stampUnrecorded([]byte(key), u, now, wall); won {
			u.findings.stamp()
			m.noteWriter(stamped, u)
			m.writeOthers(stamped, u)
			return stamped, true
		}
	}
	if !known {
		m.Rechecks.touchKey([]byte(key))
	}
	switch {
	case v == verdictInSync:
		if k.waits && k.holds == holdsEntry {
			m.keys.synced(slot) // A program has written the entry's value, so the agent need not.
		}
		if known && k.holds == holdsChange && u.lookup.Present {
			m.keys.synced(slot) // The local update stays, so the key is no longer evicted.
		}
		if known && !u.lookup.Present {
			m.Conns.confirmedAbsent(slot, now)
		}
	case v == verdictEvict:
		m.LRU.evict(slot)
	// The entry stays and waits to be written. That includes a local change that was just stamped and has lost to the entry.
	case known:
		undoes := v == verdictUndo && !k.waits && !u.lookup.Present
		if undoes {
			m.Conns.undoingDelete(slot, now)
		}
		if m.Standby.Outgoing() && v == verdictHoldBack && !u.lookup.Present {
			m.LRU.left(slot)
		}
		m.Counters.SettleWrites++
		if !k.waits || v == verdictHoldBack {
			m.keys.wait(slot, m.Values.fingerprint(*u.lookup))
		}
		m.keys.unset(slot, flagEvicted)
		m.willLevelAfter(slot, u.cpus)
		restores := !u.lookup.Present && !m.keys.is(slot, flagFresh|flagFailed|flagWrite)
		if !restores || !m.Conns.defersRestore(slot, undoes, now) {
			if m.Backlog.write(slot); undoes {
				m.Counters.Undeleted++
			}
		}
		u.findings.due(slot)
	}
	if known && u.rewrite { // The kernel may have evicted the copy just before the lookup.
		m.LRU.reinsertCopy(slot, now)
	}
	if known {
		m.Backlog.postpone(slot)
	}
	return 0, false
}

// lookupFacts returns what a lookup shows about a key, once Record has received every change from before the lookup. If the CPUs
// of a per-CPU map differ, lookupFacts sets u.lookup to the value that Map.newest selects.
func (m *Map) lookupFacts(u *unsettledKey, slot crdt.Slot, known bool) facts {
	var e crdt.Entry
	entry, older := Content{}, u.crossed
	if known {
		e, _ = m.Store.At(slot)
		entry, older = contentOf(e), append(older, m.keys.recent(slot).applied, m.keys.prior(slot))
		older = append(older, u.written...)
	}
	if u.cpus != nil {
		kernel, isOlder := m.newest(u, slot, known, entry, older)
		if isOlder {
			older = append(older, m.Values.fingerprint(kernel))
		}
		u.lookup = &kernel
	}
	kernel := *u.lookup
	k := facts{holds: holdsChange, policy: m.policy(kernel, slot, known), waits: known && m.keys.waits(slot)}
	if !known && k.policy == FateUndo {
		k.policy = FateStay // Without an entry, there is nothing to restore.
	}
	if known && k.policy == FateStay && kernel.Present && !m.Values.Same(kernel, entry) {
		k.waits = m.keys.pending(slot) // An evicted entry is older than the element that a program has inserted since.
	}
	lost := m.Capacity.evicts() && entry.Present && !kernel.Present
	switch {
	case kernel.Present && m.Conns.isChange(slot, known, u, entry.Present):
	case m.options.Copies && known && m.keys.is(slot, flagFailed) && u.touched == 0: // A refused write may have left copies of several ages.
		k.holds = holdsOlder
	case m.Values.Same(kernel, entry):
		k.holds = holdsEntry
		rewrites := m.LRU.wantsRewrite(u, e.Version.Member, kernel, entry)
		if kernel.Present && !m.options.SendOnly && (rewrites || k.waits && !m.Values.holds(kernel, entry)) {
			k.holds = holdsMoved
		}
	case lost && m.keys.is(slot, flagEvicted), known && !kernel.Present && m.Conns.isLapsed(slot):
		k.holds = holdsKnown
	case known && slices.Contains(older, m.Values.fingerprint(kernel)), k.waits && u.touched == 0 && m.Numbers.gainedRow(slot, kernel, e):
		k.holds = holdsOlder
	case lost && m.Capacity.mayHaveEvicted(u, k.waits && !m.options.SendOnly):
		// If the writes of the takeover have evicted the element, its absence is not a removal on standby.
		if k.cause = byKernel; !m.Standby.now && m.LRU.pushedOut(slot) {
			return k
		}
	}
	if entry.Present {
		k = m.Standby.explain(k, u, e, m.keys.prior(slot) == absence, m.Conns.hasIdleTimeout())
	}
	return k
}

// Forget releases the history of keys that have been quiet since the given boot time. It retains what a late record or an
// unsettled key may still need.
func (m *Map) Forget(before, now int64) {
	for key := range m.Unsettled.keys {
		if slot, known := m.Store.Find([]byte(key)); known {
			m.keys.remember(slot, now)
		}
	}
	m.keys.forget(min(before, m.Unsettled.watermark))
}

// Busy reports whether the tombstone in a slot must stay in the store, because the kernel map may still have the key or be
// about to get it. If not, the Map forgets the key, and the store may reuse the slot.
func (m *Map) Busy(slot crdt.Slot) bool {
	if prior := m.keys.prior(slot); prior != 0 {
		if !m.options.SendOnly && !m.unbound || prior != absence {
			return true
		}
		m.keys.synced(slot) // the kernel has nothing to delete
	}
	if m.restored.replaced() && !m.unbound {
		return true // The kernel map was replaced, and only the first scan will show whether the new map has the key.
	}
	if m.Conns.needsTombstone(slot) || m.fillsInitial() {
		return true
	}
	if m.restored.mayBeUnwritten(slot) {
		return true // The first scan will show whether the kernel has the key.
	}
	if r := m.keys.recent(slot); !m.unbound && r.active() > m.Unsettled.watermark {
		return true // the record of an earlier write may still arrive
	}
	m.freeing(slot)
	m.keys.clear(slot)
	return false
}

// stampUnrecorded gives a version to a local change whose value a lookup has read, and merges it. It returns the slot of the
// entry, and whether the change won.
func (m *Map) stampUnrecorded(key []byte, u *unsettledKey, now int64, wall func(int64) int64) (crdt.Slot, bool) {
	slot, known := m.Store.Find(key)
	var after crdt.Timestamp
	var since int64
	before := absence // what the key's other copies still hold
	inPlace := false  // a program has changed an existing element through a pointer
	adopted := false
	if known {
		m.Numbers.keepNames(slot, *u.lookup)
		m.Conns.programWrote(slot, *u.lookup, u.lookupAt)
		since = m.keys.recent(slot).since
		cur, _ := m.Store.At(slot)
		before = m.Values.fingerprint(contentOf(cur))
		inPlace = (!cur.Deleted || u.delaysDelete()) && u.lookup.Present && u.touched == 0 && m.keys.prior(slot) != absence
		if !cur.Deleted && !u.lookup.Present {
			m.Conns.insertedOrDeleted(slot, now)
		}
		adopted = cur.Deleted || cur.Version.Member != m.member
		// If the kernel map had the entry, the program's change is newer than the entry.
		if m.keys.hadEntry(slot) || cur.Version.Member == m.member || u.delaysDelete() {
			after = cur.Version.Time
		}
	}
	captured := u.lookupAt
	if u.scanned != nil && u.scanned.content == m.Values.fingerprint(*u.lookup) {
		captured = u.scanned.at // The scan had read the same content already.
	}
	if u.touched > since {
		captured = u.touched
	}
	made, after := m.Conns.timeOfChange(u.lookup, wall(captured), after, inPlace && !adopted, captured, now, wall)
	v := m.backdate(key, u, m.Stamps.ofChange(*u.lookup, made, after))
	if !u.lookup.Present {
		v = m.Conns.deleting(key, v)
	} else if known {
		m.Conns.overwriting(slot)
	}
	entries, _ := m.Store.Len()
	slot, won, err := m.mergeLocal(crdt.Entry{Key: key, Value: u.lookup.Value, Deleted: !u.lookup.Present, Version: v}, now)
	if err != nil || !won {
		return 0, false
	}
	m.Counters.Local++
	m.changed(slot, "")
	m.Loader.wrote(slot)
	m.Conns.stamped(slot, *u.lookup, captured)
	m.LRU.wrote(slot, *u.lookup)
	m.out.Unrecorded = append(m.out.Unrecorded, slot)
	if u.touched == 0 {
		m.Counters.SettleStamps++
	}
	switch {
	case inPlace:
		m.out.used(slot, adopted)
	case u.touched != 0:
		m.noteRecentRecord(slot, *u.lookup, entries)
	case u.lookup.Present:
		m.noteRecent(slot, Inserted)
		m.Conns.insertedOrDeleted(slot, now)
	}
	m.has(slot, before, u.past...)
	m.keys.setSince(slot, captured, now)
	r := m.keys.capture(slot, now)
	r.captured, r.deleted = captured, !u.lookup.Present
	return slot, true
}
