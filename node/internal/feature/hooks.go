package feature

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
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

// Hooks are the points at which the event loop calls features. The functions of one hook run in the
// order in which they were added. They run for every map, so a feature returns early from maps that
// do not use it.
type Hooks struct {
	// Opened runs once in node.New, when the maps are open and the state is restored. The cluster
	// is not open yet.
	Opened Hook[func()]

	// These hooks follow the life of a map.
	Added Hook[func(m *Map)] // The map is new, and has not begun yet.
	// Begun runs when the map has got a new State, with or without a kernel map, and when the set of its
	// inner maps has changed.
	Begun    Hook[func(m *Map)]
	Imported Hook[func(m *Map)] // The first scan of the map's kernel map has ended.
	// Redefined runs when a reload has changed where the kernel map is found (the target), or how the
	// agent interprets its bytes (the meaning). option.Parsed.SameMap lists the options that count.
	Redefined Hook[func(m *Map)]
	Removed   Hook[func(m *Map)]              // The Node has forgotten the map.
	Reloaded  Hook[func(ctx context.Context)] // Another configuration is in force.
	// TakenOver runs when this host changes from standby to active for a map. It runs again once
	// the entries that were held back on standby are in the kernel map.
	TakenOver Hook[func(m *Map)]
	// Keys lets a feature subscribe to the KeyHooks of one map. It runs for a new map, after a
	// map's options have changed, and whenever SelectKeys is called.
	Keys Hook[func(m *Map, on *KeyHooks)]

	// These hooks run in this order at the end of each iteration of the event loop, unless the
	// iteration was a mere loop.Loop.Visit. After Host.Confine, they run only for some maps. All
	// but Handled can also run earlier in the iteration, and more than once.
	//
	// A reconcile.Ready lists what to save, send and write for one map. Saved, Writing and Executed run
	// once for each Ready. A map whose counters are summed across hosts has a second store for the
	// counts. Saved and Executed also run for that store, with a Map that Added never announces.
	Handled  Hook[func(m *Map)]                    // The iteration's event has been passed to the maps.
	Saved    Hook[func(m *Map, r reconcile.Ready)] // The entries in r.Save are on disk. Nothing has been sent or written yet.
	Writing  Hook[func(m *Map, r reconcile.Ready)] // r.Write is not empty, and goes to the kernel next.
	Executed Hook[func(m *Map, r reconcile.Ready)] // All of r has been carried out.
	Flushed  Hook[func(m *Map)]                    // The map has nothing left to save, send or write.
	Finished Hook[func() (again bool)]             // Flushed has run for those maps. A feature that changes a map here returns true.

	// These hooks run once in each Tick, in this order. Checked is skipped while the kernel hooks
	// are being attached anew.
	Tick     Hook[func(now int64)]                              // The Node is about to check for new or replaced kernel maps.
	Checked  Hook[func(m *Map)]                                 // The Node has checked whether m's kernel map was replaced.
	Maintain Hook[func(ctx context.Context, m *Map, now int64)] // The Node has finished that check for all maps.

	// Fault returns why a map is not served as configured, or nil. The status shows the first error.
	Fault Hook[func(m *Map) error]
	// NeedsBarrier reports whether a feature waits for the time up to which all records of the
	// kernel hooks have arrived (the watermark). The Node then requests the records in each Tick (a
	// barrier), so that this time advances even on an idle host.
	NeedsBarrier Hook[func(m *Map) bool]

	// LookingUp runs just before the Node looks up some unsettled keys (keys whose value is
	// uncertain) in the kernel map.
	LookingUp Hook[func(m *Map, keys []string)]
	// NeedsFullScan reports whether a feature must see the unchanged elements, too, in the regular
	// scan that is about to begin.
	NeedsFullScan Hook[func(m *Map) bool]
	// Scanning runs when a full scan begins.
	Scanning Hook[func(m *Map) ScanHooks]
	// Scanned runs after each regular or requested scan that has succeeded. If it returns a
	// function, that function then runs in the background.
	Scanned Hook[func(m *Map) func(context.Context)]
}

// KeyHooks run for single keys. Each map has its own, so a map without them pays nothing.
type KeyHooks struct {
	// Deleting runs before the store gets a delete that a kernel hook has recorded. The argument
	// first is the boot time of the first record that this iteration handles.
	Deleting Hook[func(m *Map, key []byte, first, now int64)]
	// Won runs when a local or remote change has won against the store's previous version of a key,
	// and is now the entry in slot.
	Won Hook[func(m *Map, slot crdt.Slot, by Origin)]
}

// Origin says where a change comes from. It is zero for a local change that no kernel hook has
// recorded.
type Origin struct {
	From     string           // From is the member that sent the change, or empty for a local change.
	Captured *mapwatch.Change // Captured is the kernel's record, or nil. It is valid only during the call.
}

// ScanHooks are the functions that a feature wants called during one full scan, which reads the
// kernel map in chunks. Each function may be nil. The chunks are in shared form, as the store has
// keys and values.
type ScanHooks struct {
	Read     func(ctx context.Context, c scan.Chunk) // Read runs in the background, before Compared.
	Compared func(c scan.Chunk)                      // Compared runs on the event loop, once c has been compared with the store.
	Done     func()                                  // Done runs on the event loop, unless the scan has failed.
}

// CountingScan describes a scan that feeds the counters of a map.
type CountingScan struct {
	Changes bool // It is a change scan.
	Awaited bool // A caller waits until all that programs have counted so far is published.
}

// CountHooks connect one scan of a map with the feature that keeps its counters. The functions run
// on the event loop, as in loop.Loop.Visit: they save and send their counts themselves.
type CountHooks struct {
	// Recounts has the keys, in host form and end to end, whose elements a change scan must pass
	// even if they look unchanged. All says that it must pass every element.
	Recounts []byte
	All      bool
	// Whole says that Read must get all that the scan passes, however long that takes. Otherwise
	// the counters of a very busy map take turns.
	Whole bool
	// Read gets elements whose counters may have changed, in host form.
	Read func(c scan.Chunk)
	// Done follows the last Read, unless the scan has failed. It runs again in further iterations,
	// with the same argument, until it has finished.
	Done func(CountsRead) (finished bool)
}

// CountsRead says which elements CountHooks.Read has got during a scan.
type CountsRead struct {
	// All says that the scan has passed every element. Otherwise Gone has the keys that have left the
	// kernel map, and perhaps others.
	All  bool
	Gone []byte
	// Took reports whether it was the turn of a key in host form. Read has got no other keys.
	Took func(key []byte) bool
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

// WantsFullScan reports whether any feature needs a full scan, see NeedsFullScan.
func (on *Hooks) WantsFullScan(m *Map) bool {
	return slices.ContainsFunc(on.NeedsFullScan, func(needs func(*Map) bool) bool { return needs(m) })
}

// WantsBarrier reports whether any feature needs the kernel hooks' records requested in each Tick,
// see NeedsBarrier.
func (on *Hooks) WantsBarrier(m *Map) bool {
	return slices.ContainsFunc(on.NeedsBarrier, func(needs func(*Map) bool) bool { return needs(m) })
}
