package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In a per-CPU map, each CPU has a value of its own for a key. A program writes that of its CPU; a
// system call, and the agent, write all. A Map knows one value for each key, so after a program has
// written its own value, the others must follow. copies_anycpu.go has the rules for programs
// that do so on purpose.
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

// cpuLookup is a lookup that has found different values on the CPUs, with what is known of their age.
type cpuLookup struct {
	*unsettledKey
	slot  crdt.Slot
	known bool // The store has the key.
	entry Content
	older []fingerprint // These contents are known to be older than the entry.

	isNew     bool        // The element has just been created.
	recorded  bool        // A record shows a write since the entry.
	spreading bool        // The entry still waits to be written, and has reached some CPU already.
	replaced  fingerprint // The agent's latest write has replaced this content.
}

// isOutdated reports whether a CPU's content f, which differs from the entry, is older than the entry.
func (k *cpuLookup) isOutdated(f fingerprint) bool {
	preceded := k.spreading || f == k.replaced || slices.Contains(k.past, f)
	return slices.Contains(k.older, f) || (preceded && !k.recorded)
}

// newest chooses the value that counts among those that the CPUs have for a key, and reports whether the entry is newer than
// that value. The argument older lists contents that are known to be older than the entry.
//
// HAZARD: a program stalls between reading a value and storing it again, while the key is written twice. With AnyCPU, or on a
// host of two CPUs, the old value that it stores can then count as new. With AnyCPU, one write by another program is enough. So
// programs should keep their packet counts in separate bytes of the value.
func (m *Map) newest(u *unsettledKey, slot crdt.Slot, known bool, entry Content, older []fingerprint) (_ Content, isOlder bool) {
	k := cpuLookup{unsettledKey: u, slot: slot, known: known, entry: entry, older: older, recorded: true}
	k.isNew = !m.array && (!entry.Present || slices.Contains(u.past, absence))
	if known {
		k.recorded = u.touched > m.keys.recent(slot).since
		k.spreading = m.keys.waits(slot) && slices.ContainsFunc(u.cpus, func(c Content) bool { return m.Values.Same(c, entry) })
	}
	// If the entry is a tombstone, a program created the element after the agent's delete, so the value that the agent replaced
	// does not matter. With AnyCPU, a program may return to that value on purpose, unless counting stores it again.
	mayBeStoredAgain := !m.options.AnyCPU || m.Values.HasLocalBits
	if known && (entry.Present || m.array) && mayBeStoredAgain {
		k.replaced = m.keys.replaced(slot)
	}
	if m.options.AnyCPU {
		return m.lastWritten(&k)
	}
	return m.majority(&k)
}

// majority is newest for a map whose CPUs should all have the same value. Zeros in a new element of a hash map have no vote. In
// a tie, a value that differs from the entry wins, unless it is outdated. If the majority has the entry, a writer may be updating
// one CPU after another. So the minority is overwritten only once a second scan finds it unchanged.
//
// HAZARD: a writer that updates one CPU after another stalls for two scans. Its writes so far are undone, unless they have
// reached half of the CPUs. Without hooks, one scan is enough if the agent has just replaced the same value.
func (m *Map) majority(k *cpuLookup) (_ Content, isOlder bool) {
	const past, present, next = 1, 2, 3 // the age of a CPU's value, compared with the entry
	var best Content
	bestRank, bestAge := 0, 0
	other := -1             // a CPU that does not have the entry
	var unknown fingerprint // the sum of the fingerprints of all values that may be newer than the entry
	for i := range k.cpus {
		cpu := (int(k.cpu) + i) % len(k.cpus)
		c := k.cpus[cpu]
		f := m.Values.fingerprint(c)
		empty := k.isNew && m.Values.isZero(c)
		age := next
		switch {
		case k.known && m.Values.Same(c, k.entry):
			age = present
		case empty || k.isOutdated(f):
			age = past
		default:
			unknown += f
		}
		if age != present {
			other = cpu
		}
		rank := age
		if !empty {
			rank += next * m.Values.count(k.cpus, f)
		}
		if rank > bestRank {
			best, bestRank, bestAge = c, rank, age
		}
	}
	if note := ^unknown; bestAge == present && unknown != 0 && k.replaced != note {
		if k.scan != scanNone {
			// Remember the values of the CPUs that differ from the entry. They are overwritten if the next scan finds them
			// unchanged.
			m.keys.replace(k.slot, note)
		}
		return k.entry, false
	}
	if bestAge == present && other >= 0 {
		return k.cpus[other], true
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
			m.willLevelAfter(slot, u.cpus)
			m.Backlog.write(slot)
			return
		}
	}
}
