package node

import (
	"context"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/node/internal/detect"
)

// ScanReport is the result of Node.Scan. The JSON names are a contract.
type ScanReport struct {
	Map        string  `json:"map"`
	Elements   int     `json:"elements"`    // in the kernel map
	Differed   uint64  `json:"differed"`    // keys that differed from the store, in a second read too
	Stamped    uint64  `json:"stamped"`     // of these: changes that no record had reported; they spread now
	Written    uint64  `json:"written"`     // of these: entries written to the kernel map
	DurationMS float64 `json:"duration_ms"` // since the request, with the scan that had to end first
}

// Scan compares a whole kernel map with the store. It blocks until every difference is
// settled. If a scan is running, Scan waits for it and then starts another; callers that
// wait at the same time share that one. If ctx ends, Scan returns and the scan goes on.
//
// A key may stay unsettled because a program overwrites it all the time. If no key was
// settled for settleWait, Scan reports without those that are left.
//
// Errors: ErrUnknownMap, ErrStopped, the cause of the end of ctx, or why the kernel map
// could not be read: there is none, it was replaced, or the kernel refused.
func (n *Node) Scan(ctx context.Context, mapName string) (ScanReport, error) {
	began := n.clock.now()
	var b *binding
	var request *detect.Request
	err := n.maps.withMap(ctx, mapName, func(its *binding) error {
		if b = its; b.Kernel == nil {
			return fmt.Errorf("scan map %s: it is not bound: %w", mapName, b.gone)
		}
		request = n.scanner.Request(context.WithoutCancel(ctx), b.scan)
		return nil
	})
	if err != nil {
		return ScanReport{}, err
	}
	select {
	case <-request.Done:
	case <-n.loop.Done():
		return ScanReport{}, ErrStopped
	case <-ctx.Done():
		return ScanReport{}, fmt.Errorf("scan map %s: stopped waiting; the scan goes on: %w", mapName, context.Cause(ctx))
	}
	if request.Err != nil {
		return ScanReport{}, fmt.Errorf("scan map %s: %w", mapName, request.Err)
	}
	f := &request.Findings
	var report ScanReport
	open, since := -1, int64(0)
	err = n.loop.WaitUntil(ctx, func() bool {
		b.State.Backlog.CountWritten(f)
		now := n.clock.now()
		if f.Open != open {
			open, since = f.Open, now
		}
		report = ScanReport{
			Map: mapName, Elements: f.Elements,
			Differed: f.Differed, Stamped: f.Stamped, Written: f.Written,
			DurationMS: phrase.Milliseconds(time.Duration(now - began)),
		}
		return open == 0 || now-since > int64(settleWait)
	})
	return report, err
}

// settleWait is how long Scan waits without any key being settled, before it reports without the unsettled keys.
const settleWait = 3 * time.Second
