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

// MapOptions.IdleTimeout implies MapOptions.Timer if the bpf_timer in an element deletes that element. Only the code of the
// programs shows what a timer does. A timer can also sweep a table or reset a counter, and the agent's callback would break both.
// So without evidence from the code, the agent leaves the timers alone.
//
// The agent drops the capabilities for reading programs after its start. So it keeps the evidence when a loader replaces the
// kernel map.
//
// HAZARD: a loader replaces the map with one of the same sizes, whose timers no longer delete. The agent manages them
// until it restarts.

// maxProgramRetry is the longest time between two attempts to find the programs that use a map.
const maxProgramRetry = time.Minute

// impliedTimers is the feature that makes the agent manage the timers that delete their elements.
type impliedTimers struct {
	host   feature.Host
	kernel mapwatch.Kernel
	apply  func(m *feature.Map) // apply updates the rules of m after the idle time of its timers has changed.
	maps   map[*feature.Map]*timerEvidence
}

// timerEvidence is what is known of the timers in the kernel maps at one target.
type timerEvidence struct {
	target  string
	deletes bool          // A timer deletes its element.
	hidden  bool          // This agent cannot read the programs, or cannot start timers.
	retryAt int64         // The next attempt is at this boot time. Loaders load programs after their maps.
	pause   time.Duration // pause is the wait before retryAt. It doubles with each attempt.
}

func newImpliedTimers(host feature.Host, kernel mapwatch.Kernel, a *activity) *impliedTimers {
	return &impliedTimers{host, kernel, func(m *feature.Map) { m.State.SetOptions(a.rules(&m.Parsed)) }, make(map[*feature.Map]*timerEvidence)}
}

func (f *impliedTimers) Subscribe(on *feature.Hooks) {
	bound := func(m *feature.Map) { f.update(context.Background(), m, f.host.Now()) }
	on.Added.Add(bound)
	on.Rebound.Add(bound)
	on.Maintain.Add(f.update)
	on.Removed.Add(func(m *feature.Map) { delete(f.maps, m) })
}

// update gives the timers of m the idle time that the map's options and programs imply at present.
func (f *impliedTimers) update(ctx context.Context, m *feature.Map, now int64) {
	fields := m.Translation()
	if !fields.MayImplyTimers() {
		return
	}
	e := f.maps[m]
	if e == nil || e.target != m.Target {
		e = &timerEvidence{target: m.Target}
		f.maps[m] = e
	}
	idle := m.ImpliedTimer()
	if f.host.Targets().IsKept(m.Name) { // A dependent lives as long as its parents, not by a timer.
		idle = 0
	}
	if idle > 0 && !e.deletes && !e.hidden && now >= e.retryAt {
		f.readPrograms(ctx, m, e, now)
	}
	if !e.deletes || idle == fields.TimerIdle() {
		return
	}
	if err := fields.ImplyTimers(idle); err != nil {
		f.leaveAlone(m, e, err)
	}
	f.apply(m)
}

// readPrograms finds out whether the timers of m delete their elements. It can block for a second for each program that it has
// not read before.
func (f *impliedTimers) readPrograms(ctx context.Context, m *feature.Map, e *timerEvidence, now int64) {
	id := m.Kernel.IDs()[0]
	uses, err := f.kernel.Uses(ctx, []uint32{id})
	if errors.Is(err, mapwatch.ErrPermission) || errors.Is(err, mapwatch.ErrUnsupported) {
		f.leaveAlone(m, e, err)
	}
	e.deletes = sample.Does(sample.UsesOf(uses, id), code.DeletesByTimer)
	e.pause = min(max(2*e.pause, feature.Tick), maxProgramRetry)
	e.retryAt = now + int64(e.pause)
}

func (f *impliedTimers) leaveAlone(m *feature.Map, e *timerEvidence, why error) {
	e.hidden, e.deletes = true, false
	f.host.Log.Warn("the values of a map have a bpf_timer, and the agent leaves it alone", "map", m.Name, "why", why,
		"todo", "if that timer deletes its element, add timer="+m.IdleTimeout.String())
}
