package gossip

import "time"

// An overloaded host answers late, and memberlist gives it up again and again. Under fixed timeouts no
// exchange with such a host would ever end. So each member has a slack: how much longer than usual this
// member waits for its digests, for the next step of a session, and before it counts as dead.
//
// Only signs of life change the slack. Silence does not, so a prompt member that crashes or hangs is given
// up as soon as ever, and holds up no exchange with the others.

// maxSlack bounds the slack, and with it how long a slow member that has died is taken for suspect.
const maxSlack = 2 * time.Minute

// answered notes how long the member took to send its digests. The slack falls slowly, because the load of
// a host varies.
func (r *member) answered(took time.Duration) { r.slack = min(max(2*took, r.slack/2), maxSlack) }

// wasLate notes that the member answered, or came back, after this member had stopped waiting for it.
func (r *member) wasLate() { r.slack = min(2*r.slack+answerTimeout, maxSlack) }

// overdue reports whether the member has sent nothing for its slack. now is Config.Boot.
func (r *member) overdue(now int64) bool { return time.Duration(now-r.heard) >= r.slack }

// slack returns the slack of the member that p serves.
func (p *peer) slack() (slack time.Duration) {
	p.withMember(func(r *member) { slack = r.slack })
	return slack
}

// withMember calls fn with the member that p serves, unless that member is gone.
func (p *peer) withMember(fn func(*member)) {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if r := p.c.members.of(p); r != nil {
		fn(r)
	}
}

// departWhenSilent keeps a slow member that memberlist has given up, so that its rumors and sessions go on. It
// returns when memberlist has taken the member back, or the member has departed.
func (c *Cluster) departWhenSilent(r *member) {
	for pause(c.ctx, probeInterval) {
		c.mu.Lock()
		over := c.members.byName[r.name] != r || r.gone() || !r.unlisted
		if !over && (r.overdue(c.cfg.Boot()) || r.peer.saidGoodbye()) {
			c.giveUpLocked(r)
			over = true
		}
		c.unlock()
		if over {
			return
		}
		c.suspect(r.name) // memberlist has stopped probing it
	}
}
