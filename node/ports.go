package node

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/ports"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// portsFeature keeps programs from allocating the ports that replicated connections use. It
// connects package ports to the event loop.
type portsFeature struct {
	host      feature.Host
	watermark func(*feature.Map) int64 // see ports.Replica
}

func (f *portsFeature) Subscribe(on *feature.Hooks) {
	on.Executed.Add(func(b *feature.Map, r reconcile.Ready) {
		if a := hostmap.Allocators(b.Kernel); a != nil {
			a.Follow(portsReplica{f, b, a}, r.Save, r.From != "")
		}
	})
	maintain := func(b *feature.Map) {
		if a := hostmap.Allocators(b.Kernel); a != nil {
			a.Maintain(portsReplica{f, b, a})
		}
	}
	// This must run before any delete: a tombstone has no value, so the port of a restored entry
	// would be unknown afterwards.
	on.Imported.Add(maintain)
	on.Checked.Add(maintain)
	on.TakenOver.Add(func(b *feature.Map) {
		if a := hostmap.Allocators(b.Kernel); a != nil {
			a.Sweep(portsReplica{f, b, a})
		}
	})
	on.NeedsBarrier.Add(func(b *feature.Map) bool {
		a := hostmap.Allocators(b.Kernel)
		return a != nil && a.NeedsWatermark()
	})
}

// sweepsPorts reports whether, after a takeover, the agent is still removing the ports in use from
// the program's pools of free ports. b may be nil.
func sweepsPorts(b *binding) bool {
	if b == nil {
		return false
	}
	a := hostmap.Allocators(b.Kernel)
	return a != nil && a.Sweeping()
}

// portsProblem says why programs may allocate ports that elements of b use, or returns nil.
func portsProblem(b *feature.Map) error {
	if a := hostmap.Allocators(b.Kernel); a != nil {
		return a.Problem()
	}
	return nil
}

// portsReplica implements ports.Replica for one map.
type portsReplica struct {
	*portsFeature
	b          *feature.Map
	allocators *ports.Allocators
}

func (r portsReplica) Snapshot() ports.State {
	return ports.State{
		Self: r.host.Self, Store: r.b.State.Store, Live: r.b.Stage == feature.Live, WallOffset: r.host.Wall(0),
		Standby: r.b.State.Standby.On(), Held: r.b.State.Backlog.Held(), LocalChanges: r.b.State.Counters.Local,
	}
}

func (r portsReplica) Filled() bool                  { return r.host.Filled(r.b.Name) }
func (r portsReplica) Watermark() int64              { return r.watermark(r.b) }
func (r portsReplica) HostKey(key []byte) []byte     { return r.b.Translation().ShowKey(key) }
func (r portsReplica) HostValue(value []byte) []byte { return r.b.Translation().ShowValue(value) }

func (r portsReplica) Waiting(slot crdt.Slot) (held, queued bool) {
	if r.b.State.Backlog.HoldsBack(slot) {
		return true, false
	}
	queued, _ = r.b.State.Backlog.Lacks(slot)
	return false, queued
}

func (r portsReplica) Replicates(mapID uint32, field schema.Counter) (name string, ok bool) {
	for _, b := range r.host.Maps() {
		if b.Kernel == nil || !slices.Contains(b.Kernel.IDs(), mapID) {
			continue
		}
		t := b.Translation()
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
	_ = r.host.Loop.Call(context.Background(), func() { // it fails only if the Node has stopped
		if hostmap.Allocators(r.b.Kernel) == r.allocators {
			f()
		}
	})
}
