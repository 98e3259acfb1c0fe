package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/node/internal/feature"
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
	return n.FollowAfter(ctx, mapName, func() error { return nil }, fn)
}

// FollowAfter is like Follow, but calls first once the changes are being queued, and before fn. If
// first reads Entries, the changes that follow bring those entries up to date, unless Change.Lost
// is set. Some changes may repeat what first has read. An error of first ends FollowAfter.
func (n *Node) FollowAfter(ctx context.Context, mapName string, first func() error, fn func(Change) error) error {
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
	if err := first(); err != nil && ctx.Err() == nil {
		return err
	}
	return f.Run(ctx, mapName, n.loop.Done(), fn)
}

// followers is the feature that passes changes to the callers of Follow.
type followers struct {
	loop        *loop.Loop
	now         func() int64
	wall        func(boot int64) int64
	nameWriters func(on bool)

	on   *feature.Hooks
	maps map[*feature.Map]*feed // only those with followers
}

// feed passes the changes of one map to its followers.
type feed struct {
	inspect.Feed
	of *binding
}

func (all *followers) Subscribe(on *feature.Hooks) {
	all.on, all.maps = on, make(map[*feature.Map]*feed)
	on.Keys.Add(func(b *feature.Map, on *feature.KeyHooks) {
		if to := all.maps[b]; to != nil {
			on.Won.Add(func(b *feature.Map, slot crdt.Slot, by feature.Origin) { all.notice(to, slot, by) })
		}
	})
	on.Flushed.Add(func(b *feature.Map) {
		if to := all.maps[b]; to != nil {
			to.Deliver(b.State)
		}
	})
	on.Removed.Add(func(b *feature.Map) {
		if to := all.maps[b]; to != nil {
			to.End(to.of.gone)
		}
	})
}

// add adds a follower of a map.
func (all *followers) add(b *binding, f *inspect.Follower) {
	if all.maps[&b.Map] == nil {
		all.maps[&b.Map] = &feed{of: b}
		all.on.SelectKeys(&b.Map)
		if len(all.maps) == 1 {
			all.nameWriters(true)
		}
	}
	all.maps[&b.Map].Add(f)
}

// remove undoes add.
func (all *followers) remove(b *binding, f *inspect.Follower) {
	if all.maps[&b.Map].Remove(f) > 0 {
		return
	}
	delete(all.maps, &b.Map)
	all.on.SelectKeys(&b.Map)
	if len(all.maps) == 0 {
		all.nameWriters(false)
	}
}

// notice notes the entry in a slot, which has just won.
func (all *followers) notice(to *feed, slot crdt.Slot, by feature.Origin) {
	b := to.of
	all.loop.Step()
	x := inspect.Notice{Copy: b.State.Backlog.Copy(slot), Slot: slot, From: by.From, Kernel: b.Kernel, Declared: b.DeclaredKey(), Merged: all.wall(all.now())}
	if by.Captured != nil {
		x.SetWriter(by.Captured)
	}
	b.counts.AddSum(&x.Copy)
	to.Note(b.State, x)
}
