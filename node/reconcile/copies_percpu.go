package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In a per-CPU map, each CPU has a value of its own for a key. A program writes that of its CPU; a
// system call, and the agent, write all. A Map knows one value for each key, so after a program has
// written its own value, the others must follow.
//
// The values also differ if a write to all CPUs races with a program that counts packets: the program has read
// the old value, and stored it again with a higher count. That must not bring the old value back.

// recordSome handles a record of a per-CPU map without Options.AnyCPU by scheduling a lookup, and returns false if the record's
// value can be used instead. The record may be about one CPU only: since Linux 7, a system call can write the value of a single
// CPU (BPF_F_CPU).
func (m *Map) recordSome(c *mapwatch.Change, now int64) bool {
	slot, known := m.Store.Find(c.Key)
	if c.Kind != mapwatch.Updated && !(m.array && known) {
		return false
	}
	if known && m.keys.recent(slot).applyEnd >= c.Captured { // The agent has overwritten the value, so only the record still has it.
		return false
	}
	if known && m.keys.replaced(slot) != 0 {
		m.keys.replace(slot, 0) // A program may have written the replaced value again.
	}
	m.Unsettled.touch(c.Key, c.Captured, now)
	return true
}

// newest chooses the value that counts among those that the CPUs have for a key, and reports whether the entry is newer than
// that value. older are contents that are known to be older than the entry.
//
// With Options.AnyCPU, any value that is not the entry was written after it, except
//   - what is in older
//   - zeros: that CPU has no element yet
//   - what the agent's latest write replaced, or anything while the entry waits to be written and
//     one CPU has it already. If a record says that a program has written since, these count, too
//
// If several values count, newest returns that of the CPU with the latest record, or else the first.
//
// Without AnyCPU, all CPUs are to have one value. So what most CPUs have counts, but for zeros in a new element of a hash map.
// In a tie, the value that is not the entry wins, with the same exceptions. If most CPUs have the entry, somebody may be
// writing something newer for one CPU after another. Then the others keep what they have until a second scan finds the same.
//
// HAZARD: a program stands still between reading a value and storing it again, until the key was
// written twice. With AnyCPU, or on a host of two CPUs, what it stores can count as new. With AnyCPU,
// one write of another program is enough. So such programs should count in bytes of their own.
//
// HAZARD: without AnyCPU, somebody who writes one CPU after another stands still for two scans. What
// the first CPUs got is undone, unless half of them have it. Without hooks, one scan is enough if the
// agent has just replaced the same value.
func (m *Map) newest(u *unsettledKey, slot crdt.Slot, known bool, entry Content, older []fingerprint) (_ Content, isOlder bool) {
	var replaced fingerprint
	waits, recorded := false, true
	if known {
		recorded = u.touched > m.keys.recent(slot).since
		waits = m.keys.waits(slot) && slices.ContainsFunc(u.cpus, func(c Content) bool { return m.Values.Same(c, entry) })
		if entry.Present || m.array { // Otherwise the element was created after the agent had deleted it.
			replaced = m.keys.replaced(slot)
		}
	}
	isNew := !m.array && (!entry.Present || slices.Contains(u.past, absence)) // The element has just been created.
	const past, present, next = 1, 2, 3                                       // the age of a CPU's value, compared with the entry
	var best Content
	bestRank, bestAge := 0, 0
	other := -1             // a CPU that does not have the entry
	var unknown fingerprint // the sum of the fingerprints that may be newer than the entry
	for i := range u.cpus {
		cpu := (int(u.cpu) + i) % len(u.cpus)
		c := u.cpus[cpu]
		f, empty := m.Values.fingerprint(c), m.Values.isZero(c) && (m.options.AnyCPU || isNew)
		age := next
		switch {
		case known && m.Values.Same(c, entry):
			age = present
		case empty, slices.Contains(older, f), !recorded && (waits || f == replaced || slices.Contains(u.past, f)):
			age = past
		default:
			unknown += f
		}
		if age != present {
			other = cpu
		}
		rank := age
		if !m.options.AnyCPU && !empty {
			rank += next * m.Values.count(u.cpus, f)
		}
		if rank > bestRank {
			best, bestRank, bestAge = c, rank, age
		}
	}
	if note := ^unknown; bestAge == present && unknown != 0 && replaced != note {
		if u.scan != scanNone {
			m.keys.replace(slot, note) // The second scan compares its result with this note.
		}
		return entry, false
	}
	switch {
	case bestAge == present && other >= 0:
		return u.cpus[other], true
	case bestAge == past:
		return best, m.options.AnyCPU
	}
	return best, false
}

// writeOthers queues the write of an entry that came from one CPU's value, if other CPUs have another value.
func (m *Map) writeOthers(slot crdt.Slot, u *unsettledKey) {
	f := m.Values.fingerprint(*u.lookup)
	for _, c := range u.cpus {
		if other := m.Values.fingerprint(c); other != f {
			m.keys.wait(slot, other)
			m.Backlog.write(slot)
			return
		}
	}
}
