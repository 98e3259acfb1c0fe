package node

import (
	"context"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// lastReadStage says how far the last read of a kernel map has come, which a loader has replaced.
type lastReadStage uint8

const (
	lastReadNone    lastReadStage = iota
	lastReadRunning               // The binding keeps its kernel map meanwhile.
	lastReadFailed                // The read has ended, and may have missed changes.
	lastReadDone
)

// readReplaced reads the replaced kernel maps of these bindings a last time, in the background, and
// then binds their successors together. Otherwise what programs have changed since the latest scan
// would be lost. The successors wait for lastReadTimeout at most.
func (bd *binder) readReplaced(ctx context.Context, replaced []*binding) {
	if len(replaced) == 0 {
		return
	}
	selected := func(m *feature.Map) bool {
		return slices.ContainsFunc(replaced, func(b *binding) bool { return &b.Map == m })
	}
	bd.loop.Go(func() {
		limited, cancel := bd.loop.WithTimeout(ctx, lastReadTimeout)
		defer cancel()
		err := bd.scanner.FlushReplaced(limited, selected)
		if ctx.Err() != nil || errors.Is(err, ErrStopped) {
			return
		}
		_ = bd.loop.Call(ctx, func() {
			for _, b := range replaced {
				bd.endLastRead(b, err)
			}
			bd.bindDue(ctx)
		})
	})
}

// endLastRead notes the result of the last read, unless a reload has reopened the map meanwhile.
func (bd *binder) endLastRead(b *binding, err error) {
	switch {
	case b.lastRead != lastReadRunning:
	case err != nil:
		bd.log.Warn("the last changes of a replaced map may be lost", "map", b.Name, "error", err)
		b.lastRead = lastReadFailed
	default:
		b.lastRead = lastReadDone
	}
}
