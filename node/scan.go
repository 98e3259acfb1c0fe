package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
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
		request = n.scanner.Request(context.WithoutCancel(ctx), b.scan, true)
		return nil
	})
	if err != nil {
		return ScanReport{}, err
	}
	return n.awaitScan(ctx, mapName, b, request, began)
}

// Flush reads this host's kernel maps, and blocks until the Node has noticed all that programs
// changed before the call, also through a pointer. It does not wait for other members. Unlike Scan,
// Flush stays within the CPU budget of scans, and concurrent callers share their reads.
//
// It reads the other maps even if one fails. The errors are those of Scan, or that the Node is still
// binding a map.
func (n *Node) Flush(ctx context.Context) error {
	var waits []func() error
	var errs []error
	if err := n.loop.Call(ctx, func() {
		for b := range n.maps.withKernel() {
			switch name := b.Name; {
			case b.Stage == feature.Leaving:
			case b.Stage != feature.Live || b.Replaced:
				errs = append(errs, fmt.Errorf("scan map %s: the agent is still binding it; try again", name))
			default:
				request := n.scanner.Request(context.WithoutCancel(ctx), b.scan, false)
				waits = append(waits, func() error {
					_, err := n.awaitScan(ctx, name, b, request, 0)
					return err
				})
			}
		}
	}); err != nil {
		return err
	}
	for _, wait := range waits {
		errs = append(errs, wait())
	}
	read := n.clock.now()
	return cmp.Or(append(errs, n.loop.WaitUntil(ctx, func() bool {
		n.capture.Barrier()
		return n.capture.Reached(read)
	}))...)
}

// endRest blocks until the store has the changes that programs made while a map's scans rested.
func (n *Node) endRest(ctx context.Context, mapName string) error {
	var b *binding
	var request *detect.Request
	err := n.maps.withMap(ctx, mapName, func(its *binding) error {
		b = its
		request = n.scanner.EndRest(context.WithoutCancel(ctx), b.scan)
		return nil
	})
	if request != nil {
		_, err = n.awaitScan(ctx, mapName, b, request, 0)
	}
	return err
}

// lastRead reads the live maps before a stop. It does not wait for a read that hangs in the kernel,
// because the member must still send what it has, and leave.
func (n *Node) lastRead(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lastReadTimeout)
	defer cancel()
	read := make(chan error, 1)
	if err := n.loop.Call(ctx, func() {
		n.loop.Go(func() { read <- n.scanner.Flush(ctx, func(b *feature.Map) bool { return b.Stage == feature.Live }) })
	}); err != nil {
		return err
	}
	select {
	case err := <-read:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitScan waits for a scan that was requested at the boot time began, and for the lookups that
// confirm its differences.
func (n *Node) awaitScan(ctx context.Context, mapName string, b *binding, request *detect.Request, began int64) (ScanReport, error) {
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
	err := n.loop.WaitUntil(ctx, func() bool {
		b.State.CountWritten(f)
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
