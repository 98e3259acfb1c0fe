package feature

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Feature is work that the event loop does besides replication.
type Feature interface {
	// Subscribe adds the feature's functions to the hooks that it needs. node.New calls it once.
	Subscribe(on *Hooks)
}

// Func is a Feature that needs no type of its own.
type Func func(on *Hooks)

// Subscribe calls f.
func (f Func) Subscribe(on *Hooks) { f(on) }

// Hooks are the points at which the event loop calls features. The functions of one hook run in the order in which they
// were added. They run for every map, so a feature returns early from maps that do not use it.
type Hooks struct {
	// These hooks follow the life of a map.
	Added     Hook[func(m *Map)]              // The map is new. It may have no kernel map yet.
	Rebound   Hook[func(m *Map)]              // The map has got another kernel map, or has reopened the same one.
	Imported  Hook[func(m *Map)]              // The first scan of the map's kernel map has ended.
	Redefined Hook[func(m *Map)]              // A reload has changed the map's target or meaning, see option.Parsed.SameMap.
	Removed   Hook[func(m *Map)]              // The Node has forgotten the map.
	Reloaded  Hook[func(ctx context.Context)] // Another configuration is in force.
	// TakenOver runs when this host becomes active for a map, and again once the entries that waited are written.
	TakenOver Hook[func(m *Map)]
	// Keys selects a map's KeyHooks. It runs for a new map, after a map's options have changed, and in SelectKeys.
	Keys Hook[func(m *Map, on *KeyHooks)]

	// These hooks run in this order at the end of each iteration, except for a loop.Loop.Visit. All but Handled can also
	// run earlier in the iteration, and more than once. Saved, Writing and Executed run once for each reconcile.Ready. Saved
	// and Executed also run for the store of a map's counts, which is a Map that Added never announces.
	Handled  Hook[func(m *Map)]                    // The iteration's event has been passed to the maps.
	Saved    Hook[func(m *Map, r reconcile.Ready)] // r.Save is on disk, and nothing has been sent or written yet.
	Writing  Hook[func(m *Map, r reconcile.Ready)] // r.Write is not empty, and goes to the kernel next.
	Executed Hook[func(m *Map, r reconcile.Ready)] // All of r has been carried out.
	Flushed  Hook[func(m *Map)]                    // The map has no further Ready.
	Finished Hook[func() (again bool)]             // No map has a Ready. A feature returns true if it has changed a map.

	// These hooks run once in each Tick, in this order. Checked is skipped while the kernel hooks are being attached anew.
	Tick     Hook[func(now int64)]                              // The Node is about to check where the targets lead.
	Checked  Hook[func(m *Map)]                                 // The Node has checked the target of a map that had a kernel map.
	Maintain Hook[func(ctx context.Context, m *Map, now int64)] // The Node has checked all targets.

	// Fault returns why a map is not served as configured, or nil. The status shows the first error.
	Fault Hook[func(m *Map) error]
	// NeedsBarrier reports whether the capture's watermark must advance in each Tick, even without records.
	NeedsBarrier Hook[func(m *Map) bool]

	// LookingUp runs just before the Node looks up some unsettled keys in the kernel map.
	LookingUp Hook[func(m *Map, keys []string)]
	// Scanning runs when a full scan begins.
	Scanning Hook[func(m *Map) ScanHooks]
	// Scanned runs after each regular or requested scan that has succeeded. A result that is not nil runs in the background.
	Scanned Hook[func(m *Map) func(context.Context)]
	// Flushing runs in the background. It must merge all that programs have changed so far in the selected maps.
	Flushing Hook[func(ctx context.Context, selected func(*Map) bool) error]
	// Polling asks whether a feature wants to see a map's elements each second, and runs again while it returns nil. It runs
	// only for Live maps that have a Translation. A Poller serves until the map is bound anew or cannot be read, and then ctx
	// ends. Neither the hook nor the Poller may change an entry.
	Polling Hook[func(ctx context.Context, m Lease) Poller]
}

// KeyHooks run for single keys. Each map has its own, so a map without them pays nothing.
type KeyHooks struct {
	// Deleting runs before the record of a delete is merged. first is the time of the iteration's first record.
	Deleting Hook[func(m *Map, key []byte, first, now int64)]
	// Won runs when a local or remote change has become the entry in slot.
	Won Hook[func(m *Map, slot crdt.Slot, by Origin)]
}

// Origin says where a change comes from. It is zero for a local change that no kernel hook has recorded.
type Origin struct {
	From     string           // From is the member that sent the change, or empty for a local change.
	Captured *mapwatch.Change // Captured is the kernel's record, or nil. It is valid only during the call.
}

// ScanHooks are what a feature wants of one full scan. Each function may be nil. Chunks are in shared form.
type ScanHooks struct {
	Read     func(ctx context.Context, c scan.Chunk) // Read runs in the background, before Compared.
	Compared func(c scan.Chunk)                      // Compared runs on the event loop, once c has been compared with the store.
	Done     func()                                  // Done runs on the event loop, unless the scan has failed.
}

// Poller runs on the event loop before each poll of the kernel map hostmap.Map.Watched()[index].
type Poller func(index int) PollHooks

// PollHooks are what a feature wants of one poll. They run in the background. Chunks are in host form.
type PollHooks struct {
	Read func(c scan.Chunk) error // Read is nil if the feature does not need this poll.
	Done func() error             // Done runs after the last chunk. It may be nil.
}

// Hook holds the functions that have subscribed to one point of the event loop.
type Hook[F any] []F

// Add subscribes f.
func (h *Hook[F]) Add(f F) { *h = append(*h, f) }

// SelectKeys asks the features again which KeyHooks a map needs.
func (on *Hooks) SelectKeys(m *Map) {
	m.Hooks = KeyHooks{}
	for _, f := range on.Keys {
		f(m, &m.Hooks)
	}
}

// FirstFault returns the first error that a feature reports for a map, or nil.
func (on *Hooks) FirstFault(m *Map) error {
	for _, f := range on.Fault {
		if err := f(m); err != nil {
			return err
		}
	}
	return nil
}

// WantsBarrier reports whether any feature needs the capture's watermark to advance for a map.
func (on *Hooks) WantsBarrier(m *Map) bool {
	return slices.ContainsFunc(on.NeedsBarrier, func(needs func(*Map) bool) bool { return needs(m) })
}
