package ports

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/internal/throttle"
)

// A rotation costs two system calls for each free port. So one iteration of the event loop rotates only rotateStep
// ports, and maintenance, sweeps and the validation share these steps.

// rotation is the work that later steps must do.
type rotation struct {
	until     int           // pool.rotated at which maintenance ends: ports that become pending meanwhile must not prolong it
	budget    time.Duration // what maintenance may still spend
	sweep     sweep
	scheduled bool // a step waits for the event loop
}

// sweep sets the pending ports aside without a budget, and leaves it to maintenance to resolve them. It does not stop at
// the last pending port: the other host allocates the ports behind that one next, so both hosts would allocate the same.
type sweep struct {
	left  int    // how many ports must still pass; 0: no sweep runs
	first string // a free port; the sweep ends when it passes again, which is early if most ports are in use
	idle  bool   // idleSweep.throttle pays for the sweep
}

// rotating reports whether another step is due.
func (p *pool) rotating() bool {
	r := &p.rotation
	return p.list != nil && (r.sweep.left > 0 || p.validation.samples != nil || len(p.pending) > 0 && r.budget > 0 && p.rotated < r.until)
}

// step lets at most rotateStep ports of a queue pass. An error ends the maintenance.
func (p *pool) step() {
	r := &p.rotation
	for passed := 0; p.rotating(); {
		ports, began := min(rotateStep, p.list.Shape().MaxEntries), time.Now()
		if passed += ports; passed > rotateStep {
			return
		}
		p.list.rotate(p, ports, p.notePassed)
		took := time.Since(began)
		if r.budget -= took; r.sweep.idle {
			p.idle.throttle.Charge(began, took)
		}
		if r.sweep.left -= ports; r.sweep.left <= 0 {
			r.sweep = sweep{}
		}
		if p.err != nil {
			r.budget = 0
		}
		p.idle.pending = min(p.idle.pending, len(p.pending)) // or the next pending ports would not look like more
		p.finishValidation()
	}
	r.budget = 0 // Otherwise the next sweep would resume the maintenance.
}

// notePassed takes a port that a step has popped.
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

// exposed reports whether the list may still have a port in use.
func (p *pool) exposed() bool {
	for _, w := range p.pending {
		if w.why != portReleased && (!w.aside || w.twice || w.why == portReturned) {
			return true
		}
	}
	return false
}

// startSweep begins a sweep, and takes its first step.
func (p *pool) startSweep(r Replica, idle bool) {
	if p.list != nil && p.exposed() {
		p.rotation.sweep = sweep{left: p.list.Shape().MaxEntries, idle: idle}
		p.step()
		p.scheduleSteps(r)
	}
}

// While another host opens many connections, maintain is always some seconds behind. If that host dies, the list here
// must be right sooner. The first sign of its death is that no more of its connections arrive. So when the pool
// becomes idle, the agent sweeps the whole list at once.

// idleAfter is how long no port becomes pending before a sweep.
const idleAfter = 2 * tick / cpuShare

// idleSweep schedules the sweeps of an idle pool.
type idleSweep struct {
	timer    *time.Timer // nil until the first one is scheduled
	pending  int         // how many ports were pending at the last check
	throttle throttle.Throttle
}

// sweepThrottle allows bursts, so that an idle moment that was no failover does not delay the next sweep.
func sweepThrottle() throttle.Throttle {
	return throttle.Throttle{Factor: cpuShare, MaxWork: tick, Burst: cpuShare * tick}
}

// sweepWhenIdle restarts the timer if more ports are pending than before. Fewer than batchSize are left to maintain:
// a new connection hardly gets one of them.
func (p *pool) sweepWhenIdle(r Replica) {
	s := &p.idle
	more := len(p.pending) > s.pending
	if s.pending = len(p.pending); !more || s.pending < batchSize {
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
