package lifetime

import (
	"context"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/node/internal/feature"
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
	host   feature.Host
	kernel mapwatch.Kernel
	apply  func(b *feature.Map) // the timers of b have changed
	maps   map[*feature.Map]*timerEvidence
}

// timerEvidence is what is known of the timers in the kernel maps at one target.
type timerEvidence struct {
	target  string
	deletes bool          // a timer deletes its element
	hidden  bool          // this agent cannot read the programs or start timers
	retryAt int64         // boot: loaders load programs after their maps
	pause   time.Duration // before retryAt
}

func newImpliedTimers(host feature.Host, kernel mapwatch.Kernel, a *activity) *impliedTimers {
	return &impliedTimers{host, kernel, func(b *feature.Map) { b.State.SetOptions(a.rules(&b.Parsed)) }, make(map[*feature.Map]*timerEvidence)}
}

func (f *impliedTimers) Subscribe(on *feature.Hooks) {
	bound := func(b *feature.Map) { f.update(context.Background(), b, f.host.Now()) }
	on.Added.Add(bound)
	on.Rebound.Add(bound)
	on.Maintain.Add(f.update)
	on.Removed.Add(func(b *feature.Map) { delete(f.maps, b) })
}

// update gives the timers of b the idle time that its options and its programs imply at present.
func (f *impliedTimers) update(ctx context.Context, b *feature.Map, now int64) {
	m := b.Translation()
	if !m.MayImplyTimers() {
		return
	}
	e := f.maps[b]
	if e == nil || e.target != b.Target {
		e = &timerEvidence{target: b.Target}
		f.maps[b] = e
	}
	idle := b.ImpliedTimer()
	if f.host.Targets().IsKept(b.Name) { // its elements are in use because of others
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
func (f *impliedTimers) readPrograms(ctx context.Context, b *feature.Map, e *timerEvidence, now int64) {
	id := b.Kernel.IDs()[0]
	uses, err := f.kernel.Uses(ctx, []uint32{id})
	if errors.Is(err, mapwatch.ErrPermission) || errors.Is(err, mapwatch.ErrUnsupported) {
		f.giveUp(b, e, err)
	}
	e.deletes = sample.Does(sample.UsesOf(uses, id), code.DeletesByTimer)
	e.pause = min(max(2*e.pause, feature.Tick), rereadLimit)
	e.retryAt = now + int64(e.pause)
}

func (f *impliedTimers) giveUp(b *feature.Map, e *timerEvidence, why error) {
	e.hidden, e.deletes = true, false
	f.host.Log.Warn("the values of a map have a bpf_timer, and the agent leaves it alone", "map", b.Name, "why", why,
		"todo", "if that timer deletes its element, add timer="+b.IdleTimeout.String())
}
