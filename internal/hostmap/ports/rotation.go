package ports

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/throttle"
)

// A rotation costs two system calls for each free port. So one iteration of the event loop rotates
// only rotateStep ports, and maintenance, sweeps and the validation share these steps.

// rotation holds the work that remains for later calls of step.
type rotation struct {
	// until is the value of pool.rotated at which the whole list has been seen once. Maintenance
	// ends there, even if more ports have to be removed by then.
	until     int
	budget    time.Duration // the time that maintenance may still spend
	sweep     sweep
	scheduled bool // whether a step is queued on the event loop
}

// sweep is one pass through the free list without a time budget. It takes out the ports that may be
// in use, and leaves the final decision about each to maintenance.
//
// A sweep does not stop at the last such port. The other host allocates the ports behind that one
// next, and stopping would leave them at the head of this host's queue too.
type sweep struct {
	left  int    // how many ports remain to be rotated; 0 if no sweep is running
	first string // the first free port seen; the sweep ends early when that port reappears
	idle  bool   // whether a pause in new connections started the sweep, which makes it subject to a CPU limit
}

// rotating reports whether another step is due.
func (p *pool) rotating() bool {
	r := &p.rotation
	return p.list != nil && (r.sweep.left > 0 || p.validation.samples != nil || len(p.pending) > 0 && r.budget > 0 && p.rotated < r.until)
}

// step rotates at most rotateStep ports of a queue. An error ends the maintenance.
func (p *pool) step() {
	r := &p.rotation
	for passed := 0; p.rotating(); {
		ports := min(rotateStep, p.list.Shape().MaxEntries)
		began := time.Now()
		passed += ports
		if passed > rotateStep {
			return
		}
		p.list.rotate(p, ports, p.notePassed)
		took := time.Since(began)
		r.budget -= took
		if r.sweep.idle {
			p.idle.throttle.Charge(began, took)
		}
		r.sweep.left -= ports
		if r.sweep.left <= 0 {
			r.sweep = sweep{}
		}
		if p.err != nil {
			r.budget = 0
		}
		// sweepWhenIdle detects new pending ports by comparing with this count, so the count must
		// fall when ports are resolved.
		p.idle.pending = min(p.idle.pending, len(p.pending))
		p.finishValidation()
	}
	r.budget = 0 // Maintenance is finished. With budget left, the steps of a later sweep would resume it.
}

// notePassed records that the free list had a port. The check of the option "free" looks for its
// sample ports that way, and a sweep ends when its first free port comes round again.
func (p *pool) notePassed(port string) {
	if p.validation.samples[port] != "" {
		p.validation.listed[port] = true
	}
	if s := &p.rotation.sweep; s.left > 0 {
		if _, pending := p.pending[port]; pending {
			return
		}
		if port == s.first {
			s.left = 0
		}
		s.first = cmp.Or(s.first, port)
	}
}

// scheduleSteps runs the steps that are due, each in its own iteration. It does not block.
func (p *pool) scheduleSteps(r Replica) {
	if p.rotation.scheduled || !p.rotating() {
		return
	}
	p.rotation.scheduled = true
	go r.Call(func() {
		p.rotation.scheduled = false
		p.step()
		p.scheduleSteps(r)
	})
}

// exposed reports whether the free list may still contain a port that is in use.
func (p *pool) exposed() bool {
	for _, w := range p.pending {
		if w.why != portReleased && (!w.aside || w.twice || w.why == portReturned) {
			return true
		}
	}
	return false
}

// startSweep begins a pass through the whole free list if the list may contain a port in use, and takes
// the first step. idle is whether a pause in new connections triggered it, rather than a takeover.
func (p *pool) startSweep(r Replica, idle bool) {
	if p.list != nil && p.exposed() {
		p.rotation.sweep = sweep{left: p.list.Shape().MaxEntries, idle: idle}
		p.step()
		p.scheduleSteps(r)
	}
}

// While another host opens many connections, maintain lags some seconds behind. If that host dies,
// the local list must be correct sooner. The first sign of its death is that its connections stop
// arriving. So when the pool becomes idle, the agent sweeps the whole list at once.

// A sweep starts once no port has become pending for idleAfter.
const idleAfter = 2 * tick / cpuShare

// idleSweep schedules the sweeps of an idle pool.
type idleSweep struct {
	timer    *time.Timer // nil until the first sweep is scheduled
	pending  int         // how many ports were pending at the last check
	throttle throttle.Throttle
}

// sweepThrottle limits the CPU time of the sweeps that start when remote connections stop arriving.
// It allows bursts, so that a sweep after a mere pause in traffic does not delay the sweep after a
// real failure.
func sweepThrottle() throttle.Throttle {
	return throttle.Throttle{Factor: cpuShare, MaxWork: tick, Burst: cpuShare * tick}
}

// sweepWhenIdle schedules a pass through the whole free list for when remote connections stop arriving:
// it restarts the timer whenever more ports wait for removal. Fewer than batchSize such ports are left
// to the regular maintenance, because a new connection is unlikely to get one of them.
func (p *pool) sweepWhenIdle(r Replica) {
	s := &p.idle
	more := len(p.pending) > s.pending
	s.pending = len(p.pending)
	if !more || s.pending < batchSize {
		return
	}
	wait := max(idleAfter, s.throttle.Delay(time.Now()))
	if s.timer != nil {
		s.timer.Reset(wait)
		return
	}
	s.timer = time.AfterFunc(wait, func() {
		r.Call(func() {
			if s.throttle.Delay(time.Now()) == 0 {
				p.startSweep(r, true)
			}
		})
	})
}
