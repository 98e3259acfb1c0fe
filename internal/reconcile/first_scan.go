package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// If the past proves that the kernel map had its entries, programs made the differences while the agent
// was down. Otherwise the age of the contents is unknown: where the store has an entry, the entry wins,
// and any other key becomes an entry with the time policy.Map.ImportTime.

// Imported notes that the first scan of the kernel map is over.
func (m *Map) Imported() {
	m.Conns.Imported()
	m.LRU.Imported()
	m.Start.Imported()
}

// judgeFirst handles an element that the first scan has read, unless it needs a lookup.
func (m *Map) judgeFirst(s *engine.Sighting) {
	if !s.Known {
		m.judgeFirstUnknown(s)
		return
	}
	if m.Phase != policy.Resuming {
		m.Start.FirstRead.SawKnown(s.Slot, s.Content, s.Now)
		s.Entry, _ = m.Store.At(s.Slot)
	}
	s.Holds = m.compareFirst(s)
	switch s.Holds {
	case engine.HoldsEntry:
		m.foundEntry(s.Slot, s.Content)
	case engine.HoldsOlder:
		if !m.Conns.OverridesTombstone(s.Slot, s.Content, s.Now) {
			m.Conns.Restoring(s.Slot, s.Content)
			m.overwrite(s.Slot, s.Content, s.Now)
		}
	}
}

// judgeFirstUnknown is judgeFirst for a key that the store lacks.
func (m *Map) judgeFirstUnknown(s *engine.Sighting) {
	if m.Phase == policy.Resuming {
		m.Start.FirstRead.SawUnknown(s.Key, s.Content)
		if !m.Start.IsBehind() {
			return
		}
	}
	s.Holds = engine.HoldsKnown
	if s.Action == engine.Publish && !m.Start.FirstRead.Recall(s.Key, s.Content) {
		m.Conns.Preexisting.Import(s.Key, s.Content)
	}
}

// compareFirst returns how an element of the first scan compares with its entry. Only that scan can
// know that an element is older.
func (m *Map) compareFirst(s *engine.Sighting) engine.Holding {
	waits := m.Keys.Waits(s.Slot)
	isWritten := m.Values.Holds(s.Content, engine.ContentOf(s.Entry))
	switch isRefilling := m.Phase == policy.Refilling; {
	case m.Phase != policy.Resuming && m.Options.Copies:
		return engine.HoldsOlder
	case isRefilling && isWritten:
		return engine.HoldsEntry
	case isRefilling && (waits || m.Keys.History(s.Slot).Active() == 0):
		return engine.HoldsOlder
	case isRefilling: // The agent or a program has written the key since the agent opened this kernel map.
		return engine.HoldsUnknown
	case !waits && !isWritten && m.Start.HasOlder(s.Slot, s.Content):
		return engine.HoldsOlder
	}
	return s.Holds
}

// foundEntry notes that the first scan has found the entry in a slot.
func (m *Map) foundEntry(slot crdt.Slot, kernel engine.Content) {
	if m.Options.PerCPU && m.Keys.IsQueued(slot) { // The value of another CPU has called for a write.
		return
	}
	m.Keys.Synced(slot)
	if m.Options.Copies && m.Start.MayBeUnwritten(slot) { // The key's other copies may lack the entry.
		m.WriteCopies(slot, m.Values.Fingerprint(kernel))
	}
}

// judgeMissing restores an entry that a scan has missed, if the past shows that no program has deleted it.
func (m *Map) judgeMissing(s *engine.Sighting) {
	switch {
	case m.Phase == policy.Refilling:
		s.Holds = engine.HoldsKnown
		if m.Keys.Waits(s.Slot) {
			m.Conns.Restoring(s.Slot, s.Content)
			m.writeRestored(s.Slot)
		}
	case !m.IsQuiet(s.Slot):
		m.Rechecks.Touch(s.Slot)
	case s.Holds == engine.HoldsUnknown && m.Start.HasOlder(s.Slot, s.Content):
		s.Holds = engine.HoldsKnown
		m.overwrite(s.Slot, s.Content, s.Now)
	}
}

// overwrite queues an entry to be written over the older content that the first scan has read.
func (m *Map) overwrite(slot crdt.Slot, kernel engine.Content, now int64) {
	if m.Options.Copies && m.Phase != policy.Resuming {
		m.OverwriteCopy(slot, kernel)
		return
	}
	if !m.Options.SendOnly && m.Start.HasMoved(slot, kernel) {
		m.WaitMoved(slot, kernel)
		return
	}
	m.Keys.Wait(slot, m.Values.Fingerprint(kernel))
	if !m.Conns.PostponesRestoredDelete(slot, kernel, now) {
		m.writeRestored(slot)
	}
}

// writeRestored queues an entry of an earlier run to be written to the kernel.
func (m *Map) writeRestored(slot crdt.Slot) {
	if m.Keys.Reason(slot) == policy.Lapsed && m.Keys.Base(slot) == engine.Absent {
		return
	}
	m.Write(slot)
	if m.Options.SendOnly { // The entry will never be written, and the next run must know that.
		m.Save(slot)
	}
}
