package reconcile

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Ready is what the caller must do about the events since the last Ready, in the order of its fields:
//
//	Found       look these keys up in the kernel, and pass all results to ConfirmFound; then call Ready again
//	Lookup      look these keys up in the kernel, and pass each to Confirm; then call Ready again
//	LastLookup  look these keys up before they are deleted, and pass each to LastLookups.LookedUp; then call Ready again
//	Save        write these entries to disk, each with its JournalStanding, a note of what the kernel map holds in its place
//	Dropped     the store no longer has these keys and values, but the fallback map of Options.Apart may
//	TimedOut    the agent or its timer may have deleted these entries: pass their dependents to ImpliedExpiry.Release
//	Spread      send these entries to all members but From; they are on disk now
//	Unrecorded  report these local changes to the callers of Node.Follow, who watch the map; no record names their writer
//	Write       write to the kernel, and call Written
//	Used        programs of this host change these elements in place, so they are in use here
//	Adopted     as Used, but the elements belonged to another host before, so their timers may be stopped
//	Recent      these keys are new and may soon change in place: look them up for a while, and pass each to Reread
//
// Slots name entries of the store. If a program writes a key again and again, its slot occurs several times in Save and Spread.
// The memory belongs to the Map, and is valid until the next event, except that ReceivePlain leaves it alone.
type Ready struct {
	Found      []string
	Lookup     []crdt.Slot
	LastLookup []string
	Save       []crdt.Slot
	Dropped    []crdt.Entry
	TimedOut   []crdt.Entry
	Spread     []crdt.Slot
	From       string // the member that sent the entries; empty for local changes
	Unrecorded []crdt.Slot
	Write      []mapwatch.Op
	Used       []crdt.Slot
	Adopted    []crdt.Slot
	Recent     []RecentKey
}

// changed adds an entry to Save and Spread. from is the member that sent the entry, or empty for a local change.
func (r *Ready) changed(slot crdt.Slot, from string) {
	if len(r.Spread) > 0 && from != r.From { // Entries of several senders go to all members.
		from = ""
	}
	r.Save, r.Spread, r.From = append(r.Save, slot), append(r.Spread, slot), from
}

// used adds an element that programs of this host use to Used or to Adopted.
func (r *Ready) used(slot crdt.Slot, adopted bool) {
	if adopted {
		r.Adopted = append(r.Adopted, slot)
	} else {
		r.Used = append(r.Used, slot)
	}
}

// Ready returns what the caller must do, with at most limit writes, or false if there is nothing to do. The caller carries that
// out before it passes the next event, and calls Ready until it returns false.
func (m *Map) Ready(limit int) (Ready, bool) {
	if len(m.found.reads) > 0 {
		return Ready{Found: m.found.ask()}, true
	}
	if len(m.out.Lookup) == 0 && !m.unbound {
		if keys := m.Conns.dueLookups(limit); len(keys) > 0 {
			return Ready{LastLookup: keys}, true
		}
	}
	if m.Backlog.writes.Len() == 0 && len(m.out.Lookup)+len(m.out.Save)+len(m.out.Unrecorded)+len(m.out.Adopted)+len(m.keys.saved.restated) == 0 {
		return Ready{}, false // This is the common case.
	}
	if m.unbound {
		m.out.Lookup, m.out.Write = m.out.Lookup[:0], m.out.Write[:0]
	} else if len(m.out.Lookup) > 0 {
		slices.Sort(m.out.Lookup)
		r := Ready{Lookup: slices.Compact(m.out.Lookup)}
		m.out.Lookup = m.out.Lookup[:0]
		return r, true
	} else {
		m.out.Write = m.Backlog.take(m.out.Write[:0], limit)
		m.Conns.writing()
		m.uses.writing()
	}
	// Only once all writes are done is it known what the kernel holds in place of each entry, which is saved with the entry.
	if len(m.out.Write) == 0 && m.Backlog.writes.Len() == 0 {
		m.out.Save = append(m.out.Save, m.keys.saved.restated...)
		m.keys.saved.restated = m.keys.saved.restated[:0]
	} else if len(m.out.Save) > 0 { // A save tells the next run that the kernel has taken all earlier writes, except those saved as refused.
		m.out.Save = m.Backlog.appendRefused(m.out.Save)
	}
	for _, slot := range m.out.Adopted {
		m.Conns.adopt(slot)
	}
	r, spare := m.out, &m.last
	m.out = Ready{Lookup: r.Lookup, Write: r.Write,
		Save: spare.Save[:0], Spread: spare.Spread[:0], Unrecorded: spare.Unrecorded[:0], Used: spare.Used[:0], Adopted: spare.Adopted[:0], Recent: spare.Recent[:0]}
	m.last = r
	return r, len(r.Save)+len(r.Unrecorded)+len(r.Write)+len(r.Adopted) > 0
}

// Written takes the results of Ready.Write. The writes ran from start to end, both boot times, and wall is end as wall time.
//
// The caller has set Op.Err of each write that failed. If the element had later times than the entry and has kept them (see
// Conns.Overwrites), the caller has set Op.Value to what the element holds now. With Options.Copies the caller does not set
// Op.Value, so the next scan counts the element's later times as a new use of the element.
func (m *Map) Written(start, end, wall int64) {
	plain := m.IsPlain()
	for i, slot := range m.Backlog.writing {
		op := &m.out.Write[i]
		m.Rechecks.touch(slot)
		if plain && m.writtenPlain(slot, op, start, end, wall) {
			continue
		}
		onlyUsed := m.uses.held[slot].onlyUsed
		m.uses.forget(slot)
		isTaken := op.IfAbsent && errors.Is(op.Err, mapwatch.ErrExists)
		isDeleted := op.IfPresent && errors.Is(op.Err, mapwatch.ErrNotFound)
		if isTaken || isDeleted {
			m.Unsettled.again(op.Key, end)
			m.Unsettled.add(op.Key, end)
			continue
		}
		if op.Err != nil {
			excused, ignorable := m.Numbers.excuses(slot, op.Err)
			if m.Backlog.refused(slot, op.Err, excused, ignorable); !excused {
				m.Counters.ApplyErrors++
			}
			continue
		}
		m.Counters.Applied++
		if op.Delete && !m.array && m.keys.prior(slot) != absence {
			m.Backlog.gainCapacity(1)
			if !op.Missing { // Otherwise a program had deleted the element first.
				m.Conns.deleted(slot, op.Key, end)
			}
		}
		m.Backlog.took(slot, op.Key)
		v := m.Store.VersionAt(slot)
		fresh := m.keys.is(slot, flagFresh)
		isBackdated := onlyUsed || v.Time.IsInUse() || (op.Delete && m.Conns.backdatesDeletes())
		if fresh && v.Member != m.member && !isBackdated {
			m.Lags.arrived(v.Time.Wall, wall)
		}
		delete(m.cpus.levellings, slot)
		if m.options.PerCPU {
			m.keys.replace(slot, m.keys.prior(slot))
		}
		m.keys.synced(slot)
		if !op.Delete {
			m.Conns.adopt(slot)
		}
		if m.FullCopies > 1 {
			m.keys.copied.add(slot)
		}
		m.LRU.wrote(slot, Content{Present: !op.Delete})
		if m.options.Apart && !op.Delete && v.Member != m.member {
			m.LRU.evict(slot)
		}
		m.Conns.written(slot, Content{!op.Delete, op.Value})
		m.keys.setApply(slot, lastApply{m.Values.fingerprint(Content{!op.Delete, op.Value}), start, end}, end)
		if fresh {
			m.keys.setSince(slot, start, end)
		}
		m.Unsettled.again(op.Key, end)
	}
}
