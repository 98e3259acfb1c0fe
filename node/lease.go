package node

import (
	"cmp"
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
)

// lease is a map as it was bound at one moment, for work beside the event loop.
type lease struct {
	run     func(context.Context, func()) error
	b       *binding
	kernel  hostmap.Map
	rebinds uint64
}

// lease must be called on the event loop. run is its method Call, or Visit for work that leaves nothing to finish.
func (b *binding) lease(run func(context.Context, func()) error) lease {
	return lease{run, b, b.kernel, b.scan.rebinds}
}

// call runs f on the event loop. It returns errReplaced if the map was bound anew since the lease
// began, or is about to be (capture.replaced).
func (m lease) call(ctx context.Context, f func()) error {
	replaced := errReplaced
	err := m.run(ctx, func() {
		if !m.b.capture.replaced && m.b.kernel == m.kernel && m.b.scan.rebinds == m.rebinds {
			replaced = nil
			f()
		}
	})
	return cmp.Or(err, replaced)
}

// callTimed is call for work with a CPU budget. It adds to waited how long the call took beyond f, which gets the boot time.
func (m lease) callTimed(ctx context.Context, now func() int64, waited *time.Duration, f func(now int64)) error {
	began, ran := now(), int64(0)
	err := m.call(ctx, func() {
		start := now()
		f(start)
		ran = now() - start
	})
	*waited += time.Duration(now() - began - ran)
	return err
}
