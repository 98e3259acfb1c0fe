package gossip

import (
	"sync/atomic"
	"time"
)

// slack is how much longer than usual this member waits for another one: for its digests, for the next step
// of a session, and before it counts as dead. An overloaded host answers late, and memberlist gives it up
// again and again; under fixed timeouts no exchange with such a host would ever end.
//
// Only signs of life change the slack. Silence does not, so a member that crashes or hangs gains none. To an
// overloaded member, all others seem slow.
//
// It is safe for concurrent use. Of two changes at the same moment, one may be lost.
type slack struct {
	ns   atomic.Int64
	slow atomic.Bool // the member's exchanges wait for the worker of slow members, see slowSlack
}

const (
	// A member is slow if it had more than slowSlack when it was queried, and was late again. The slack alone
	// does not show that: one stall raises it once for each query that was sent meanwhile.
	slowSlack = 2 * answerTimeout
	// maxSlack also bounds how long a slow member that has died is taken for suspect.
	maxSlack = 2 * time.Minute
)

func (s *slack) get() time.Duration  { return time.Duration(s.ns.Load()) }
func (s *slack) set(d time.Duration) { s.ns.Store(int64(min(d, maxSlack))) }

// follow notes how long the member took to send its digests. The slack falls slowly, because the load of a
// host varies.
func (s *slack) follow(took time.Duration) { s.set(max(2*took, s.get()/2)) }

// raise notes that the member answered, or came back, after this member had stopped waiting for it.
func (s *slack) raise() { s.set(2*s.get() + answerTimeout) }
