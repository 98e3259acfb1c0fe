package ports

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	tick     = time.Second // the interval between calls of Maintain
	cpuShare = 20          // Background work may use 1/cpuShare of the time.
)

// Replica gives Allocators access to the replication state of the map that it wraps.
type Replica interface {
	// Snapshot returns the current State, which is valid until the event loop continues. It is cheap.
	Snapshot() State
	// Filled reports whether the initial sync with the cluster is done.
	Filled() bool
	// Watermark returns the boot time before which the store has every change that programs made.
	Watermark() int64
	// Waiting reports why an entry is not in the kernel map: it is held back on standby until a
	// takeover, or its write is queued.
	Waiting(crdt.Slot) (held, queued bool)
	// HostKey and HostValue translate an entry into host form.
	HostKey(key []byte) []byte
	HostValue(value []byte) []byte
	// Replicates returns the name of the configured map, if any, that replicates the given bytes of
	// a kernel map's values.
	Replicates(mapID uint32, bytes schema.Counter) (name string, ok bool)
	// Call runs f on the event loop, unless the Allocators are no longer in use. Any goroutine may
	// call it.
	Call(f func())
}

// State is the state of a Replica.
type State struct {
	Self         string      // the ID of this member
	Store        *crdt.Store // read-only
	Live         bool        // whether the first scan has completed
	Standby      bool        // whether remote entries stay out of the kernel map until a takeover
	Held         int         // how many entries wait in the store for a takeover
	LocalChanges uint64      // how many changes programs of this host have made
	WallOffset   int64       // wall time minus boot time
}

// view combines a Replica with its Snapshot, for the duration of one method call on Allocators.
type view struct {
	Replica
	State
}

// entries yields all entries but tombstones.
func (v view) entries() iter.Seq[crdt.Entry] {
	return func(yield func(crdt.Entry) bool) {
		for e := range v.Store.All() {
			if !e.Deleted && !yield(e) {
				return
			}
		}
	}
}

// Allocators wraps a kernel map, in host form, whose elements use ports from pools and port
// counters. Apply and Close also update the pools. Only the event loop may call Apply and the
// methods declared here.
type Allocators struct {
	mapwatch.Map // the outermost pool, or inner if there is no pool
	inner        mapwatch.Map
	pools        []*pool // each wraps the next one
	counters     []*counterMap
}

// Config has the options of a map that concern its allocators.
type Config struct {
	Allocators []option.Allocator
	Types      string // the object file with the maps' types; "" uses the kernel's BTF
	Timers     bool   // whether timers that the agent has started can delete elements
	Takeover   bool   // whether the map can be on standby
}

// Open wraps m with its allocators. An allocator whose kernel map does not exist yet is no error.
// After an error, m is closed.
func Open(kernel mapwatch.Kernel, m mapwatch.Map, c Config) (*Allocators, error) {
	a := &Allocators{Map: m, inner: m}
	if err := a.open(kernel, c); err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

func (a *Allocators) open(kernel mapwatch.Kernel, c Config) error {
	if shape := a.Shape(); shape.IsArray() || shape.CPUs > 0 {
		return fmt.Errorf("%w: free is for hash maps, whose elements come and go; this one is of type %s", option.ErrConfig, shape.Type)
	}
	types, typesErr := typesOf(a.inner, c.Types)
	for _, spec := range c.Allocators {
		port := portField{}
		err := typesErr
		if err == nil {
			port, err = types.port(spec.Port, spec.When)
		}
		if err != nil {
			return fmt.Errorf("%w: free %s: %w", option.ErrConfig, spec.Target, err)
		}
		if spec.IsCounter() {
			err = a.addCounter(&counterMap{kernel: kernel, spec: spec, port: port, typesFile: c.Types, elements: a.inner}, types)
		} else {
			err = a.addPool(&pool{Map: a.Map, kernel: kernel, spec: spec, port: port, swapped: types.swapped(spec.Port)}, c)
		}
		if err != nil {
			return fmt.Errorf("free %s: %w", spec.Target, err)
		}
	}
	return nil
}

// Unwrap returns the underlying kernel map if m is an Allocators, and otherwise m.
func Unwrap(m mapwatch.Map) mapwatch.Map {
	if a, ok := m.(*Allocators); ok {
		return a.inner
	}
	return m
}

// Apply implements mapwatch.Map.
func (a *Allocators) Apply(ops []mapwatch.Op) {
	a.Map.Apply(ops)
	if slices.ContainsFunc(ops, func(op mapwatch.Op) bool { return !op.Delete && op.Err == nil }) {
		for _, c := range a.counters {
			c.adopt()
		}
	}
}

// Close implements mapwatch.Map.
func (a *Allocators) Close() (err error) {
	for _, c := range a.counters {
		err = errors.Join(err, c.close())
	}
	return errors.Join(err, a.Map.Close())
}

// Follow updates the allocators for the entries that have just changed. Call it after their writes
// to the kernel. received is whether the entries came from another member.
func (a *Allocators) Follow(r Replica, changed []crdt.Slot, received bool) {
	v := view{r, r.Snapshot()}
	for _, p := range a.pools {
		p.follow(v, changed)
		p.sweepWhenIdle(r)
	}
	for _, c := range a.counters {
		c.follow(v, changed, received)
	}
}

// Maintain does the background work. Call it each second. It also reopens an allocator whose kernel
// map was replaced.
func (a *Allocators) Maintain(r Replica) {
	v := view{r, r.Snapshot()}
	for _, p := range a.pools {
		p.holdAll(v)
	}
	for _, p := range a.pools {
		p.maintain(tick / cpuShare / time.Duration(len(a.pools)))
		// sweepWhenIdle detects new pending ports by comparing with this count, so the count must
		// fall when ports are resolved.
		p.idle.pending = min(p.idle.pending, len(p.pending))
	}
	for _, p := range a.pools {
		p.endInheritance(v)
		p.validate(v)
		p.scheduleSteps(r)
	}
	for _, c := range a.counters {
		c.maintain(v)
	}
}

// Sweep starts to remove all ports in use from the pools, without a CPU budget, as a takeover
// requires. A large queue takes several iterations of the event loop, see Sweeping.
func (a *Allocators) Sweep(r Replica) {
	for _, p := range a.pools {
		p.startSweep(r, false)
	}
}

// Sweeping reports whether a sweep is still running.
func (a *Allocators) Sweeping() bool {
	return slices.ContainsFunc(a.pools, func(p *pool) bool { return p.list != nil && p.rotation.sweep.left > 0 })
}

// Settled reports whether every pool has been initialized, and no port still waits to be removed
// from a pool or returned to it.
func (a *Allocators) Settled() bool {
	return !slices.ContainsFunc(a.pools, func(p *pool) bool { return !p.started || len(p.pending) > 0 })
}

// NeedsWatermark reports whether Replica.Watermark should advance each second, even on an idle
// host. Port counters need that to tell which of their recent allocations are already in the store.
func (a *Allocators) NeedsWatermark() bool { return len(a.counters) > 0 }

// Problem says why programs may allocate ports in use, or returns nil.
func (a *Allocators) Problem() error {
	var all []error
	for _, p := range a.pools {
		all = append(all, p.problem())
	}
	for _, c := range a.counters {
		if c.err != nil {
			all = append(all, fmt.Errorf("free: %w", c.err))
		}
	}
	return errors.Join(all...)
}

// mapTypes are the types of a kernel map, in host form.
type mapTypes struct{ key, value schema.Type }

// typesOf returns the types of m from an object file, or from the kernel if file is empty.
func typesOf(m mapwatch.Map, file string) (mapTypes, error) {
	key, value, err := option.HostTypes(option.MapConfig{MapOptions: option.MapOptions{Types: file}}, m)
	return mapTypes{key, value}, err
}

func (t mapTypes) reference(text string) (*schema.Reference, error) {
	return schema.CompileReference(text, t.key, t.value)
}

// port compiles the expression of a port, and the condition under which an element has one.
func (t mapTypes) port(text, when string) (port portField, err error) {
	port.text = text
	port.Reference, err = t.reference(text)
	if err == nil && when != "" {
		port.when, err = schema.CompileWhen(when, t.key, t.value)
	}
	return port, err
}

// swapped compiles a port expression with the opposite byte order. The result has a nil Reference
// if that fails.
func (t mapTypes) swapped(text string) portField {
	parts := strings.Split(text, "+")
	for i, part := range parts {
		if name, ok := strings.CutPrefix(part, "ntohs("); ok {
			parts[i] = strings.TrimSuffix(name, ")")
		} else if r, err := t.reference(part); err == nil && r.Bytes() == 2 && !strings.HasPrefix(part, "0x") {
			parts[i] = "ntohs(" + part + ")"
		}
	}
	port, _ := t.port(strings.Join(parts, "+"), "")
	return port
}

// portField says which elements of a map have a port, and where.
type portField struct {
	*schema.Reference
	text string
	when schema.When
}

// in returns the port of an element, or "" if it has none.
func (f portField) in(key, value []byte) string {
	if !f.when.Holds(key, value) {
		return ""
	}
	return string(f.Append(nil, key, value))
}
