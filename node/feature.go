package node

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// feature is something that the event loop runs besides replication. The event loop names no feature:
// The function features lists them.
type feature interface {
	// subscribe adds the feature's functions to the hooks that it needs. New calls it once.
	subscribe(on *hooks)
}

// featureFunc is a feature that needs no type of its own.
type featureFunc func(on *hooks)

func (f featureFunc) subscribe(on *hooks) { f(on) }

// hooks are the points at which the event loop calls features. The functions of one hook run on the event
// loop, in the order of features, and for every map: a feature returns early from maps that do not use it.
// Times are on the boot clock.
type hooks struct {
	// The life of a map.
	added     hook[func(b *binding)]          // b is new; it may have no kernel map yet
	rebound   hook[func(b *binding)]          // b has another kernel map
	imported  hook[func(b *binding)]          // the first scan of its kernel map is over
	redefined hook[func(b *binding)]          // a reload changed the target or the meaning of b, see option.Parsed.SameMap
	removed   hook[func(b *binding)]          // b is forgotten
	reloaded  hook[func(ctx context.Context)] // another configuration is in force
	// takenOver runs when this host becomes active for b, and again when the entries that waited are written.
	takenOver hook[func(b *binding)]
	// keys selects the hooks that run for each key of b. It runs for a new map, after its options have
	// changed, and in selectKeys.
	keys hook[func(b *binding, on *keyHooks)]

	// Each iteration, in this order. saved, writing and executed run for each reconcile.Ready.
	handled  hook[func(b *binding)]                    // the event was passed to the maps
	saved    hook[func(b *binding, r reconcile.Ready)] // r.Save is on disk; nothing is sent or written yet
	writing  hook[func(b *binding, r reconcile.Ready)] // r.Write, which is not empty, goes to the kernel next
	executed hook[func(b *binding, r reconcile.Ready)] // all of r is done
	flushed  hook[func(b *binding)]                    // b has no further Ready
	finished hook[func() (again bool)]                 // no map has one; again: the feature has changed a map

	// Each second, in this order.
	tick     hook[func(now int64)]                                  // before the targets are checked
	checked  hook[func(b *binding)]                                 // the target of b, which had a kernel map, was checked
	maintain hook[func(ctx context.Context, b *binding, now int64)] // after all targets were checked

	// Questions to the features.
	fault        hook[func(b *binding) error] // why b is not served as configured; the first error counts
	needsBarrier hook[func(b *binding) bool]  // the capture watermark must advance each second, also without records

	// Reads of kernel maps.
	lookingUp hook[func(b *binding, keys []string)] // these unsettled keys are looked up next
	scanning  hook[func(b *binding) scanHooks]      // a scan begins
	// scanned runs after each regular or requested scan that has succeeded. What it returns, unless nil, runs beside the event loop.
	scanned hook[func(b *binding) func(context.Context)]
	// flushing runs beside the event loop, and must merge what programs have changed in some maps so far.
	flushing hook[func(ctx context.Context, some func(*binding) bool) error]
	// polling asks whether a feature wants to see the elements of a map every second; nil: not now. A poller
	// serves until the map is bound anew or cannot be read, and then ctx ends. Both must leave nothing to finish.
	polling hook[func(ctx context.Context, m lease) poller]
}

// keyHooks run for single keys, so each map has its own, and a map without them pays nothing.
type keyHooks struct {
	// deleting runs before the record of a delete is merged. first is the time of the iteration's first record.
	deleting hook[func(b *binding, key []byte, first, now int64)]
	// won runs when a local or remote change has become the entry in slot.
	won hook[func(b *binding, slot crdt.Slot, by origin)]
}

// scanHooks are what a feature wants of one scan. Each may be nil. Chunks are in shared form.
type scanHooks struct {
	read     func(ctx context.Context, c scan.Chunk) // beside the event loop, before compared
	compared func(c scan.Chunk)                      // on the event loop, after c was compared with the store
	done     func()                                  // on the event loop; not if the scan fails
}

// poller runs on the event loop before a read of hostmap.Map.Watched()[index].
type poller func(index int) pollHooks

// pollHooks are what a feature wants of one such read. They run beside the event loop. Chunks are in host form.
type pollHooks struct {
	read func(c scan.Chunk) error // If it is nil, the feature does not need this read.
	done func() error             // may be nil
}

// hook is the functions that subscribe to one point.
type hook[F any] []F

func (h *hook[F]) add(f F) { *h = append(*h, f) }

// selectKeys asks the features again which keyHooks a map needs.
func (on *hooks) selectKeys(b *binding) {
	b.on = keyHooks{}
	for _, f := range on.keys {
		f(b, &b.on)
	}
}

// firstFault returns the first error that a feature has with a map.
func (on *hooks) firstFault(b *binding) error {
	for _, f := range on.fault {
		if err := f(b); err != nil {
			return err
		}
	}
	return nil
}

// wantsBarrier reports whether any feature needs a barrier for a map.
func (on *hooks) wantsBarrier(b *binding) bool {
	return slices.ContainsFunc(on.needsBarrier, func(needs func(*binding) bool) bool { return needs(b) })
}

// origin is where a change comes from. It is zero for a local change that no hook saw.
type origin struct {
	from     string           // the member that sent it; empty for a local change
	captured *mapwatch.Change // what a hook saw, valid during the call; nil: no hook did
}
