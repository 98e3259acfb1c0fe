package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Many programs write the same value for every packet, as a learning bridge does. The first such
// rewrite gets a version, so that it wins over another host's earlier write. Its repeats get none
// for repeatWindow. That does not apply where a version shows that an element is in use, or who
// owns it.

const repeatWindow = 30 * time.Second

// rewrites reports whether a program has written the value that the entry in slot has already, in
// a map that ignores the repeats of such a write.
func (m *Map) rewrites(slot crdt.Slot, got Content) bool {
	if !got.Present {
		return false
	}
	eachWriteCounts := m.options.ages() || m.HasOwners() || m.Standby.now
	if eachWriteCounts {
		return false
	}
	e, _ := m.Store.At(slot)
	return got.Equal(contentOf(e))
}

// repeats reports whether a program's write at the given wall time only repeats the rewrite that
// made the entry in slot.
func (m *Map) repeats(slot crdt.Slot, got Content, wall int64) bool {
	rewritesAgain := m.rewritten.has(slot) && !m.keys.waits(slot) && m.rewrites(slot, got)
	return rewritesAgain && m.Store.VersionAt(slot).Time.Age(wall).Abs() < repeatWindow
}
