package node

import (
	"time"

	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	// Paced work rests for restsPerRun times as long as it runs, and for at most maxRest.
	restsPerRun = 10
	maxRest     = 5 * feature.Tick
)

// pacer makes periodic work rarer while that work is slow. An overloaded host would otherwise spend
// most of its CPU time on checking the pins of many maps, and little on replication.
type pacer struct {
	took time.Duration // took is the duration of the previous run.
	next int64         // next is the boot time before which no run begins.
}

// run calls work unless it rests. A single slow run, such as a stall, causes no rest.
func (p *pacer) run(now func() int64, work func()) {
	began := now()
	if began < p.next {
		return
	}
	work()
	ended := now()
	took := time.Duration(ended - began)
	p.next = ended + int64(min(restsPerRun*min(took, p.took), maxRest))
	p.took = took
}
