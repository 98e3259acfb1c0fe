package node

import (
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

var errSlowDetach = errors.New("the kernel is slow to detach them")

// unpin begins to remove the pinned capture, whose records nobody will read. Call it after close.
// The kernel can take minutes to detach hooks, so wait blocks only until the deadline. A failure is
// logged, because the member has left all the same.
func (cp *capturer) unpin(board *finding.Board, deadline time.Time) (wait func()) {
	if cp.pins == "" || cp.pinsUnusable.Load() {
		return func() {}
	}
	done := make(chan error, 1)
	go func() {
		// A Watch by scan removes captures and no other files, and only if no other agent reads them.
		w, err := cp.kernel.Watch(nil, mapwatch.Options{Mode: mapwatch.ModeScan, Pins: cp.pins})
		if err == nil {
			err = w.Close()
		}
		done <- err
	}()
	return func() {
		err := errSlowDetach
		select {
		case err = <-done:
		case <-time.After(time.Until(deadline)):
			if len(done) > 0 { // A stalled disk has used the time up, and not the kernel.
				err = <-done
			}
		}
		if err != nil {
			f := status.Finding{Code: status.CodePinnedHooks, Evidence: "pinned hooks may still slow down map updates on this host", Remedy: "remove the directories capture_* in --capture-pins"}
			board.Set(f, "directory", cp.pins, "error", err)
		}
	}
}
