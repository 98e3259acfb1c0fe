package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Findings count the outcome for the keys in which a scan found a difference.
type Findings struct {
	Elements int         // how many elements the kernel map has
	Open     int         // keys that are still unsettled
	Differed uint64      // keys whose difference a lookup has confirmed
	Stamped  uint64      // of Differed: local changes without a record
	Written  uint64      // of Differed: entries that were written to the kernel map
	writing  []crdt.Slot // entries that were queued to be written and are not in Written yet
}

func (f *Findings) read(elements int) {
	if f != nil {
		f.Elements += elements
	}
}

// findingsNote is the note of an unsettled key that a scan with Findings has found.
type findingsNote struct{ *Findings }

// add counts an unsettled key as open. If an earlier scan found the key, too, the key moves from that scan's Findings to f.
func (f *Findings) add(u *engine.UnsettledKey) {
	if f == nil {
		return
	}
	note := engine.MakeNote[findingsNote](u)
	if note.Findings != nil {
		note.Open--
	}
	note.Findings = f
	f.Open++
}

// settled counts a key that a lookup has settled.
func (f *Findings) settled(s *engine.Sighting) {
	f.Open--
	if s.Verdict != engine.VerdictNone {
		f.Differed++
	}
	if s.Verdict == engine.VerdictPublish {
		f.Stamped++
	} else if s.Verdict == engine.VerdictWrite && s.Known {
		f.writing = append(f.writing, s.Slot)
	}
}

// CountWritten adds to f.Written the queued entries that the kernel has by now. Call it when no write is due: the kernel has
// then refused the entries that it still lacks.
func (m *Map) CountWritten(f *Findings) {
	for _, slot := range f.writing {
		if !m.Keys.Waits(slot) {
			f.Written++
		}
	}
	f.writing = f.writing[:0]
}
