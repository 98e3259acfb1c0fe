package node

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/notice"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// delays measures how long the changes of one map stay unnoticed.
type delays struct {
	hooked  notice.Peak // It has the ages of records, and of the first write through a pointer to each young key.
	inserts notice.Gaps // It has the reads that find new keys.
	inPlace notice.Gaps // It has the reads that compare the values of old keys, too.
}

// compared notes that a scan or a poll has read the whole map.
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
