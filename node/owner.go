package node

import "sync/atomic"

// owner replicates the maps. One goroutine, see own, does every merge and every apply, so the kernel
// gets writes in the order of the merges.
type owner struct {
	observer

	begun   atomic.Bool   // Run or Close was called
	closing atomic.Bool   // close was called
	closed  chan struct{} // closed when close has ended

	// After New, only the owner uses the following fields.
	outdated       bool     // watch does not capture the present kernel maps: open another one
	rewatchAt      int64    // boot: after a captureError, open another Watch then
	promisedAt     int64    // boot: when promise was last computed
	unreachedSeeds []string // seeds that have not answered yet and block tombstones
	lossTold       bool     // see reportLoss
}
