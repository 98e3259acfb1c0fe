package node

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/notice"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// delays measures how long the changes of one map stay unnoticed.
type delays struct {
	hooked  notice.Peak // This measures how late a hook's record, or the first change of a young key, was noticed.
	inserts notice.Gaps // This measures the time between two reads that can find a new key.
	inPlace notice.Gaps // This measures the time between two reads that compare all values.
}

// compared notes that the agent has compared all values of the map.
func (d *delays) compared(now int64) {
	d.inserts.Read(now)
	d.inPlace.Read(now)
}

// noticeDelays returns how long the agent has lately taken to notice a new element, and a write through a pointer to an old one.
// Both are whole milliseconds, and 0 only for a map that is not replicated now.
func (b *binding) noticeDelays(mode mapwatch.Mode, now int64) (insert, inPlace time.Duration) {
	if b.stage != live {
		return 0, 0
	}
	insert, inPlace = b.delays.inserts.Longest(b.scansEvery(), now), b.delays.inPlace.Longest(b.scansEvery(), now)
	if (mode == mapwatch.ModeFexit || mode == mapwatch.ModeFentry) && !b.scan.lost && !b.scan.recovering {
		insert = b.delays.hooked.Longest(now)
	}
	confirm := b.state.Unsettled.Behind(now)
	return max(insert+confirm, time.Millisecond).Round(time.Millisecond), (inPlace + confirm).Round(time.Millisecond)
}
