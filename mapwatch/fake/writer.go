package fake

import (
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// layouts are the types of a map; zero: it has no BTF.
type layouts struct{ key, value layout.Layout }

// SetLayouts sets the types of the map for handles that are opened later. A new
// map has none.
func (m *Map) SetLayouts(key, value layout.Layout) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.layouts = layouts{key, value}
}

// SetWriter names the process that makes all later writes, and the evictions
// that they cause. Changes always have its PID, and the other fields while
// Watch.NameWriters is on. At first the writer is unknown. Writes of a
// mapwatch.Map have no writer, but their evictions do.
func (m *Map) SetWriter(pid uint32, source mapwatch.Source, comm string) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.writer = writer{pid: pid, source: source}
	copy(m.writer.comm[:len(m.writer.comm)-1], comm)
}

// writer is what a Change says about its writer.
type writer struct {
	pid    uint32
	source mapwatch.Source
	comm   [16]byte
}

// signLocked sets the writer of a change.
func (c *capture) signLocked(change *mapwatch.Change, by writer) {
	change.PID = by.pid
	if c.named {
		change.Source, change.Comm = by.source, by.comm
	}
}
