package reconcile

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Ready is what must be done about the events since the last Ready, in the order of its
// fields:
//
//	Lookup      look these keys up in the kernel and give each to Confirm; call Ready again
//	Ending      likewise, and give each to Endings.LookedUp
//	Save        write these entries to disk, each with its Standing
//	Dropped     with Options.Apart: the store no longer has these keys and values; the other map may
//	TimedOut    the agent or its timer may have ended these entries: release what they referred to
//	Spread      send these entries to all members but From; they are on disk now
//	Unrecorded  report these local changes to followers: no record named their writer
//	Write       write to the kernel, and call Written
//	Used        programs of this host change these elements in place: they are in use here
//	Adopted     likewise, and they were not this host's before: their timers may be stopped
//	Young       look these keys up for a while, and give each to Young.Reread
//
// Slots name entries of the store. If a program writes a key again and again, its slot is
// often in Save and Spread. The memory is the Map's, and valid until the next event.
type Ready struct {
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

// changed notes an entry that won. from is empty for a local change.
func (r *Ready) changed(slot crdt.Slot, from string) {
	if len(r.Spread) > 0 && from != r.From { // these go to all
		from = ""
	}
	r.Save, r.Spread, r.From = append(r.Save, slot), append(r.Spread, slot), from
}

// used notes an element that is in use here.
func (r *Ready) used(slot crdt.Slot, adopted bool) {
	if adopted {
		r.Adopted = append(r.Adopted, slot)
	} else {
		r.Used = append(r.Used, slot)
	}
}

// Ready returns what must be done, with at most limit writes, or false if nothing must. The
// caller carries it out before it passes the next event, and calls Ready until it returns
// false.
func (m *Map) Ready(limit int) (Ready, bool) {
	if len(m.out.Lookup) == 0 && !m.unbound {
		if keys := m.Conns.dueLookups(limit); len(keys) > 0 {
			return Ready{LastLookup: keys}, true
		}
	}
	if m.Backlog.writes.Len() == 0 && len(m.out.Lookup)+len(m.out.Save)+len(m.out.Unrecorded)+len(m.out.Adopted)+len(m.Backlog.restated) == 0 {
		return Ready{}, false // as most maps in most turns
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
	}
	if len(m.out.Write) == 0 && m.Backlog.writes.Len() == 0 { // the kernel has what the new Standings say
		m.out.Save = append(m.out.Save, m.Backlog.restated...)
		m.Backlog.restated = m.Backlog.restated[:0]
	}
	for _, slot := range m.out.Adopted {
		m.Conns.adopt(slot)
	}
	r := m.out
	m.out = Ready{Lookup: r.Lookup, Save: r.Save[:0], Spread: r.Spread[:0], Unrecorded: r.Unrecorded[:0], Write: r.Write, Used: r.Used[:0], Adopted: r.Adopted[:0], Recent: r.Recent[:0]}
	return r, len(r.Save)+len(r.Unrecorded)+len(r.Write)+len(r.Adopted) > 0
}

// Written takes the results of Ready.Write: the caller has set Op.Err of those that failed, and
// Op.Value to what the element has now if it kept times of its own, see Overwrites. With
// Options.Copies it does not, and the next scan takes those times for one more use.
// The writes ran from start to end (boot); wall is the end as wall time.
func (m *Map) Written(start, end, wall int64) {
	for i, slot := range m.Backlog.writing {
		op := &m.out.Write[i]
		if op.IfAbsent && errors.Is(op.Err, mapwatch.ErrExists) {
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
			if !op.Missing { // else a program was first
				m.Conns.deleted(slot, op.Key, end)
			}
		}
		m.Backlog.took(slot, op.Key)
		v := m.Store.VersionAt(slot)
		fresh := m.keys.is(slot, flagFresh)
		if fresh && v.Member != m.member && !m.LRU.isBackdated(v.Time) && !(op.Delete && m.Conns.backdatesDeletes()) {
			m.Lags.arrived(v.Time.Wall, wall)
		}
		if m.options.PerCPU {
			m.keys.replace(slot, m.keys.prior(slot))
		}
		m.keys.synced(slot)
		if !op.Delete {
			m.Conns.adopt(slot)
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
