package policy

import (
	"cmp"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// With Options.AnyCPU, a program writes the value of its own CPU only. One rule shows which CPU has
// written: the agent levels the CPUs after each change, which means that it writes the entry over
// the values that the change has outdated. From then on, a CPU that differs from the entry has a new
// write, whatever its value is.
//
// Levelling spares each CPU that has changed since the agent read it. So it cannot undo a write to a
// busy connection, and cannot bring back an element that a program has just deleted.
//
// HAZARD: without records, a program deletes an element and inserts the same value again between two
// scans. The other CPUs then have zeros, as if they had written those. See Map.zerosAreWrites.
//
// HAZARD: with Options.Refresh, the caller passes only the latest of the times of CPUs that agree in
// all else. A time that one CPU moves back is then noticed only with a change of another field.

// cpuNotes is what a Map remembers about the CPUs of its elements.
type cpuNotes struct {
	levellings map[crdt.Slot]levelling // levellings has the entries whose pending write only levels.
	// wroteOn says on which CPU a program wrote each entry of this member, if the host has two CPUs.
	wroteOn [2]slots.Set
	// replaced has what the agent's latest write of each key has replaced, as long as the key has a History.
	replaced slots.Column[engine.Fingerprint]
}

// A levelling is a pending write of an entry that one of the CPUs or copies has had.
type levelling struct {
	version  crdt.Version
	outdated []engine.Fingerprint // outdated has what the other CPUs or copies held.

	// These fields are for Options.Copies.
	recorded bool // The entry stems from a record of the copy with the index source.
	source   int
	complete bool // All maps had the key before the change.
}

// willLevel notes that the next write of an entry must replace only the outdated contents.
func (m *Map) willLevel(slot crdt.Slot, l levelling) {
	l.version = m.Store.VersionAt(slot)
	if m.cpus.levellings == nil {
		m.cpus.levellings = make(map[crdt.Slot]levelling)
	}
	m.cpus.levellings[slot] = l
}

// willLevelAfter calls willLevel if a lookup has found the entry on some CPUs.
func (m *Map) willLevelAfter(slot crdt.Slot, cpus []engine.Content) {
	if !m.Options.AnyCPU || cpus == nil {
		return
	}
	e, _ := m.Store.At(slot)
	var outdated []engine.Fingerprint
	for _, c := range cpus {
		if !m.Values.Same(c, engine.ContentOf(e)) {
			outdated = append(outdated, m.Values.Fingerprint(c))
		}
	}
	if len(outdated) < len(cpus) {
		slices.Sort(outdated)
		m.willLevel(slot, levelling{outdated: slices.Compact(outdated)})
	}
}

// LevelTimes queues a write that gives all CPUs the times of an entry that was just refreshed.
func (m *Map) LevelTimes(slot crdt.Slot, kernel engine.Content) {
	state := m.Values.Fingerprint(kernel)
	m.Keys.Wait(slot, state)
	m.willLevel(slot, levelling{outdated: []engine.Fingerprint{state}})
	m.Write(slot)
}

// Levels returns nil unless the write of a key in Ready.Write only levels the CPUs. Otherwise the
// caller reads the element, and writes only those CPUs for whose content the result returns true. It
// writes nothing if the element is missing. With Options.Copies, the caller uses SelectCopies.
func (m *Map) Levels(key []byte) func(cpu engine.Content) bool {
	if len(m.cpus.levellings) == 0 {
		return nil
	}
	slot, known := m.Store.Find(key)
	l, levels := m.cpus.levellings[slot]
	if !known || !levels || l.version != m.Store.VersionAt(slot) {
		return nil
	}
	hasGone := !m.Array && m.Keys.Base(slot) == engine.Absent
	if hasGone && !m.Options.Copies { // The write restores the element.
		return nil
	}
	e, _ := m.Store.At(slot)
	entry := engine.ContentOf(e)
	return func(cpu engine.Content) bool {
		if m.Values.Same(cpu, entry) {
			return cpu.Present && m.Values.Lead(entry.Value, cpu.Value) > 0
		}
		return slices.Contains(l.outdated, m.Values.Fingerprint(cpu))
	}
}

// assumeOtherCPUs returns what the other CPUs hold if only the CPU with the content kernel has
// written. A scan passes one value at a time, so it cannot show that.
func (m *Map) assumeOtherCPUs(key []byte, kernel engine.Content) []engine.Content {
	if !m.Options.AnyCPU {
		return nil
	}
	e, known := m.Store.Get(key)
	switch {
	case known && !e.Deleted:
		return []engine.Content{engine.ContentOf(e).Clone()}
	case m.Array:
		return []engine.Content{{}}
	}
	return []engine.Content{engine.Element(make([]byte, len(kernel.Value)))}
}

// noteWriter remembers which CPU had the value that has just become the entry in slot.
func (m *Map) noteWriter(slot crdt.Slot, s *engine.Sighting) {
	u := s.Unsettled
	for cpu := range m.cpus.wroteOn {
		m.cpus.wroteOn[cpu].Remove(slot)
		if m.Options.AnyCPU && len(u.CPUs) == len(m.cpus.wroteOn) && u.CPUs[cpu].Equal(s.Content) {
			m.cpus.wroteOn[cpu].Add(slot)
		}
	}
}

// lastWritten is Map.newest with Options.AnyCPU. If several CPUs have written, it chooses the CPU of
// the latest record, or else by Map.compareWrites.
func (m *Map) lastWritten(k *cpuLookup) (_ engine.Content, isOlder bool) {
	var written, outdated []engine.Content
	for i := range k.CPUs {
		c := k.CPUs[(int(k.cpu)+i)%len(k.CPUs)]
		switch {
		case k.known && m.Values.Same(c, k.entry):
		case k.isOutdated(m.Values.Fingerprint(c)) || m.wasNeverLevelled(k, c):
			outdated = append(outdated, c)
		case i == 0 && k.known && k.recorded:
			return c, false
		default:
			written = append(written, c)
		}
	}
	switch {
	case len(written) > 0:
		return slices.MaxFunc(written, func(a, b engine.Content) int { return m.compareWrites(a, b, k.entry) }), false
	case len(outdated) > 0:
		return outdated[0], true
	}
	return k.CPUs[0], false
}

// compareWrites orders the writes of two CPUs, whose real order is unknown. A change of state wins
// over a mere use of the element, and then the later time wins.
func (m *Map) compareWrites(a, b, entry engine.Content) int {
	weight := func(c engine.Content) int {
		switch {
		case m.Values.DiffersOnlyInTimes(c, entry):
			return 0
		case m.Values.IsZero(c):
			return 1
		}
		return 2
	}
	latest := func(c engine.Content) int64 {
		if !c.Present {
			return 0
		}
		return m.Values.Latest(c.Value)
	}
	return cmp.Or(cmp.Compare(weight(a), weight(b)), cmp.Compare(latest(a), latest(b)))
}

// wasNeverLevelled reports whether a CPU that differs from the entry may simply not have got the
// entry yet. Such a CPU has zeros, or an earlier time.
func (m *Map) wasNeverLevelled(k *cpuLookup, c engine.Content) bool {
	isZero := m.Values.IsZero(c)
	if !k.entry.Present {
		return isZero
	}
	holders := m.Values.count(k.CPUs, m.Values.Fingerprint(k.entry))
	if k.firstRead || m.Phase != Running {
		// No agent has levelled a pre-existing element, and the earlier run may have ended before it did.
		isEarlier := m.Values.DiffersOnlyInTimes(c, k.entry) && m.Values.Lead(c.Value, k.entry.Value) == 0
		levelled := 2*holders > len(k.CPUs) && !m.Store.VersionAt(k.slot).Time.IsPreexisting()
		return (isZero || isEarlier) && !levelled
	}
	return isZero && !m.Array && !m.zerosAreWrites(k, holders)
}

// zerosAreWrites reports whether programs have written the zeros that some CPUs have in a hash map.
// Otherwise the element is new: the kernel gives it zeros on all CPUs but the one that inserts it.
// holders is the number of CPUs that have the entry.
func (m *Map) zerosAreWrites(k *cpuLookup, holders int) bool {
	switch {
	case k.isNew || m.Keys.Base(k.slot) == engine.Absent:
		return false
	case len(k.CPUs) != len(m.cpus.wroteOn) || holders != 1:
		return 2*holders > len(k.CPUs)
	case !m.NoRecords:
		return true // A record would have shown the insert.
	}
	// One of two CPUs has zeros. The packets of a key mostly stay on one CPU, so the CPU that wrote
	// the entry has made this change, too.
	isOwn := m.Store.VersionAt(k.slot).Member == m.Member
	for cpu, wrote := range m.cpus.wroteOn {
		if isOwn && wrote.Has(k.slot) {
			return m.Values.IsZero(k.CPUs[cpu])
		}
	}
	return !m.Capacity.Evicts() || !m.Capacity.mayHaveEvicted(k.UnsettledKey, false)
}
