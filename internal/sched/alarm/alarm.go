// Package alarm has a timer that wakes one thread.
//
// A Go timer wakes up to four: one when it is set, the poller and the runtime's monitor when it
// fires, and a spare one for the goroutine that it readies. A timerfd in the runtime's poller wakes
// only the thread that then runs the waiting goroutine.
package alarm

import (
	"math"
	"time"
)

// Alarm wakes one goroutine. Another goroutine may call Set and Close, but only one at a time.
type Alarm interface {
	// Set replaces the time at which the Alarm rings, even if that time has come already.
	Set(after time.Duration)
	// Wait blocks until the Alarm rings. It returns false after Close.
	Wait() bool
	// Close releases the Alarm. Call it once.
	Close()
}

// InGo returns an Alarm on a Go timer, which also works in virtual time. It is not set.
func InGo() Alarm { return goTimer{time.NewTimer(math.MaxInt64), make(chan struct{})} }

type goTimer struct {
	timer  *time.Timer
	closed chan struct{}
}

func (t goTimer) Set(after time.Duration) { t.timer.Reset(after) }

func (t goTimer) Close() { close(t.closed) }

func (t goTimer) Wait() bool {
	select {
	case <-t.timer.C:
		return true
	case <-t.closed:
		return false
	}
}
