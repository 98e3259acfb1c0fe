package node

import (
	"context"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/ports"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// portsFeature connects package ports to the event loop.
type portsFeature struct {
	self       string
	wall       func(boot int64) int64
	filled     func(name string) bool
	watermark  func(*binding) int64 // see ports.Replica
	withKernel func() iter.Seq[*binding]
	call       func(context.Context, func()) error
}

func (f *portsFeature) subscribe(on *hooks) {
	on.executed.add(func(b *binding, r reconcile.Ready) {
		if a := hostmap.Allocators(b.kernel); a != nil {
			a.Follow(portsReplica{f, b, a}, r.Save, r.From != "")
		}
	})
	maintain := func(b *binding) {
		if a := hostmap.Allocators(b.kernel); a != nil {
			a.Maintain(portsReplica{f, b, a})
		}
	}
	on.imported.add(maintain) // before a delete arrives: its tombstone does not say which port a restored entry had
	on.checked.add(maintain)
	on.takenOver.add(func(b *binding) {
		if a := hostmap.Allocators(b.kernel); a != nil {
			a.Sweep(portsReplica{f, b, a})
		}
	})
	on.needsBarrier.add(func(b *binding) bool {
		a := hostmap.Allocators(b.kernel)
		return a != nil && a.NeedsWatermark()
	})
	on.fault.add(portsProblem)
}

// sweepsPorts reports whether ports in use are still leaving the pools of b, after a takeover. b may be nil.
func sweepsPorts(b *binding) bool {
	if b == nil {
		return false
	}
	a := hostmap.Allocators(b.kernel)
	return a != nil && a.Sweeping()
}

// portsProblem says why programs may allocate ports that elements of b use, or returns nil.
func portsProblem(b *binding) error {
	if a := hostmap.Allocators(b.kernel); a != nil {
		return a.Problem()
	}
	return nil
}

// portsReplica implements ports.Replica for one map.
type portsReplica struct {
	*portsFeature
	b          *binding
	allocators *ports.Allocators
}

func (r portsReplica) Snapshot() ports.State {
	return ports.State{
		Self: r.self, Store: r.b.state.Store, Live: r.b.stage == live, WallOffset: r.wall(0),
		Standby: r.b.state.Standby.On(), Held: r.b.state.Backlog.Held(), LocalChanges: r.b.state.Counters.Local,
	}
}

func (r portsReplica) Filled() bool                  { return r.filled(r.b.Name) }
func (r portsReplica) Watermark() int64              { return r.watermark(r.b) }
func (r portsReplica) HostKey(key []byte) []byte     { return r.b.translation().ShowKey(key) }
func (r portsReplica) HostValue(value []byte) []byte { return r.b.translation().ShowValue(value) }

func (r portsReplica) Waiting(slot crdt.Slot) (held, queued bool) {
	if r.b.state.Backlog.HoldsBack(slot) {
		return true, false
	}
	queued, _ = r.b.state.Backlog.Lacks(slot)
	return false, queued
}

func (r portsReplica) Replicates(mapID uint32, field schema.Counter) (name string, ok bool) {
	for b := range r.withKernel() {
		if !slices.Contains(b.kernel.IDs(), mapID) {
			continue
		}
		t := b.translation()
		if t == nil {
			return b.Name, true
		}
		local := t.Schema().Value.Keep(nil, make([]byte, t.Schema().Value.Bytes()), nil)
		if slices.ContainsFunc(local[field.At:][:field.Bytes], func(mask byte) bool { return mask != 0xff }) {
			return b.Name, true
		}
	}
	return "", false
}

func (r portsReplica) Call(f func()) {
	_ = r.call(context.Background(), func() { // it fails only if the Node has stopped
		if hostmap.Allocators(r.b.kernel) == r.allocators {
			f()
		}
	})
}
