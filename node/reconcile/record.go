package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Record takes one change that the kernel has reported. wall is c.Captured as wall time. If the change
// became the key's entry, Record returns its slot and true. It does not retain the memory of c.
func (m *Map) Record(c mapwatch.Change, wall, now int64) (crdt.Slot, bool) {
	if c.Kind == mapwatch.Deleted && !m.array {
		m.Backlog.gainCapacity(1)
	}
	removal := c.Kind == mapwatch.Deleted || c.Kind == mapwatch.Evicted
	outlives := removal && m.Standby.at(c.Captured) && m.Standby.outlives(c.Key)
	if !outlives && m.recordKey(&c, now) {
		return 0, false
	}
	slot, known := m.Store.Find(c.Key)
	if known {
		m.LRU.recorded(&c)
	}
	k, crossed := m.recordFacts(&c, slot, known, outlives, wall)
	switch decide(k) {
	case verdictStamp:
		if known && m.replays(&c, slot) {
			return m.replay(&c, slot, k.holds == holdsDue, crossed, wall, now)
		}
		return m.stampRecord(&c, slot, known, k.holds == holdsDue, crossed, wall, now)
	case verdictLookup, verdictUndo:
		m.unsettleRecord(&c, k, now)
	case verdictEvict:
		m.LRU.evict(slot)
		m.Unsettled.again(c.Key, now)
	case verdictHoldBack:
		m.keys.wait(slot, absence)
		m.Backlog.writeUnlessTaken(slot) // The standby may have taken over since the removal. If not, the write is held back.
		m.Unsettled.again(c.Key, now)
	case verdictInSync:
		if k.holds == holdsEntry { // A program has written the same value again.
			if r := m.keys.capture(slot, now); c.Captured >= r.captured {
				r.captured = c.Captured
				r.context = c.Context
				r.deleted = false
			}
			m.Unsettled.again(c.Key, now)
		}
	}
	return 0, false
}

// recordKey handles a record that does not say what the key holds now, by scheduling a lookup. It
// returns false for any other record.
func (m *Map) recordKey(c *mapwatch.Change, now int64) bool {
	switch {
	case c.Kind == mapwatch.Touched:
		u := m.Unsettled.touch(c.Key, c.Captured, now)
		if u.touched == c.Captured {
			u.cpu = c.CPU
		}
	case m.options.PerCPU && !m.options.AnyCPU && m.recordSome(c, now):
	case c.Kind == mapwatch.Deleted && (m.NoValues || m.Capacity.Private != nil):
		m.Unsettled.touch(c.Key, c.Captured, now).removedBy[byProgram] = true
	default:
		return false
	}
	return true
}

// recordFacts returns what a record shows about its key. The argument outlives says that the record
// is a removal on standby, which leaves the entry alive. If two programs changed the key
// concurrently, the second result lists the contents that the kernel map may hold now.
func (m *Map) recordFacts(c *mapwatch.Change, slot crdt.Slot, known, outlives bool, wall int64) (k facts, crossed []fingerprint) {
	if outlives {
		return facts{holds: m.afterRemoval(c, slot, known, true), cause: onStandby}, nil
	}
	if c.Kind == mapwatch.Evicted {
		m.Counters.Evicted++
		if m.Capacity.evicts() {
			return facts{holds: m.afterRemoval(c, slot, known, false), cause: byKernel}, nil
		}
	}
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	k = facts{holds: holdsChange, policy: m.policy(got, slot, known)}
	if !known || k.policy != FateSpread {
		return k, nil
	}
	r := m.keys.recent(slot)
	// A record without a context may stem from the agent's own write.
	duringAgentsWrite := r.applied != 0 && r.applyStart <= c.Captured && c.Captured <= r.applyEnd
	isEcho := c.Context == mapwatch.ContextUnknown && duringAgentsWrite && m.Values.fingerprint(got) == r.applied
	if isEcho {
		m.Counters.Echoes++
		return facts{holds: holdsUnknown}, nil
	}
	if m.Values.normal != nil && got.Present && !m.keys.waits(slot) {
		if cur, _ := m.Store.At(slot); m.Values.Same(got, contentOf(cur)) {
			k.holds = holdsEntry
			if m.Conns.needsRefresh(slot, &cur, c.Captured, wall) {
				k.holds = holdsDue
			}
		}
	}
	if m.repeats(slot, got, wall) {
		k.holds = holdsEntry
		m.LRU.wrote(slot, got)
	}
	// If the key is settled and the value is unchanged, both programs wrote the same, and their
	// order does not matter.
	settled := k.holds != holdsChange && m.Unsettled.find(c.Key) == nil
	if m.mayCross(&r, c) && !settled && !m.options.Copies {
		if k.holds == holdsEntry {
			k.holds = holdsDue
		}
		cur, _ := m.Store.At(slot)
		crossed = []fingerprint{m.Values.fingerprint(contentOf(cur)), m.Values.fingerprint(got)}
		// If the entry is not in the kernel map yet, prior is the content that the other program wrote.
		if prior := m.keys.prior(slot); prior != 0 && !m.keys.is(slot, flagEvicted) {
			crossed = append(crossed, prior)
		}
	}
	return k, crossed
}

// mayCross reports whether the change c may have been made before the key's latest recorded change,
// although its record came later.
func (m *Map) mayCross(r *recent, c *mapwatch.Change) bool {
	return r.captured >= m.Unsettled.watermark && r.captured != 0 && !r.context.Ordered(c.Context)
}

// afterRemoval returns what the kernel map holds after the record of an eviction, or of any removal
// on standby.
func (m *Map) afterRemoval(c *mapwatch.Change, slot crdt.Slot, known, standby bool) holding {
	if !known {
		return holdsKnown // The element's insertion was not replicated.
	}
	if m.Standby.Outgoing() && c.Kind == mapwatch.Evicted {
		m.LRU.left(slot)
	}
	e, _ := m.Store.At(slot)
	r := m.keys.recent(slot)
	crossesAgent := r.applyEnd != 0 && r.applyEnd >= m.Unsettled.watermark
	late := c.Captured < r.since
	orderUnknown := m.mayCross(&r, c) || crossesAgent || late
	mayConcernOlder := e.Deleted || (m.keys.waits(slot) && !standby)
	if mayConcernOlder || orderUnknown || m.options.Copies {
		return holdsUnknown
	}
	return holdsChange
}

// unsettleRecord schedules a lookup for a record's key, because the record's order to another event
// is unknown, or because the change must be undone.
func (m *Map) unsettleRecord(c *mapwatch.Change, k facts, now int64) {
	u := m.Unsettled.add(c.Key, now)
	switch {
	case k.cause != byProgram:
		u.removedBy[byKernel] = k.cause == byKernel
		u.removedBy[onStandby] = k.cause == onStandby
		if u.lookup != nil { // The latest lookup may have preceded the removal.
			m.Unsettled.schedule(string(c.Key), u, now+lookupDelay)
		}
	case k.policy == FateUndo:
		deleted := c.Kind != mapwatch.Updated
		if deleted { // An earlier lookup may have preceded the delete.
			m.Unsettled.again(c.Key, now)
		}
		u.removedBy[byProgram] = deleted
	}
}

// stampRecord gives a recorded change a version, and merges it. The argument same says that the
// change leaves all relevant bytes as they are. crossed lists the contents that programs wrote
// concurrently, if any.
func (m *Map) stampRecord(c *mapwatch.Change, slot crdt.Slot, known, same bool, crossed []fingerprint, wall, now int64) (crdt.Slot, bool) {
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	var after crdt.Timestamp
	before := absence
	if known {
		m.Numbers.keepNames(slot, got)
		m.Conns.programWrote(slot, got, c.Captured)
		before = m.before(slot)
		after = m.timeToExceed(slot, m.keys.recent(slot).since, c.Captured)
	}
	v := m.Stamps.ofChange(got, wall, after)
	if known && m.Conns.deleteCameLater(slot, c.Captured) {
		// A program has deleted the key since this change. The tombstone may carry an older time,
		// so the change gets the zero time to make sure that it loses.
		v.Time = crdt.Timestamp{}
	}
	rewrites := known && m.rewrites(slot, got)
	slot, won := m.mergeRecord(c, v, same, before, crossed, now)
	if won && rewrites {
		m.rewritten.add(slot)
	}
	return slot, won
}

// timeToExceed returns the time that the version of a program's change must exceed. The program has
// made the change at the boot time captured, and the kernel map has got the key's entry at the boot
// time since.
//
// A write made after the kernel got the store's entry is newer than that entry, even if the entry
// has a later timestamp. Any other write is concurrent and keeps its own time.
func (m *Map) timeToExceed(slot crdt.Slot, since, captured int64) (after crdt.Timestamp) {
	cur := m.Store.VersionAt(slot)
	kernelHadEntry := cur.Member == m.member || m.options.SendOnly || m.keys.hadEntry(slot)
	if kernelHadEntry && captured >= since {
		after = cur.Time
	}
	return after
}

// before returns the fingerprint of what the other copies or CPUs of a known key hold when a
// program changes one of them.
func (m *Map) before(slot crdt.Slot) fingerprint {
	if !m.options.Copies && !m.options.PerCPU {
		return absence
	}
	e, _ := m.Store.At(slot)
	return m.Values.fingerprint(contentOf(e))
}

// mergeRecord merges a recorded change with the version v. The other arguments are those of
// stampRecord.
func (m *Map) mergeRecord(c *mapwatch.Change, v crdt.Version, same bool, before fingerprint, crossed []fingerprint, now int64) (crdt.Slot, bool) {
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	if !got.Present {
		v = m.Conns.deleting(c.Key, v)
	}
	entries, _ := m.Store.Len()
	slot, won, err := m.mergeLocal(crdt.Entry{Key: c.Key, Value: c.Value, Deleted: !got.Present, Version: v}, now)
	if err != nil { // The only error is a wrong size, which the capture rules out.
		m.Unsettled.add(c.Key, now)
		return 0, false
	}

	r := m.keys.capture(slot, now)
	ours := m.keys.recent(slot).lastApply
	if ours.applied != 0 && ours.applyEnd < m.Unsettled.watermark { // The program's write has overwritten the agent's.
		ours.applied = 0
		m.keys.clearApplied(slot, now)
	}
	concurrent := ours.applied != 0 || crossed != nil // The agent or another program has written the key, too.
	unsettled := !won || concurrent || m.options.PerCPU
	mayCrossDelete := r.deleted && r.captured >= m.Unsettled.watermark
	deleted := !got.Present || mayCrossDelete
	if won {
		if same {
			m.Counters.Refreshed++
		} else {
			m.Counters.Local++
			m.noteRecentRecord(slot, got, entries)
		}
		m.changed(slot, "")
		m.Conns.stamped(slot, got, c.Captured)
		m.LRU.wrote(slot, got)
		m.keys.setSince(slot, c.Captured, now)
	}
	if c.Captured >= r.captured {
		r.captured = c.Captured
		r.context = c.Context
		r.deleted = !got.Present
	}
	switch {
	case m.options.Copies:
		if !won {
			before = m.Values.fingerprint(got)
		}
		m.Backlog.writeCopies(slot, before)
		unsettled = false
	case won:
		m.keys.synced(slot)
	case m.keys.waits(slot):
		m.keys.unset(slot, flagEvicted)
		m.keys.wait(slot, m.Values.fingerprint(got))
	}
	m.Unsettled.again(c.Key, now)
	if unsettled {
		u := m.Unsettled.add(c.Key, now)
		u.removedBy[byProgram] = deleted
		u.crossed = append(u.crossed, crossed...)
		if m.options.PerCPU { // Other CPUs may still have the earlier value.
			u.past = append(u.past, before)
		}
		m.out.Lookup = append(m.out.Lookup, slot)
	}
	return slot, won
}
