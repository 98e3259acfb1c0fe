package lru

import (
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// sweeper is the feature that cleans up the fallback maps, into which the agent writes other hosts'
// entries (option "into"). It runs once, after the initial sync, and removes what the agent left
// there before its restart. It deletes each element whose entry is deleted. An element whose entry
// is unknown or dropped is deleted only if the map cannot evict. In an LRU map such an element
// stays: the kernel evicts it anyway, and it may be the last copy if the agent has lost its state.
type sweeper struct {
	host  feature.Host
	swept map[*feature.Map]*hostmap.Copies
}

// NewSweeper returns the feature that removes old elements from fallback maps.
func NewSweeper(host feature.Host) feature.Feature {
	return sweeper{host, make(map[*feature.Map]*hostmap.Copies)}
}

func (s sweeper) Subscribe(on *feature.Hooks) {
	on.Maintain.Add(s.sweep)
	on.Removed.Add(func(m *feature.Map) { delete(s.swept, m) })
}

func (s sweeper) sweep(ctx context.Context, m *feature.Map, _ int64) {
	copies, is := m.Kernel.(*hostmap.Copies)
	unswept := is && s.swept[m] != copies
	if !unswept || m.Stage != feature.Live || !s.host.Filled(m.Name) {
		return
	}
	s.swept[m] = copies
	bound := m.Lease(s.host.Loop.Call)
	into := m.Into
	s.host.Loop.Go(func() {
		for one, evicts := range copies.Into() {
			err := scan.Reader{}.Read(ctx, one, func(c scan.Chunk) error {
				return bound.Call(ctx, func() {
					var left []mapwatch.Op
					for i := range c.Len {
						e, known := m.State.Store.Get(c.Key(i))
						hasEntry := known && !e.IsDrop()
						deleted := hasEntry && e.Deleted
						wouldStay := !hasEntry && !evicts
						if deleted || wouldStay {
							left = append(left, mapwatch.Op{Key: c.Key(i), Delete: true})
						}
					}
					one.Apply(left)
				})
			})
			if err == nil || ctx.Err() != nil {
				continue
			}
			if !errors.Is(err, loop.ErrStopped) && !errors.Is(err, feature.ErrReplaced) {
				s.host.Log.Warn("old elements stay in a map", "map", m.Name, "into", into, "error", err)
			}
		}
	})
}
