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

// recordSome schedules a lookup for a record of a per-CPU map whose CPUs should all have one value (no Options.AnyCPU). The
// record alone does not show what the other CPUs hold: since Linux 7, a system call can write the value of a single CPU
// (BPF_F_CPU). recordSome returns false, and does nothing, if the caller must use the record's own value.
func (m *Map) recordSome(c *mapwatch.Change, now int64) bool {
	slot, known := m.Store.Find(c.Key)
	if c.Kind != mapwatch.Updated && !(m.array && known) {
		return false
	}
	if known && m.keys.recent(slot).applyEnd >= c.Captured { // The agent has overwritten the value, so only the record still has it.
		return false
	}
	if known && m.keys.replaced(slot) != 0 {
		// Forget which value the agent's latest write replaced, because a program may just have written that value again.
		m.keys.replace(slot, 0)
	}
	m.Unsettled.touch(c.Key, c.Captured, now)
	return true
}

// newest chooses the value that counts among those that the CPUs have for a key, and reports whether the entry is newer than
// that value. The argument older lists contents that are known to be older than the entry.
//
// With Options.AnyCPU, a program writes the value of its own CPU only. A value that differs from the entry then counts as a
// newer write, with these exceptions:
//   - The value is listed in older.
//   - The value is all zeros, which means that its CPU has no element yet.
//   - No record shows a write since the entry, and the value is the one that the agent's latest write replaced.
//   - No record shows a write since the entry, which still waits to be written and has reached some CPU already.
//
// If several values count, newest returns that of the CPU with the latest record, or else the first.
//
// Without AnyCPU, all CPUs should have the same value, so the majority wins. Zeros in a new element of a hash map have no vote.
// In a tie, a value that differs from the entry wins, with the exceptions above. If the majority has the entry, a writer may be
// updating one CPU after another. So the minority is overwritten only once a second scan finds it unchanged.
//
// HAZARD: a program stalls between reading a value and storing it again, while the key is written twice. With AnyCPU, or on a
// host of two CPUs, the old value that it stores can then count as new. With AnyCPU, one write by another program is enough. So
// programs should keep their packet counts in separate bytes of the value.
//
// HAZARD: without AnyCPU, a writer that updates one CPU after another stalls for two scans. Its writes so far are undone,
// unless they have reached half of the CPUs. Without hooks, one scan is enough if the agent has just replaced the same value.
func (m *Map) newest(u *unsettledKey, slot crdt.Slot, known bool, entry Content, older []fingerprint) (_ Content, isOlder bool) {
	var replaced fingerprint
	waits, recorded := false, true
	if known {
		recorded = u.touched > m.keys.recent(slot).since
		waits = m.keys.waits(slot) && slices.ContainsFunc(u.cpus, func(c Content) bool { return m.Values.Same(c, entry) })
		// If the entry is a tombstone, a program created the element after the agent's delete, so the value that the agent
		// replaced does not matter.
		if entry.Present || m.array {
			replaced = m.keys.replaced(slot)
		}
	}
	isNew := !m.array && (!entry.Present || slices.Contains(u.past, absence)) // The element has just been created.
	const past, present, next = 1, 2, 3                                       // the age of a CPU's value, compared with the entry
	var best Content
	bestRank, bestAge := 0, 0
	other := -1             // a CPU that does not have the entry
	var unknown fingerprint // the sum of the fingerprints of all values that may be newer than the entry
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
			// Remember the values of the CPUs that differ from the entry. They are overwritten if the next scan finds them
			// unchanged.
			m.keys.replace(slot, note)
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

// writeOthers is called after one CPU's value has become the key's entry. If another CPU has a different value, writeOthers
// queues a write of the entry to all CPUs.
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
