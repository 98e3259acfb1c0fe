package lifetime

import (
	"context"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// With MapOptions.IdleTimeout, the agent manages the bpf_timer in each element as if
// MapOptions.Timer were set (see timers.go), but only if that timer deletes its element. A timer
// could also sweep a table or reset a counter. Managing it would break that, because the agent
// replaces the timer's callback with its own. So the agent reads the code of the programs, and
// leaves the timers alone unless the code shows the delete.
//
// After its start, the agent drops the capabilities that it needs to read programs. So when a
// loader replaces the kernel map, the agent keeps what it has learned about the old one.
//
// HAZARD: a loader may replace the map with one of the same sizes, whose timers do not delete. The
// agent then still manages those timers until it restarts.

// maxProgramRetry is the longest time between two attempts to find the programs that use a map.
const maxProgramRetry = time.Minute

// impliedTimers is the feature that makes the agent manage the timers that delete their elements.
type impliedTimers struct {
	host   feature.Host
	kernel mapwatch.Kernel
	apply  func(m *feature.Map) // apply updates the rules of m after the idle time of its timers has changed.
	maps   map[*feature.Map]*timerEvidence
}

// timerEvidence is what the programs' code has shown about a map's timers. It holds for any kernel
// map that appears at the same target, such as a pin.
type timerEvidence struct {
	target  string
	deletes bool          // The programs' code shows that a timer deletes its element.
	hidden  bool          // This agent cannot read the programs, or cannot start timers.
	retryAt int64         // The programs are read again at this boot time, because a loader may load them later than their maps.
	pause   time.Duration // pause is the wait before retryAt. It doubles with each attempt.
}

func newImpliedTimers(host feature.Host, kernel mapwatch.Kernel, a *activity) *impliedTimers {
	return &impliedTimers{host, kernel, func(m *feature.Map) { m.State.SetOptions(a.rules(&m.Parsed)) }, make(map[*feature.Map]*timerEvidence)}
}

func (f *impliedTimers) Subscribe(on *feature.Hooks) {
	// The binder has had the programs of a new kernel map analyzed, so that read does not block.
	bound := func(m *feature.Map) { f.update(m, f.host.Now(), f.readPrograms) }
	on.Begun.Add(bound)
	on.Maintain.Add(func(_ context.Context, m *feature.Map, now int64) { f.update(m, now, f.startRead) })
	on.Removed.Add(func(m *feature.Map) { delete(f.maps, m) })
}

// update decides whether the agent manages the timers of m, and sets how long an element may be
// idle before its timer deletes it. It calls read if the programs are due to be read.
func (f *impliedTimers) update(m *feature.Map, now int64, read func(*feature.Map, *timerEvidence)) {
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
	undecided := !e.deletes && !e.hidden
	if idle > 0 && undecided && now >= e.retryAt {
		e.pause = min(max(2*e.pause, feature.Tick), maxProgramRetry)
		e.retryAt = now + int64(e.pause)
		read(m, e)
	}
	if !e.deletes || idle == fields.TimerIdle() {
		return
	}
	if err := fields.ImplyTimers(idle); err != nil {
		f.leaveAlone(m, e, err)
	}
	f.apply(m)
}

// readPrograms finds out whether the timers of m delete their elements. It can block for a second
// for each program that the kernel has not analyzed before.
func (f *impliedTimers) readPrograms(m *feature.Map, e *timerEvidence) {
	id := m.Kernel.IDs()[0]
	uses, err := f.kernel.Uses(context.Background(), []uint32{id})
	f.note(m, e, sample.UsesOf(uses, id), err)
}

// startRead is readPrograms beside the event loop. The next update applies the result.
func (f *impliedTimers) startRead(m *feature.Map, e *timerEvidence) {
	id := m.Kernel.IDs()[0]
	f.host.Loop.Go(func() {
		ctx, cancel := f.host.Loop.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		uses, err := f.kernel.Uses(ctx, []uint32{id})
		_ = f.host.Loop.Call(ctx, func() { // A later update reads again.
			if f.maps[m] == e {
				f.note(m, e, sample.UsesOf(uses, id), err)
			}
		})
	})
}

// note records the result of a read of the programs.
func (f *impliedTimers) note(m *feature.Map, e *timerEvidence, uses []code.Use, err error) {
	if errors.Is(err, mapwatch.ErrPermission) || errors.Is(err, mapwatch.ErrUnsupported) {
		f.leaveAlone(m, e, err)
	}
	e.deletes = e.deletes || sample.Does(uses, code.DeletesByTimer)
}

func (f *impliedTimers) leaveAlone(m *feature.Map, e *timerEvidence, why error) {
	e.hidden = true
	e.deletes = false
	ignored := status.Finding{Code: status.CodeTimerIgnored, Map: m.Name, Evidence: "map " + m.Name + ": its values have a bpf_timer, and the agent leaves it alone",
		Remedy: "if that timer deletes its element, add timer=" + m.IdleTimeout.String()}
	f.host.Board.Set(ignored, "why", why)
}
