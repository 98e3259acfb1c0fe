package node

import (
	"sync/atomic"
	"time"
)

// owner replicates the maps. It makes one turn at a time, with every merge and every apply, so the kernel
// gets writes in the order of the merges. "On the owner" means within a turn: see own and tryTurn.
type owner struct {
	observer

	begun   atomic.Bool   // Run or Close was called
	closing atomic.Bool   // close was called
	closed  chan struct{} // closed when close has ended

	followers *followers
	counter   *countsFeature

	// After New, only the owner uses the following fields.
	settling       *time.Ticker // runs while keys are unsettled
	settlingOn     bool
	outdated       bool     // watch does not capture the present kernel maps: open another one
	rewatchAt      int64    // boot: after a captureError, open another Watch then
	promisedAt     int64    // boot: when promise was last computed
	unreachedSeeds []string // seeds that have not answered yet and block tombstones
	lossTold       bool     // see reportLoss
}
