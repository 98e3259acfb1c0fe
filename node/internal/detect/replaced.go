package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// emptyingPause is how long the last read watches whether a replaced kernel map still loses elements.
const emptyingPause = 100 * time.Millisecond

// FlushReplaced is Flush for kernel maps that a loader has replaced, and which all other readers
// ignore. A kernel map that has had no first scan gets it now. If the loader seems to empty a kernel
// map, its missing elements do not count as deleted.
func (sc *Scanner) FlushReplaced(ctx context.Context, selected func(*feature.Map) bool) error {
	return sc.flush(ctx, selected, scanReplaced, func(*Map) bool { return true })
}

// isEmptied reports whether a loader seems to empty a replaced kernel map, in which a scan has just
// read that many elements. That is so if the map lacks most entries, or still shrinks. An empty map
// is no sufficient test, because programs and other members go on inserting. Of several inner maps,
// the loader may empty a single one. It blocks.
//
// HAZARD: a loader deletes less than half of the elements, and then pauses. They count as deleted.
func isEmptied(ctx context.Context, lease feature.Lease, elements int) (bool, error) {
	var entries, copies int
	if err := lease.Call(ctx, func() {
		entries, _ = lease.Map.State.Store.Len()
		copies = max(lease.Map.State.FullCopies, 1)
	}); err != nil {
		return false, err
	}
	if missing := copies*entries - elements; 2*missing > entries {
		return true, nil
	}
	select {
	case <-time.After(emptyingPause):
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	left := 0
	err := scan.Reader{}.Read(ctx, lease.Kernel, func(c scan.Chunk) error {
		left += c.Len
		return nil
	})
	return left < elements, err
}
