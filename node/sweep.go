package node

import (
	"context"
	"errors"
	"log/slog"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// sweeper is the feature that deletes what an earlier run has left in the maps of Into, and no entry stands for.
// It does so once, when the store has all that the cluster knows. Keys that no member knows stay in
// an LRU map, which evicts them by itself: an agent that lost its state may be the last one.
type sweeper struct {
	loop   *loop.Loop
	log    *slog.Logger
	filled func(name string) bool
	swept  map[*binding]*hostmap.Copies
}

func (s sweeper) subscribe(on *hooks) {
	on.maintain.add(s.sweep)
	on.removed.add(func(b *binding) { delete(s.swept, b) })
}

func (s sweeper) sweep(ctx context.Context, b *binding, _ int64) {
	m, is := b.kernel.(*hostmap.Copies)
	if !is || s.swept[b] == m || b.stage != live || !s.filled(b.Name) {
		return
	}
	s.swept[b] = m
	bound, into := b.lease(s.loop.Call), b.Into
	s.loop.Go(func() {
		for one, evicts := range m.Into() {
			err := scan.Reader{}.Read(ctx, one, func(c scan.Chunk) error {
				return bound.call(ctx, func() {
					var left []mapwatch.Op
					for i := range c.Len {
						if e, known := b.state.Store.Get(c.Key(i)); (!known || reconcile.Dropped(e)) && !evicts || known && e.Deleted && !reconcile.Dropped(e) {
							left = append(left, mapwatch.Op{Key: c.Key(i), Delete: true})
						}
					}
					one.Apply(left)
				})
			})
			if err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) && !errors.Is(err, errReplaced) {
				s.log.Warn("old elements stay in a map", "map", b.Name, "into", into, "error", err)
			}
		}
	})
}
