package reconcile

import (
	"math"
	"math/bits"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// A change scan is a Scan of only those keys at which a full scan could find work. The caller finds
// the elements that differ from its previous read of the kernel map. The Map adds the keys for which
// that read proves nothing any more, the policy.Rechecks.

// ChangeScan describes a change scan.
type ChangeScan struct {
	// Extra is set for a scan between two regular ones, which no rule counts as a scan.
	Extra bool
	// StateOnly makes an extra scan leave changes of time fields to the next regular scan.
	StateOnly bool
	// Horizon is the longest time between two full scans. Change scans follow the entries that may
	// expire sooner.
	Horizon time.Duration
}

// partial is the part of a Scan that only a change scan has.
type partial struct {
	ChangeScan
	blind    bool      // The scan ignores deletes.
	expected slots.Set // The caller passes the elements of these slots, unless the kernel map lacks them.
	listed   int       // NextRechecks continues at this word of expected.
}

// ChangeScansFindDeletes reports whether a change scan would find the missing keys. It ignores them
// where only a count of all elements tells a delete from an eviction, or shows that a full map has
// capacity again. It also does where a key can have several copies, and on standby.
func (m *Map) ChangeScansFindDeletes() bool {
	oneDirection := m.Options.Updates != policy.FateSpread || m.Options.SendOnly
	uncounted := m.Values.Private != nil || (m.Capacity.IsLRU() && oneDirection)
	if m.blindAt != 0 || uncounted {
		return false
	}
	full := m.Backlog.Refused() != 0
	return !full && !m.Options.Copies && m.Standby.TrustsRemovals()
}

// BeginChangeScan is BeginScan for a change scan, of which only one may run at a time. The caller
// then passes the changed elements and those of NextRechecks to Scanned, and the keys that have left
// the kernel map to Vanished. It calls Scan.EndChanges before Unseen.
func (m *Map) BeginChangeScan(now int64, findings *Findings, c ChangeScan) *Scan {
	s := m.BeginScan(now, findings, false)
	s.partial = &partial{ChangeScan: c, blind: !m.ChangeScansFindDeletes(), expected: m.Rechecks.Take(!c.Extra)}
	s.DeletesFirst = !s.partial.blind
	// These keys may have elements that neither the store nor this scan counts.
	s.MostElements += m.Unsettled.Len() + m.Unsettled.Parked()
	if s.partial.blind {
		m.blindAt = max(now, 1)
	}
	m.Rechecks.Horizon = c.Horizon
	return s
}

// NextRechecks returns some thousand of a change scan's rechecks, end to end, and whether more follow.
func (m *Map) NextRechecks(s *Scan) (keys []byte, more bool) {
	p := s.partial
	keys = m.Rechecks.TakeKeys()
	for n := 0; p.listed < len(p.expected) && n < unseenKeys; p.listed++ {
		for word := p.expected[p.listed]; word != 0; word &= word - 1 {
			if e, known := m.Store.At(crdt.Slot(64*p.listed + bits.TrailingZeros64(word))); known {
				keys = append(keys, e.Key...)
				n++
			}
		}
	}
	more = p.listed < len(p.expected)
	if !more {
		m.Rechecks.Listed()
	}
	return keys, more
}

// Vanished notes that the kernel map lacks a key, unless the change scan has read it.
func (m *Map) Vanished(s *Scan, key []byte) {
	if slot, known := m.Store.Find(key); known {
		s.partial.expected.Add(slot)
	}
}

// EndChanges ends the read of a change scan. Unless that read has passed all elements, each key that
// was not expected counts as present. EndChanges reports whether Map.Unseen has anything to do.
func (s *Scan) EndChanges(all bool) (unfinished bool) {
	for i := range s.Seen {
		if s.partial.blind {
			s.Seen[i] = math.MaxUint64
		} else if !all {
			s.Seen[i] |= ^s.partial.expected.Word(i)
		}
		unfinished = unfinished || s.Seen[i] != math.MaxUint64
	}
	return unfinished || len(s.later) > 0 || !s.Extra()
}

// Extra reports whether s is an extra scan, for which the caller skips Map.Age and Map.AgeUnseen.
func (s *Scan) Extra() bool { return s.partial != nil && s.partial.Extra }

// ignoresTimes leaves an element to the next regular scan if it differs from its entry only in time
// fields, and reports whether it did.
func (m *Map) ignoresTimes(seen *engine.Sighting) bool {
	if m.scan == nil || m.scan.partial == nil || !m.scan.partial.StateOnly || m.Values.Steady == nil {
		return false
	}
	ignores := seen.Known && seen.Present && m.Values.EqualBy(m.Values.Steady, seen.Content, engine.ContentOf(seen.Entry))
	if ignores {
		m.Rechecks.Postpone(seen.Slot)
	}
	return ignores
}

// postponeUses has the next regular scan compare what an extra scan has just read. A change may also be a use.
func (m *Map) postponeUses() {
	for _, spot := range m.spots {
		if spot.Known {
			m.Rechecks.Postpone(spot.Slot)
		}
	}
}

// recheck has the next change scan compare a key that a lookup has settled. Its element may return to
// what the latest scan has read.
func (m *Map) recheck(s *engine.Sighting) {
	if s.Known {
		m.Rechecks.Touch(s.Slot)
	} else if s.Verdict != engine.VerdictPublish {
		m.Rechecks.TouchKey(s.Key)
	}
}
