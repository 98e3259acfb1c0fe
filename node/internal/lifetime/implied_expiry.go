package lifetime

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// markSlots is how many slots of a store a mark phase reads in one iteration, which takes about a
// millisecond.
const markSlots = 4096

// impliedExpiry is the feature that follows links when the agent deletes a connection that no
// program will delete, for example because its owner is absent. The option idle-timeout implies
// such deletes. Several connections can share a dependent, so a mark phase, as in a garbage
// collector, first marks the dependents that other parents still need. The rules are in
// internal/conn/implied_expiry.go.
type impliedExpiry struct {
	host  feature.Host
	links *linkFollower

	marking bool
}

func (f *impliedExpiry) Subscribe(on *feature.Hooks) {
	on.Saved.Add(func(m *feature.Map, r reconcile.Ready) {
		for _, e := range r.TimedOut {
			f.release(m, e, f.host.Now())
		}
	})
	on.Maintain.Add(f.startMarkPhase)
}

// release tells the direct and indirect dependents of e, an entry of m, that their parent is gone.
func (f *impliedExpiry) release(m *feature.Map, e crdt.Entry, now int64) {
	for to, key := range f.links.dependents(m, e) {
		if dependent, follow := to.State.Conns.ImpliedExpiry.Release(key, now); follow {
			f.release(to, dependent, now)
		}
	}
}

// mark marks the direct and indirect dependents of e, an entry of m that stays, as still needed.
func (f *impliedExpiry) mark(m *feature.Map, e crdt.Entry, began, wall, now int64) {
	for to, key := range f.links.dependents(m, e) {
		if dependent, follow := to.State.Conns.ImpliedExpiry.Mark(key, began, wall, now); follow {
			f.mark(to, dependent, began, wall, now)
		}
	}
}

// startMarkPhase begins a mark phase if m needs one. A mark phase serves all maps, and only one
// runs at a time.
func (f *impliedExpiry) startMarkPhase(ctx context.Context, m *feature.Map, now int64) {
	if f.marking || !m.State.Conns.ImpliedExpiry.WantsMarkPhase() {
		return
	}
	var maps []feature.Lease
	for _, m := range f.host.Maps() {
		if m.Kernel != nil {
			maps = append(maps, m.Lease(f.host.Loop.Call))
		}
	}
	f.marking = true
	f.host.Loop.Go(func() {
		err := f.markAll(ctx, maps, now)
		_ = f.host.Loop.Call(ctx, func() {
			f.marking = false
			if err != nil {
				return // The next scan requests another mark phase.
			}
			for _, lease := range maps {
				lease.Map.State.Conns.ImpliedExpiry.Marked(now)
			}
		})
	})
}

// markAll marks the dependents of all entries that stay in these maps. It runs in the background.
func (f *impliedExpiry) markAll(ctx context.Context, maps []feature.Lease, began int64) error {
	for _, lease := range maps {
		for slot, more := crdt.Slot(0), true; more; {
			err := lease.Call(ctx, func() {
				now := f.host.Now()
				wall := f.host.Wall(now)
				slots := lease.Map.State.Store.Slots()
				if len(lease.Map.Links) == 0 {
					slots = 0
				}
				for end := min(slot+markSlots, slots); slot < end; slot++ {
					if e, root := lease.Map.State.Conns.ImpliedExpiry.IsRoot(slot, wall, now); root {
						f.mark(lease.Map, e, began, wall, now)
					}
				}
				more = slot < slots
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
