package ports

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/internal/throttle"
)

// A rotation costs two system calls for each free port. So one iteration of the event loop rotates only rotateStep
// ports, and maintenance, sweeps and the validation share these steps.

// rotation holds the work that remains for later calls of step.
type rotation struct {
	until     int           // Maintenance ends when pool.rotated reaches this value, even if more ports become pending.
	budget    time.Duration // the time that maintenance may still spend
	sweep     sweep
	scheduled bool // whether a step is queued on the event loop
}

// sweep is a rotation without a time budget. It takes the pending ports out of the list, and leaves resolving them to
// maintenance. It does not stop at the last pending port: the other host allocates the ports behind that one next, so both hosts
// would allocate the same ports.
type sweep struct {
	left  int    // how many ports remain to be rotated; 0 if no sweep is running
	first string // the first free port seen; the sweep ends early when that port reappears
	idle  bool   // whether the sweep's time is charged to idleSweep.throttle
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
		p.idle.pending = min(p.idle.pending, len(p.pending)) // Otherwise sweepWhenIdle would miss the next increase.
		p.finishValidation()
	}
	r.budget = 0 // Otherwise the next sweep would resume the maintenance.
}

// notePassed reports a popped port to the running validation and sweep.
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

// startSweep begins a sweep, and takes its first step.
func (p *pool) startSweep(r Replica, idle bool) {
	if p.list != nil && p.exposed() {
		p.rotation.sweep = sweep{left: p.list.Shape().MaxEntries, idle: idle}
		p.step()
		p.scheduleSteps(r)
	}
}

// While another host opens many connections, maintain lags some seconds behind. If that host dies, the local list must be correct
// sooner. The first sign of its death is that its connections stop arriving. So when the pool becomes idle, the agent sweeps the
// whole list at once.

// A sweep starts once no port has become pending for idleAfter.
const idleAfter = 2 * tick / cpuShare

// idleSweep schedules the sweeps of an idle pool.
type idleSweep struct {
	timer    *time.Timer // nil until the first sweep is scheduled
	pending  int         // how many ports were pending at the last check
	throttle throttle.Throttle
}

// sweepThrottle allows bursts, so that an idle moment that was no failover does not delay the next sweep.
func sweepThrottle() throttle.Throttle {
	return throttle.Throttle{Factor: cpuShare, MaxWork: tick, Burst: cpuShare * tick}
}

// sweepWhenIdle restarts the idle timer if the number of pending ports has grown. Fewer than batchSize pending ports are left to
// maintain, because a new connection is unlikely to get one of them.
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
