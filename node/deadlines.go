package node

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	sweepSlots = 1024 // A sweep reads so many slots in one iteration, which takes some milliseconds.
	sweepPause = 9    // The next sweep waits so many times as long as the last one has occupied the event loop.
)

// deadlines is the feature that keeps expired connections from being restored. The rules are in node/reconcile/deadlines.go.
type deadlines struct {
	loop *loop.Loop
	view mapView

	restorer  reconcile.Restorer
	sweeping  bool
	nextSweep int64 // boot
}

func (f *deadlines) subscribe(on *hooks) {
	f.restorer.Lookup = f.lookUp
	on.finished.add(f.restore)
	on.maintain.add(f.startSweep)
	on.scanning.add(func(b *binding) scanHooks {
		if b.state.Deadlines.Refills() {
			f.sweepBeforeRefill(b)
		}
		return scanHooks{}
	})
}

// lookUp implements reconcile.Restorer.Lookup.
func (f *deadlines) lookUp(m *reconcile.Map, key []byte) (reconcile.Content, bool) {
	f.loop.Step()
	for _, b := range f.view.maps() {
		if b.state == m && b.kernel != nil {
			if found, err := b.kernel.Contents(key); err == nil && len(found) == 1 {
				return found[0], true
			}
		}
	}
	return reconcile.Content{}, false
}

// restore advances the connections that are being restored, and reports whether that has queued writes.
func (f *deadlines) restore() bool {
	for _, b := range f.view.maps() {
		f.restorer.Take(b.state)
	}
	if !f.restorer.Due() {
		return false
	}
	now := f.view.now()
	return f.restorer.Step(f.view.wall(now), now)
}

// governed returns the maps whose entries deadlines govern.
func (f *deadlines) governed() []*binding {
	return slices.DeleteFunc(slices.Clone(f.view.maps()), func(b *binding) bool { return !b.state.Deadlines.Applies() })
}

// sweepBeforeRefill keeps expired connections out of new kernel maps, as after a reboot. It does nothing unless all governed
// maps are new: no collector finds kept elements whose keeper is left out.
func (f *deadlines) sweepBeforeRefill(scanned *binding) {
	maps, now := f.governed(), f.view.now()
	if !slices.Contains(maps, scanned) || slices.ContainsFunc(maps, func(b *binding) bool { return !b.state.Deadlines.Refills() }) {
		return
	}
	for _, b := range maps {
		for slot := crdt.Slot(0); slot < b.state.Store.Slots(); slot += sweepSlots {
			f.loop.Step()
			f.restorer.Sweep(b.state, slot, slot+sweepSlots, f.view.wall(now), now)
		}
	}
	for _, b := range maps {
		b.state.Deadlines.EndSweep(now, now)
	}
}

// startSweep begins a sweep if b wants one. A sweep serves all maps.
func (f *deadlines) startSweep(ctx context.Context, b *binding, now int64) {
	if f.sweeping || now < f.nextSweep || b.kernel == nil || !b.state.Deadlines.WantsSweep() {
		return
	}
	f.sweeping = true
	f.loop.Go(func() {
		_ = f.sweep(ctx) // Both calls fail only if the node stops.
		_ = f.loop.Call(ctx, func() { f.sweeping = false })
	})
}

// sweep finds out which entries belong only to expired connections. It runs beside the event loop.
func (f *deadlines) sweep(ctx context.Context) error {
	var maps []*binding
	var began, busy int64
	err := f.loop.Call(ctx, func() {
		maps, began = f.governed(), f.view.now()
		for _, b := range maps {
			b.state.Deadlines.BeginSweep()
		}
	})
	if err != nil || len(maps) == 0 {
		return err
	}
	for _, b := range maps {
		for slot, more := crdt.Slot(0), true; more; slot += sweepSlots {
			if err := f.loop.Call(ctx, func() {
				now := f.view.now()
				if more = b.kernel != nil && b.state.Deadlines.Of != nil && slot < b.state.Store.Slots(); more {
					f.restorer.Sweep(b.state, slot, slot+sweepSlots, f.view.wall(now), now)
				}
				busy += f.view.now() - now
			}); err != nil {
				return err
			}
		}
	}
	return f.loop.Call(ctx, func() {
		for _, b := range maps {
			if b.kernel != nil {
				b.state.Deadlines.EndSweep(began, f.view.now())
			}
		}
		f.nextSweep = f.view.now() + sweepPause*busy
	})
}
