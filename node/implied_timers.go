package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// MapOptions.IdleTimeout implies MapOptions.Timer if the bpf_timer in an element deletes that element. Only the code of
// the programs shows that. A timer can also sweep a table or reset a counter, and the agent's callback would break
// both. So without that evidence, the agent leaves the timers alone.
//
// The command drops the capabilities for reading programs after its start. So the evidence outlasts the kernel map.
//
// HAZARD: a loader replaces the map with one of the same sizes, whose timers no longer delete. The agent manages these
// until it restarts.

// rereadLimit is the longest time between two attempts to find the programs.
const rereadLimit = time.Minute

// impliedTimers is the feature that makes the agent manage such timers.
type impliedTimers struct {
	view   mapView
	kernel mapwatch.Kernel
	log    *slog.Logger
	apply  func(b *binding) // the timers of b have changed
	maps   map[*binding]*timerEvidence
}

// timerEvidence is what is known of the timers in the kernel maps at one target.
type timerEvidence struct {
	target  string
	deletes bool          // a timer deletes its element
	hidden  bool          // this agent cannot read the programs or start timers
	retryAt int64         // boot: loaders load programs after their maps
	pause   time.Duration // before retryAt
}

func newImpliedTimers(view mapView, kernel mapwatch.Kernel, log *slog.Logger, a *activity) *impliedTimers {
	return &impliedTimers{view, kernel, log, func(b *binding) { b.state.SetOptions(a.rules(&b.Parsed)) }, make(map[*binding]*timerEvidence)}
}

func (f *impliedTimers) subscribe(on *hooks) {
	bound := func(b *binding) { f.update(context.Background(), b, f.view.now()) }
	on.added.add(bound)
	on.rebound.add(bound)
	on.maintain.add(f.update)
	on.removed.add(func(b *binding) { delete(f.maps, b) })
}

// update gives the timers of b the idle time that its options and its programs imply at present.
func (f *impliedTimers) update(ctx context.Context, b *binding, now int64) {
	m := b.translation()
	if !m.MayImplyTimers() {
		return
	}
	e := f.maps[b]
	if e == nil || e.target != b.Target {
		e = &timerEvidence{target: b.Target}
		f.maps[b] = e
	}
	idle := b.ImpliedTimer()
	if f.view.targets().IsKept(b.Name) { // its elements are in use because of others
		idle = 0
	}
	if idle > 0 && !e.deletes && !e.hidden && now >= e.retryAt {
		f.readPrograms(ctx, b, e, now)
	}
	if !e.deletes || idle == m.TimerIdle() {
		return
	}
	if err := m.ImplyTimers(idle); err != nil {
		f.giveUp(b, e, err)
	}
	f.apply(b)
}

// readPrograms can block for a second for each program that uses the map, the first time that it finds the program.
func (f *impliedTimers) readPrograms(ctx context.Context, b *binding, e *timerEvidence, now int64) {
	id := b.kernel.IDs()[0]
	uses, err := f.kernel.Uses(ctx, []uint32{id})
	if errors.Is(err, mapwatch.ErrPermission) || errors.Is(err, mapwatch.ErrUnsupported) {
		f.giveUp(b, e, err)
	}
	e.deletes = sample.Does(sample.UsesOf(uses, id), code.DeletesByTimer)
	e.pause = min(max(2*e.pause, tick), rereadLimit)
	e.retryAt = now + int64(e.pause)
}

func (f *impliedTimers) giveUp(b *binding, e *timerEvidence, why error) {
	e.hidden, e.deletes = true, false
	f.log.Warn("the values of a map have a bpf_timer, and the agent leaves it alone", "map", b.Name, "why", why,
		"todo", "if that timer deletes its element, add timer="+b.IdleTimeout.String())
}
