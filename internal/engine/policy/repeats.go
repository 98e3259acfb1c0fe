package policy

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Many programs write the same value for every packet, as a learning bridge does. The first such
// rewrite gets a version, so that it wins over another host's earlier write. Its repeats get none
// for repeatWindow. That does not apply where a version shows that an element is in use, or who
// owns it.

const repeatWindow = 30 * time.Second

// JudgeRepeat ignores a recorded write that only repeats the rewrite which made the entry.
func (m *Map) JudgeRepeat(s *engine.Sighting) {
	if s.Source != engine.FromRecord || !s.Known || !m.rewritten.Has(s.Slot) || s.Action != engine.Publish {
		return
	}
	hasValue := s.Holds != engine.HoldsUnread && s.Holds != engine.HoldsKnown
	isRecent := s.Entry.Version.Time.Age(s.Wall).Abs() < repeatWindow
	if hasValue && isRecent && !m.Keys.Waits(s.Slot) && m.rewrites(s.Content, &s.Entry) {
		s.Holds = engine.HoldsEntry
		m.LRU.Cache.wrote(s.Slot, s.Content)
	}
}

// NoteRewrite notes whether a new entry stems from a rewrite.
func (m *Map) NoteRewrite(c *engine.Change) {
	isRecorded := c.Cause == engine.ByProgram && c.Sighting.Source == engine.FromRecord
	m.rewritten.Put(c.Slot, isRecorded && m.rewrites(c.Sighting.Content, &c.Was))
}

// rewrites reports whether a program has written the value of e, in a map that ignores repeats.
func (m *Map) rewrites(got engine.Content, e *crdt.Entry) bool {
	if !got.Present || !got.Equal(engine.ContentOf(*e)) {
		return false
	}
	eachWriteCounts := m.Options.Ages() || m.Options.HasOwners() || m.Standby.now
	return !eachWriteCounts
}
