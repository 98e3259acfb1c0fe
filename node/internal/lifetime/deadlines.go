package lifetime

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	sweepSlots = 1024 // A sweep reads this many slots in one iteration, which takes some milliseconds.
	sweepPause = 9    // The next sweep waits this many times as long as the last one has occupied the event loop.
)

// deadlines is the feature that keeps the agent from restoring connections that have expired. Some
// programs store a deadline in each connection, and run a collector that deletes the connection
// after it. A dependent has no deadline and does not name its parents, so a sweep reads all parents
// to find out whether a live one needs it. The rules are in internal/conn/deadlines.go.
type deadlines struct {
	host feature.Host

	restorer  conn.Restorer
	sweeping  bool
	nextSweep int64 // No sweep begins before this boot time.
}

func (f *deadlines) Subscribe(on *feature.Hooks) {
	f.restorer.Lookup = f.lookUp
	on.Flushed.Add(func(m *feature.Map) { f.restorer.Take(m.State.Conns) })
	on.Finished.Add(f.restore)
	on.Maintain.Add(f.startSweep)
	on.Scanning.Add(func(m *feature.Map) feature.ScanHooks {
		if m.State.Conns.Deadlines.Refills() {
			f.host.Widen()
			f.sweepBeforeRefill(m)
		}
		return feature.ScanHooks{}
	})
}

// lookUp reads a key from the kernel map that belongs to conns, for the Restorer. The result may
// say that the key is absent. lookUp returns false if the map cannot be read, or the key has
// several values, such as one for each CPU.
func (f *deadlines) lookUp(conns *conn.Conns, key []byte) (engine.Content, bool) {
	f.host.Loop.Step()
	for _, m := range f.host.Maps() {
		if m.State.Conns == conns && m.Kernel != nil {
			if found, err := m.Kernel.Contents(key); err == nil && len(found) == 1 {
				return found[0], true
			}
		}
	}
	return engine.Content{}, false
}

// restore lets the Restorer decide which removed elements to write back, and reports whether that
// has queued writes.
func (f *deadlines) restore() bool {
	if !f.restorer.Due() {
		return false
	}
	f.host.Widen() // The Restorer has one queue for all maps.
	now := f.host.Now()
	return f.restorer.Step(f.host.Wall(now), now)
}

// governed returns the maps whose entries are subject to deadlines.
func (f *deadlines) governed() []*feature.Map {
	return slices.DeleteFunc(slices.Clone(f.host.Maps()), func(m *feature.Map) bool { return !m.State.Conns.Deadlines.Applies() })
}

// sweepBeforeRefill keeps expired connections out of new kernel maps that the agent is about to
// fill from its stores, as after a reboot. It does nothing unless all maps with deadlines, and
// those of their dependents, are new. Otherwise a dependent could stay in an old map without its
// parent, and the program's collector finds dependents only through their parents.
func (f *deadlines) sweepBeforeRefill(scanned *feature.Map) {
	maps := f.governed()
	now := f.host.Now()
	if !slices.Contains(maps, scanned) || slices.ContainsFunc(maps, func(m *feature.Map) bool { return !m.State.Conns.Deadlines.Refills() }) {
		return
	}
	for _, m := range maps {
		for slot := crdt.Slot(0); slot < m.State.Store.Slots(); slot += sweepSlots {
			f.host.Loop.Step()
			f.restorer.Sweep(m.State.Conns, slot, slot+sweepSlots, f.host.Wall(now), now)
		}
	}
	for _, m := range maps {
		m.State.Conns.Deadlines.EndSweep(now, now)
	}
}

// startSweep begins a sweep if m needs one. A sweep serves all maps.
func (f *deadlines) startSweep(ctx context.Context, m *feature.Map, now int64) {
	maySweep := !f.sweeping && now >= f.nextSweep
	if !maySweep || m.Kernel == nil || !m.State.Conns.Deadlines.WantsSweep() {
		return
	}
	f.sweeping = true
	f.host.Loop.Go(func() {
		_ = f.sweep(ctx) // Both sweep and Loop.Call fail only if the node stops.
		_ = f.host.Loop.Call(ctx, func() { f.sweeping = false })
	})
}

// sweep finds out which entries belong only to expired connections. It runs in the background.
func (f *deadlines) sweep(ctx context.Context) error {
	var maps []*feature.Map
	var began, busy int64
	err := f.host.Loop.Call(ctx, func() {
		maps = f.governed()
		began = f.host.Now()
		for _, m := range maps {
			m.State.Conns.Deadlines.BeginSweep()
		}
	})
	if err != nil || len(maps) == 0 {
		return err
	}
	for _, m := range maps {
		for slot, more := crdt.Slot(0), true; more; slot += sweepSlots {
			if err := f.host.Loop.Call(ctx, func() {
				now := f.host.Now()
				more = m.Kernel != nil && m.State.Values.Deadline != nil && slot < m.State.Store.Slots()
				if more {
					f.restorer.Sweep(m.State.Conns, slot, slot+sweepSlots, f.host.Wall(now), now)
				}
				busy += f.host.Now() - now
			}); err != nil {
				return err
			}
		}
	}
	return f.host.Loop.Call(ctx, func() {
		for _, m := range maps {
			if m.Kernel != nil {
				m.State.Conns.Deadlines.EndSweep(began, f.host.Now())
			}
		}
		f.nextSweep = f.host.Now() + sweepPause*busy
	})
}
