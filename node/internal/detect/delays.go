package detect

import (
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// delays measures how long the changes of one map stay unnoticed.
type delays struct {
	hooked  peak // This measures how late a hook's record, or the first change of a recently inserted key, was noticed.
	inserts gaps // This measures the time between two reads that can find a new key.
	inPlace gaps // This measures the time between two reads that compare all values.
}

// compared notes that the agent has compared all values of the map.
func (d *delays) compared(now int64) {
	d.inserts.Read(now)
	d.inPlace.Read(now)
}

// NoticeDelays returns how long the agent has lately taken to notice a new element, and a write through a pointer to an old one.
// Both are whole milliseconds, and 0 only for a map that is not replicated now.
func (m *Map) NoticeDelays(mode mapwatch.Mode, now int64) (insert, inPlace time.Duration) {
	if m.Stage != feature.Live {
		return 0, 0
	}
	insert, inPlace = m.delays.inserts.Longest(m.ScansEvery(), now), m.delays.inPlace.Longest(m.ScansEvery(), now)
	if (mode == mapwatch.ModeFexit || mode == mapwatch.ModeFentry) && !m.Lost && !m.recovering {
		insert = m.delays.hooked.Longest(now)
	}
	confirm := m.State.Unsettled.Behind(now)
	return max(insert+confirm, time.Millisecond).Round(time.Millisecond), (inPlace + confirm).Round(time.Millisecond)
}

// NoteRecord notes how long a hook's record has waited for the event loop.
func (m *Map) NoteRecord(waited time.Duration, now int64) { m.delays.hooked.Observe(waited, now) }
