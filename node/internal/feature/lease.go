package feature

import (
	"cmp"
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/internal/hostmap"
)

// ErrReplaced means that a Lease has ended, because the kernel map was replaced or reopened, or
// Map.EndLeases was called.
var ErrReplaced = errors.New("the map was replaced or got other options meanwhile; try again")

// Lease lets background work use a map safely. It ends when the Node opens another kernel map for
// it, or when a reload changes how the agent interprets the map's bytes. The work may read Kernel
// at any time, and may use Map only inside Call.
type Lease struct {
	Map    *Map
	Kernel hostmap.Map
	// OfReplaced makes the lease valid in spite of Map.Replaced, for the last read of the kernel map.
	OfReplaced bool

	run        func(context.Context, func()) error
	generation uint64
}

// Lease returns a lease of the map with its present kernel map. Call it on the event loop. The
// function run is how Lease.Call gets onto the event loop: loop.Loop.Call, or the cheaper
// loop.Loop.Visit for work that changes no entry.
func (m *Map) Lease(run func(context.Context, func()) error) Lease {
	return Lease{Map: m, Kernel: m.Kernel, run: run, generation: m.generation}
}

// EndLeases makes all leases of the map fail from now on, even if the map keeps its kernel map.
func (m *Map) EndLeases() { m.generation++ }

// Call runs f on the event loop. If the lease has ended, or the Node knows that the kernel map has
// been replaced, Call returns ErrReplaced instead.
func (l Lease) Call(ctx context.Context, f func()) error {
	replaced := ErrReplaced
	err := l.run(ctx, func() {
		isIgnored := l.Map.Replaced && !l.OfReplaced
		if !isIgnored && l.Map.Kernel == l.Kernel && l.Map.generation == l.generation {
			replaced = nil
			f()
		}
	})
	return cmp.Or(err, replaced)
}
