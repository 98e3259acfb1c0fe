package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/internal/loop"
)

// Follow calls fn with each change that wins in a map from now on, local or remote, in the
// order of the merges. It ends when ctx does, and returns nil then, or when fn returns an
// error, and returns that. A change that loses to a newer entry is not reported.
// Change.Pending means that the kernel has not taken the entry.
//
// fn may block. Up to 4,096 changes, with 4 MiB of keys and values, wait for
// it. After that, the oldest are skipped, and Change.Lost counts them.
//
// While a map has a follower, the kernel records who writes to any of the maps
// (mapwatch.Watch.NameWriters). Without followers this costs nothing.
//
// Errors: ErrUnknownMap, ErrStopped, or why the map is no longer replicated: it has another
// layout, or was taken out of the configuration.
func (n *Node) Follow(ctx context.Context, mapName string, fn func(Change) error) error {
	f := inspect.NewFollower()
	var b *binding
	if err := n.maps.withMap(ctx, mapName, func(its *binding) error {
		b = its
		n.followers.add(b, f)
		return nil
	}); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer func() {
		_ = n.loop.Call(context.WithoutCancel(ctx), func() { n.followers.remove(b, f) }) // ErrStopped: there is nothing to undo
	}()
	return f.Run(ctx, mapName, n.loop.Done(), fn)
}

// followers is the feature that passes changes to the callers of Follow.
type followers struct {
	loop        *loop.Loop
	now         func() int64
	wall        func(boot int64) int64
	nameWriters func(on bool)

	on   *hooks
	maps map[*binding]*inspect.Feed // only those with followers
}

func (all *followers) subscribe(on *hooks) {
	all.on, all.maps = on, make(map[*binding]*inspect.Feed)
	on.keys.add(func(b *binding, on *keyHooks) {
		if to := all.maps[b]; to != nil {
			on.won.add(func(b *binding, slot crdt.Slot, by origin) { all.notice(to, b, slot, by) })
		}
	})
	on.flushed.add(func(b *binding) {
		if to := all.maps[b]; to != nil {
			to.Deliver(b.state)
		}
	})
	on.removed.add(func(b *binding) {
		if to := all.maps[b]; to != nil {
			to.End(b.gone)
		}
	})
}

// add adds a follower of a map.
func (all *followers) add(b *binding, f *inspect.Follower) {
	if all.maps[b] == nil {
		all.maps[b] = new(inspect.Feed)
		all.on.selectKeys(b)
		if len(all.maps) == 1 {
			all.nameWriters(true)
		}
	}
	all.maps[b].Add(f)
}

// remove undoes add.
func (all *followers) remove(b *binding, f *inspect.Follower) {
	if all.maps[b].Remove(f) > 0 {
		return
	}
	delete(all.maps, b)
	all.on.selectKeys(b)
	if len(all.maps) == 0 {
		all.nameWriters(false)
	}
}

// notice notes the entry in a slot, which has just won.
func (all *followers) notice(to *inspect.Feed, b *binding, slot crdt.Slot, by origin) {
	all.loop.Step()
	x := inspect.Notice{Copy: b.state.Backlog.Copy(slot), Slot: slot, From: by.from, Kernel: b.kernel, Declared: b.declared(), Merged: all.wall(all.now())}
	if by.captured != nil {
		x.SetWriter(by.captured)
	}
	b.counts.AddSum(&x.Copy)
	to.Note(b.state, x)
}
