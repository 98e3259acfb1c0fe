package node

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// While another host begins many connections, tend is always some seconds behind. If that host dies, the queue here
// must be right sooner. The first sign of that is that no more of its connections come. So at such a pause, the agent
// turns the whole queue at once.

// After freeSilence without another port in doubt, the queue is turned. While tend runs, no port comes either, so this
// is longer.
const freeSilence = 2 * tick / freeShare

// freePause waits for a pause between the ports that come into doubt.
type freePause struct {
	timer  *time.Timer // nil: it has never waited
	doubts int         // how many there were at the last look
	rested time.Time   // from then on, another turn keeps within freeShare
}

// awaitPause waits anew if more ports are in doubt than before. Fewer than freeStep are left to tend: a new
// connection hardly gets one of these.
func (n *owner) awaitPause(b *binding, f *freePorts) {
	p := &f.pause
	more := len(f.doubts) > p.doubts
	if p.doubts = len(f.doubts); !more || p.doubts < freeStep {
		return
	}
	wait := max(freeSilence, time.Until(p.rested))
	if p.timer != nil {
		p.timer.Reset(wait)
		return
	}
	p.timer = time.AfterFunc(wait, func() {
		_ = n.call(context.Background(), func() { // else the Node has stopped
			if began := time.Now(); !began.Before(p.rested) && slices.Contains(b.freePorts(), f) {
				f.sweep()
				p.doubts = len(f.doubts)
				p.rest(began)
			}
		})
	})
}

// rest keeps sweeps within freeShare. What they did not use in the last freeShare ticks is theirs, so one pause
// that was no failover does not hold up the next. What took longer than a tick stood still.
func (p *freePause) rest(began time.Time) {
	if earliest := began.Add(-freeShare * tick); p.rested.Before(earliest) {
		p.rested = earliest
	}
	p.rested = p.rested.Add(freeShare * min(time.Since(began), tick))
}

// sweep takes the ports in doubt out of the queue, and leaves it to tend to end the doubts. It stops when a port comes
// a second time: if most ports are in use, that is much sooner than turnOnce does.
func (f *freePorts) sweep() {
	if f.list == nil {
		return
	}
	first, again := "", false
	passed := func(port string) {
		if _, doubted := f.doubts[port]; !doubted {
			again, first = again || port == first, cmp.Or(first, port)
		}
	}
	for left := f.list.Shape().MaxEntries; left > 0 && !again && len(f.doubts) > 0; left -= freeTurn {
		f.list.turn(f, min(freeTurn, left), passed)
	}
}
