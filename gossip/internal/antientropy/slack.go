package antientropy

import (
	"sync/atomic"
	"time"
)

const (
	// MaxSlack caps a member's extra timeout, and thus how long an overloaded member that has died
	// still counts as suspect.
	MaxSlack = 2 * time.Minute
	// A member is classed as slow if its Slack already exceeds slowSlack and it replies late again.
	// The Slack alone would mislead, because a single stall raises it once for each pending query.
	slowSlack = 2 * ReplyTimeout
)

// Slack is the extra time that one member gets in timeouts. With fixed timeouts, no exchange with
// an overloaded host would ever finish. Only replies change the slack, so a member that crashes or
// hangs gains none.
//
// The zero value is no slack. Slack is safe for concurrent use, but one of two simultaneous updates
// may be lost.
type Slack struct {
	ns   atomic.Int64
	slow atomic.Bool
}

// Get returns the current slack.
func (s *Slack) Get() time.Duration { return time.Duration(s.ns.Load()) }

// Slow reports whether the member is persistently late, so that its exchanges use the worker for
// slow members.
func (s *Slack) Slow() bool { return s.slow.Load() }

// Raise doubles the extra timeout and adds ReplyTimeout, up to MaxSlack. Call it when the member
// replies or returns after this member has stopped waiting.
func (s *Slack) Raise() { s.set(2*s.Get() + ReplyTimeout) }

// observe sets the extra timeout to twice the duration of the latest reply. The timeout falls by at
// most half at a time, because load fluctuates.
func (s *Slack) observe(took time.Duration) { s.set(max(2*took, s.Get()/2)) }

func (s *Slack) set(d time.Duration) { s.ns.Store(int64(min(d, MaxSlack))) }
