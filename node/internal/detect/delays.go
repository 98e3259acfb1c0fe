package detect

import (
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// delays measures how long the changes of one map stay unnoticed.
type delays struct {
	// hooked measures how long a kernel hook's record waited for the event loop, and how long a
	// reread took to find the first change of a new key.
	hooked  peak
	inserts gaps // This measures the time between two reads that can find a new key.
	inPlace gaps // This measures the time between two reads that compare all values.
	checks  gaps // This is inPlace without the time for which scans have rested on purpose.
}

// compared notes that a read has just compared all values of the map with the store. Such a read
// finds both new keys and changes in place.
func (d *delays) compared(now int64) {
	d.inserts.Read(now)
	d.inPlace.Read(now)
	d.checks.Read(now)
}

// rested notes that the kernel's count has just shown no new key, so that a scan was put off.
func (d *delays) rested(now int64) {
	d.inserts.Read(now)
	d.checks.Read(now)
}

// NoticeDelays returns how long the agent has lately taken to notice two kinds of change: an
// insert, and a write through a pointer to an existing element. Both delays are whole milliseconds,
// and 0 only for a map that is not replicated now.
func (m *Map) NoticeDelays(mode mapwatch.Mode, now int64) (insert, inPlace time.Duration) {
	if m.Stage != feature.Live {
		return 0, 0
	}
	insert = m.delays.inserts.Longest(m.ScansEvery(), now)
	inPlace = m.delays.inPlace.Longest(m.ScansEvery(), now)
	if (mode == mapwatch.ModeFexit || mode == mapwatch.ModeFentry) && !m.Recovering() {
		insert = m.delays.hooked.Longest(now)
	}
	confirm := m.State.Unsettled.Behind(now)
	return max(insert+confirm, time.Millisecond).Round(time.Millisecond), (inPlace + confirm).Round(time.Millisecond)
}

// NoteRecord notes how long a kernel hook's record of a change has waited for the event loop.
// NoticeDelays reports that delay.
func (m *Map) NoteRecord(waited time.Duration, now int64) { m.delays.hooked.Observe(waited, now) }
