package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
)

// replica is the replicator as package gossip sees it (gossip.Replica). The cluster's goroutines
// call its methods, which run on the event loop and block until it is done. Only Store is for the event loop itself.
type replica struct {
	rp     *replicator
	onLoop bool // the caller is on the event loop, see Together
}

// with calls f with the store of that name. It must run on the event loop.
func (r replica) with(name string, f func(ledger)) error {
	l := r.rp.maps.ledger(name)
	if l == nil {
		return fmt.Errorf("map %s is not replicated here", name)
	}
	f(l)
	return nil
}

// visit runs f with the store of that name on the event loop. f must cause nothing that would have to be saved, sent or written to
// the kernel.
func (r replica) visit(ctx context.Context, name string, f func(ledger)) (err error) {
	if r.onLoop {
		return r.with(name, f)
	}
	stopped := r.rp.loop.Visit(ctx, func() { err = r.with(name, f) })
	return cmp.Or(stopped, err)
}

// Together runs fn on the event loop.
func (r replica) Together(ctx context.Context, fn func(gossip.Stores)) error {
	return r.rp.loop.Visit(ctx, func() { fn(replica{rp: r.rp, onLoop: true}) })
}

// Merge merges entries of another member. It returns when those that won are on disk, spread and applied; this slows down a
// member that sends too fast. It releases the event loop after each feature.MergeLimit entries, or up to overlapLimit in a plain
// map. Merge does not retain the slice or its bytes. It returns tombstones for the sender, for entries whose keys the cluster has
// deleted and forgotten, unless the map has lately refused entries from the future.
func (r replica) Merge(ctx context.Context, name string, from gossip.Sender, entries []crdt.Entry) (deleted []crdt.Entry, err error) {
	for {
		merge := func(l ledger) {
			handled, tombstones := r.rp.merge(l, from, entries)
			entries, deleted = entries[handled:], append(deleted, tombstones...)
		}
		stopped := r.rp.loop.CallSoon(ctx, r.rp.catchUp, func() { err = r.with(name, merge) })
		if err = cmp.Or(stopped, err); err != nil || len(entries) == 0 {
			return deleted, err
		}
	}
}

// catchUp processes the queued records of local changes before another member's entries are merged. Otherwise an older remote
// entry could overwrite a program's newer write, which would then exist only as a record. Unless the capture is pinned, a kill
// would lose that record. catchUp does not wait for records that are still in the kernel's ring buffer.
func (rp *replicator) catchUp() { rp.takeBatches(applyLimit, rp.capture.queued()...) }

// Idle reports whether the event loop is between two iterations.
func (r replica) Idle() bool { return r.rp.loop.Idle() }

// Learn merges what another member reported of its progress. See crdt.Store.Learn.
func (r replica) Learn(ctx context.Context, name string, report crdt.Report, complete bool) error {
	return r.visit(ctx, name, func(l ledger) { r.rp.progress.learn(l, report, complete) })
}

// Read calls fn with the store of a map. fn must not keep it.
func (r replica) Read(ctx context.Context, name string, fn func(*crdt.Store)) error {
	return r.visit(ctx, name, func(l ledger) { fn(l.store()) })
}

// Store returns the store of a map that the event loop spreads changes of. Other goroutines use Read.
func (r replica) Store(name string) *crdt.Store { return r.rp.maps.ledger(name).store() }

// Inspect is Read with a function that reports why the kernel map lacks an entry.
func (r replica) Inspect(ctx context.Context, name string, fn func(*crdt.Store, func(crdt.Slot) (pending, evicted bool))) error {
	return r.visit(ctx, name, func(l ledger) {
		lacks := func(crdt.Slot) (pending, evicted bool) { return false, false }
		if b, isMap := l.(*binding); isMap {
			lacks = b.State.Backlog.Lacks
		}
		fn(l.store(), lacks)
	})
}

// Copy returns what this member has of a key.
func (r replica) Copy(ctx context.Context, name string, key []byte) (gossip.Copy, error) {
	l, err := r.rp.copyOf(ctx, name, key)
	return l.Own, err
}

// View returns a summary of each map of known type and sizes, in the order of the configuration.
func (r replica) View(ctx context.Context) (maps []gossip.MapView, err error) {
	err = r.rp.loop.Call(ctx, func() {
		for _, c := range r.rp.maps.targets {
			if b := r.rp.maps.byName[c.Name]; b != nil {
				v := gossip.MapView{Name: b.Name, Digest: b.State.Store.Digest()}
				v.Entries, v.Tombstones = b.State.Store.Len()
				v.Pending, _ = b.State.Backlog.Pending()
				mode, _ := r.rp.capture.modeOf(b)
				v.NoticeDelay, _ = b.scan.NoticeDelays(mode, r.rp.clock.now())
				maps = append(maps, v)
			}
		}
	})
	return maps, err
}
