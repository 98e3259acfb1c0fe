package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Records can arrive late, and in another order than their writes. Two things give an order:
//
//   - The watermark is the boot time before which every record has arrived. So a record that arrives
//     now is newer than each event before the watermark. Its order to a later event is unknown.
//   - A context is one thread, or the softirqs of one CPU. The records of one known context arrive
//     in the order of their writes (mapwatch.Context.Ordered).
//
// Two changes cross if neither rule orders them. A lookup then shows which one the kernel map holds.

// Record takes one change that the kernel has reported. c.Captured and now are boot times, and wall
// is c.Captured as wall time. If the change became the key's entry, Record returns its slot and
// true. It does not retain the memory of c. With Options.Copies, c.Map is the index of the copy.
func (m *Map) Record(c mapwatch.Change, wall, now int64) (crdt.Slot, bool) {
	if m.restored.overrules(&c) {
		return 0, false
	}
	// A delete frees capacity for an entry that the kernel has refused. An eviction frees none,
	// because the kernel evicts only for inserts.
	if c.Kind == mapwatch.Deleted && !m.array {
		m.Backlog.gainCapacity(1)
	}
	m.Loader.recorded(&c)
	removal := c.Kind == mapwatch.Deleted || c.Kind == mapwatch.Evicted
	// A standby does not replicate the removal of another host's element, so the entry outlives
	// the element. Standby.outlives has the whole rule.
	outlives := removal && m.Standby.at(c.Captured) && m.Standby.outlives(c.Key)
	if !outlives && m.recordKey(&c, now) {
		return 0, false
	}
	slot, known := m.Store.Find(c.Key)
	if known {
		m.LRU.recorded(&c, slot, wall)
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
	if c.Kind == mapwatch.Touched {
		u := m.Unsettled.touch(c.Key, c.Captured, now)
		isLatest := u.touched == c.Captured
		if isLatest { // If the CPUs differ, the lookup needs to know which one wrote last.
			u.cpu = c.CPU
		}
		return true
	}
	if m.options.PerCPU && !m.options.AnyCPU {
		scheduled := m.recordSome(c, now)
		if scheduled {
			return true
		}
	}
	// With NoValues, updates reach the store only through lookups, and a delete must not overtake
	// them. With Private, the deleted element may be one that is not replicated.
	if c.Kind == mapwatch.Deleted && (m.NoValues || m.Capacity.Private != nil) {
		m.Unsettled.touch(c.Key, c.Captured, now).removedBy[byProgram] = true
		return true
	}
	return false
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
		// With Options.EvictDeletes, the eviction counts as a program's delete.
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
	// Without Values.normal, even a write of the same value is a change. With it, a write is a change
	// only if the relevant bytes differ.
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
	// If the key is settled and the value is unchanged, this write and the one that it may cross
	// have the same value, and their order does not matter.
	orderIsIgnorable := k.holds != holdsChange && m.Unsettled.find(c.Key) == nil
	if m.mayCross(&r, c) && !orderIsIgnorable && !m.options.Copies {
		// With holdsEntry, the record would be dropped. It must be stamped, so that mergeRecord
		// notes the crossed contents for the lookup.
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
	// If the entry is a tombstone or still waits, the removed element was not the entry's. On
	// standby, that makes no difference for a waiting entry: it is held back in either case.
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
	// The comparison must precede the merge, which replaces the entry. Map.repeats then ignores
	// further writes of this value for a while.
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

// mergeRecord merges a recorded change with the version v. The argument before is the result of
// Map.before, or absence for a new key. The other arguments are those of stampRecord.
func (m *Map) mergeRecord(c *mapwatch.Change, v crdt.Version, same bool, before fingerprint, crossed []fingerprint, now int64) (crdt.Slot, bool) {
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	if !got.Present { // If the owner is absent, this becomes a delete by proxy, with another version.
		v = m.Conns.deleting(c.Key, v)
	}
	entriesBefore, _ := m.Store.Len() // A higher number after the merge shows an insert.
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
	// An update may have preceded the delete that it crosses. If the lookup then finds no element,
	// a program has deleted the key, and the kernel has not evicted it.
	mayBeDeleted := !got.Present || mayCrossDelete
	if won {
		if same {
			m.Counters.Refreshed++
		} else {
			m.Counters.Local++
			m.noteRecentRecord(slot, got, entriesBefore)
		}
		m.changed(slot, "")
		m.Loader.wrote(slot)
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
	case m.options.Copies && won:
		m.copyRecord(slot, c.Map, before, ours.applied)
		unsettled = false
	case m.options.Copies: // The outdated copy is the one that the program has written.
		delete(m.cpus.levellings, slot)
		m.Backlog.writeCopies(slot, m.Values.fingerprint(got))
		unsettled = false
	case won:
		m.keys.synced(slot)
	case m.keys.waits(slot):
		m.keys.unset(slot, flagEvicted)
		m.keys.wait(slot, m.Values.fingerprint(got))
	}
	// The change outdates an earlier lookup of the key. The call clears removedBy, so it comes first.
	m.Unsettled.again(c.Key, now)
	if unsettled {
		u := m.Unsettled.add(c.Key, now)
		u.removedBy[byProgram] = mayBeDeleted
		u.crossed = append(u.crossed, crossed...)
		if m.options.PerCPU { // Other CPUs may still have the earlier value.
			u.past = append(u.past, before)
		}
		// This lookup precedes the save, and usually lets Confirm settle the key at once. If not, the
		// lookup that add has scheduled decides, once the watermark has passed it.
		m.out.Lookup = append(m.out.Lookup, slot)
	}
	return slot, won
}
