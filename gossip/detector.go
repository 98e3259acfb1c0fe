package gossip

import (
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
)

// detector decides when a member is suspect or gone, from what memberlist reports and from probes
// of its own. It also finds node IDs that two members use.
type detector struct {
	*env
	mu        *guard
	life      *lifecycle
	net       *endpoint
	members   *members
	maps      *localMaps
	readiness *readiness
	roster    *roster
}

// depart handles memberlist's notice that a member has failed or left. It runs with memberlist's
// lock held.
func (de *detector) depart(run *run, name string) {
	de.mu.Lock()
	defer de.mu.Unlock()
	r := de.members.byName[name]
	switch {
	case run.name != de.members.self || r == nil || r.gone() || r.unlisted:
	case r.peer == nil || r.peer.saidGoodbye() || r.overdue(de.cfg.Boot()):
		de.giveUpLocked(r)
	default:
		r.unlisted = true
		de.maps.forgetRoutes()
		de.life.launch(func() { de.departWhenSilent(r) })
	}
}

// giveUpLocked marks a member as dead, or as left if the member announced its departure.
func (de *detector) giveUpLocked(r *member) {
	state := StateDead
	if r.self || r.peer != nil && r.peer.saidGoodbye() {
		state = StateLeft
	}
	de.roster.departLocked(r, state, de.cfg.Now())
	wake(de.members.changed)
}

// suspect notes that a member did not answer a probe. A member that sent something
// during the probe is slow, not silent.
func (de *detector) suspect(name string) {
	de.mu.Lock()
	defer de.mu.Unlock()
	r := de.members.byName[name]
	if r != nil && r.state == StateAlive && de.cfg.Boot()-r.heard >= int64(swim.ProbeInterval) {
		r.state, r.since = StateSuspect, de.cfg.Now()
		de.life.launch(func() { de.probeSuspect(name) })
	}
}

// answersLate reports whether lateness explains why a member has missed the timeout of a probe. A
// second probe by TCP would then only add to the load. Distant members get no queries, so the
// answers of this member's neighbours decide for them.
func (de *detector) answersLate(name string) bool {
	de.mu.Lock()
	defer de.mu.Unlock()
	r := de.members.byName[name]
	if r == nil || r.peer == nil {
		return false
	}
	if !de.members.direct(r) {
		return de.net.patience.Late(swim.ProbeTimeout)
	}
	return r.peer.late()
}

// probeSuspect probes a suspect member until the member answers or is gone. memberlist would probe
// it only once per round over all members, and does not report a refuted suspicion. A busy host may
// never answer a ping within the half-second limit, so probeSuspect also queries the member's
// digests. Any message from the member ends the suspicion.
func (de *detector) probeSuspect(name string) {
	for {
		de.mu.Lock()
		r := de.members.byName[name]
		if r == nil || r.peer == nil || r.state != StateSuspect {
			de.mu.Unlock()
			return
		}
		p, direct := r.peer, de.members.direct(r)
		de.mu.Unlock()
		if !de.budget.Wait(p.ctx) {
			return
		}
		if direct { // A member that is not polled directly is cleared by its next relayed summary.
			p.sync.Probe()
		}
		if de.net.lives(name, p.addr) {
			de.mu.Lock()
			if r := de.members.byName[name]; r != nil {
				r.clear(de.cfg.Now())
			}
			de.mu.Unlock()
		}
		if !worker.Pause(de.life.ctx, time.Second) {
			return
		}
	}
}

// departWhenSilent keeps replicating with a slow member that memberlist has declared dead, for as
// long as the member still sends messages. It returns when memberlist readmits the member, or when
// the member falls silent or leaves.
func (de *detector) departWhenSilent(r *member) {
	for worker.Pause(de.life.ctx, swim.ProbeInterval) {
		de.mu.Lock()
		over := de.members.byName[r.name] != r || r.gone() || !r.unlisted
		if !over && (r.overdue(de.cfg.Boot()) || r.peer.saidGoodbye()) {
			de.giveUpLocked(r)
			over = true
		}
		de.mu.Unlock()
		if over {
			return
		}
		de.suspect(r.name) // memberlist has stopped probing this member.
	}
}
