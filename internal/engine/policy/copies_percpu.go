package policy

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In a per-CPU map, each CPU has a value of its own for a key. A program writes that of its CPU; a
// system call, and the agent, write all. A Map knows one value for each key, so after a program has
// written its own value, the others must follow. copies_anycpu.go has the rules for programs
// that do so on purpose.
//
// The values also differ if a write to all CPUs races with a program that counts packets: the program has read
// the old value, and stored it again with a higher count. That must not bring the old value back.

func (m *Map) cpuPolicy() engine.Policy {
	return engine.Policy{
		Judge: m.judgeCPUs,
		Stamp: m.stampCPU,
		Observer: engine.Observer{
			Decided: m.decidedCPUs,
			Merged:  m.mergedCPU,
			Written: m.wroteCPUs,
			Freed:   func(slot crdt.Slot) { m.cpus.replaced.Reset(slot) },
		},
	}
}

func (m *Map) judgeCPUs(s *engine.Sighting) {
	switch s.Source {
	case engine.FromRecord:
		if s.Record.Kind != mapwatch.Touched && !m.Options.AnyCPU && !m.Standby.outlives(s) && m.recordSome(&s.Record, s.Now) {
			s.Holds = engine.HoldsKnown
		}
	case engine.FromLookup:
		m.chooseCPU(s)
	}
}

// chooseCPU makes the value that counts the content of a lookup, if the CPUs differ.
func (m *Map) chooseCPU(s *engine.Sighting) {
	u := s.Unsettled
	if u.CPUs != nil && u.TouchedAgain && !m.Options.AnyCPU { // A writer is still updating one CPU after another.
		u.TouchedAgain = false
		s.Holds = engine.HoldsUnknown
		return
	}
	if s.Known {
		delete(m.cpus.levellings, s.Slot)
	}
	if u.CPUs == nil {
		return
	}
	var isOlder bool
	s.Content, isOlder = m.newest(u, s.Slot, s.Known, engine.ContentOf(s.Entry))
	u.Lookup = new(s.Content)
	s.Holds = m.Compare(s)
	if isOlder && s.Known && s.Holds == engine.HoldsChange {
		s.Holds = engine.HoldsOlder
	}
}

// stampCPU asks for a lookup after a record, because other CPUs may still have the earlier value.
func (m *Map) stampCPU(c *engine.Change) bool {
	if c.Sighting.Source == engine.FromRecord && !m.Options.Copies {
		c.Verify = true
		note := engine.MakeNote[copiesNote](m.Unsettled.Add(c.Key, c.Now))
		note.past = append(note.past, m.Values.Fingerprint(engine.ContentOf(c.Was)))
	}
	return true
}

func (m *Map) decidedCPUs(s *engine.Sighting) {
	switch u := s.Unsettled; {
	case s.Source == engine.FromRecord && s.Record.Kind == mapwatch.Touched && u.Touched == s.At:
		engine.MakeNote[copiesNote](u).cpu = s.Record.CPU
	case s.Source == engine.FromScan && s.Present && m.Scan != nil && m.Scan.First:
		engine.MakeNote[copiesNote](u).firstRead = true
	case s.Source == engine.FromLookup && s.Verdict == engine.VerdictWrite && s.Known:
		m.willLevelAfter(s.Slot, u.CPUs)
	}
}

func (m *Map) mergedCPU(c *engine.Change) {
	if c.Cause != engine.ByProgram || c.Sighting.Source != engine.FromLookup {
		return
	}
	m.noteWriter(c.Slot, c.Sighting)
	if !m.Options.Copies {
		m.WriteOthers(c.Slot, c.Sighting)
	}
}

func (m *Map) wroteCPUs(w *engine.Write) {
	if w.Op.Err == nil {
		delete(m.cpus.levellings, w.Slot)
		*m.cpus.replaced.Edit(w.Slot) = w.Base
	}
}

// recordSome schedules a lookup for a record of a per-CPU map whose CPUs should all have one value (no Options.AnyCPU). The
// record alone does not show what the other CPUs hold: since Linux 7, a system call can write the value of a single CPU
// (BPF_F_CPU). recordSome returns false, and does nothing, if the caller must use the record's own value.
func (m *Map) recordSome(c *mapwatch.Change, now int64) bool {
	slot, known := m.Store.Find(c.Key)
	if c.Kind != mapwatch.Updated && !(m.Array && known) {
		return false
	}
	if known && m.Keys.History(slot).ApplyEnd >= c.Captured { // The agent has overwritten the value, so only the record still has it.
		return false
	}
	if known {
		// Forget which value the agent's latest write replaced, because a program may just have written that value again.
		m.cpus.replaced.Reset(slot)
	}
	m.Unsettled.Touch(c.Key, c.Captured, now)
	return true
}

// cpuLookup is a lookup that has found different values on the CPUs, with what is known of their age.
type cpuLookup struct {
	*engine.UnsettledKey
	copiesNote
	m     *Map
	slot  crdt.Slot
	known bool // The store has the key.
	entry engine.Content

	isNew     bool               // The element has just been created.
	recorded  bool               // A record shows a write since the entry.
	spreading bool               // The entry still waits to be written, and has reached some CPU already.
	replaced  engine.Fingerprint // The agent's latest write has replaced this content.
}

// isOutdated reports whether a CPU's content f, which differs from the entry, is older than the entry.
func (k *cpuLookup) isOutdated(f engine.Fingerprint) bool {
	preceded := k.spreading || f == k.replaced || slices.Contains(k.past, f)
	return (k.known && k.m.IsOlder(k.slot, k.UnsettledKey, f)) || (preceded && !k.recorded)
}

// newest chooses the value that counts among those that the CPUs have for a key, and reports whether the entry is newer than
// that value.
//
// HAZARD: a program stalls between reading a value and storing it again, while the key is written twice. With AnyCPU, or on a
// host of two CPUs, the old value that it stores can then count as new. With AnyCPU, one write by another program is enough. So
// programs should keep their packet counts in separate bytes of the value.
func (m *Map) newest(u *engine.UnsettledKey, slot crdt.Slot, known bool, entry engine.Content) (_ engine.Content, isOlder bool) {
	k := cpuLookup{UnsettledKey: u, copiesNote: noteOf[copiesNote](u), m: m, slot: slot, known: known, entry: entry, recorded: true}
	k.isNew = !m.Array && (!entry.Present || slices.Contains(k.past, engine.Absent))
	if known {
		k.recorded = u.Touched > m.Keys.History(slot).Since
		k.spreading = m.Keys.Waits(slot) && slices.ContainsFunc(u.CPUs, func(c engine.Content) bool { return m.Values.Same(c, entry) })
	}
	// If the entry is a tombstone, a program created the element after the agent's delete, so the value that the agent replaced
	// does not matter. With AnyCPU, a program may return to that value on purpose, unless counting stores it again.
	mayBeStoredAgain := !m.Options.AnyCPU || m.Values.HasLocalBits
	if known && (entry.Present || m.Array) && mayBeStoredAgain {
		k.replaced = m.cpus.replaced.At(slot)
	}
	if m.Options.AnyCPU {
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
func (m *Map) majority(k *cpuLookup) (_ engine.Content, isOlder bool) {
	const past, present, next = 1, 2, 3 // the age of a CPU's value, compared with the entry
	var best engine.Content
	bestRank, bestAge := 0, 0
	other := -1                    // a CPU that does not have the entry
	var unknown engine.Fingerprint // the sum of the fingerprints of all values that may be newer than the entry
	for i := range k.CPUs {
		cpu := (int(k.cpu) + i) % len(k.CPUs)
		c := k.CPUs[cpu]
		f := m.Values.Fingerprint(c)
		empty := k.isNew && m.Values.IsZero(c)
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
			rank += next * m.Values.count(k.CPUs, f)
		}
		if rank > bestRank {
			best, bestRank, bestAge = c, rank, age
		}
	}
	if note := ^unknown; bestAge == present && unknown != 0 && k.replaced != note {
		if k.Differed {
			// Remember the values of the CPUs that differ from the entry. They are overwritten if the next scan finds them
			// unchanged.
			*m.cpus.replaced.Edit(k.slot) = note
		}
		return k.entry, false
	}
	if bestAge == present && other >= 0 {
		return k.CPUs[other], true
	}
	return best, false
}

// WriteOthers is called after one CPU's value has become the key's entry. If another CPU has a different value, WriteOthers
// queues a write of the entry to all CPUs.
func (m *Map) WriteOthers(slot crdt.Slot, s *engine.Sighting) {
	u := s.Unsettled
	f := m.Values.Fingerprint(s.Content)
	for _, c := range u.CPUs {
		if other := m.Values.Fingerprint(c); other != f {
			m.Keys.Wait(slot, other)
			m.willLevelAfter(slot, u.CPUs)
			m.Write(slot)
			return
		}
	}
}
