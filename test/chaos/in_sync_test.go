package chaos

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// sight is what a host's kernel map was last seen to have for a key.
type sight struct {
	value   string
	present bool
	since   time.Time // it has not changed since then
	blind   bool      // a program wrote it, and only a scan may find that
}

func (s sight) same(o sight) bool { return s.present == o.present && s.value == o.value }

// agentWrites has what agents have written to a kernel map, by key. Two glances miss a value that came and went between them.
type agentWrites struct {
	mu    sync.Mutex
	byKey map[string][]sight
}

func (w *agentWrites) note(ops []mapwatch.Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byKey == nil {
		w.byKey = make(map[string][]sight)
	}
	for _, op := range ops {
		s := sight{present: !op.Delete, since: time.Now()}
		if s.present {
			s.value = writeOf(op.Value)
		}
		if op.Err == nil {
			w.byKey[string(op.Key)] = append(w.byKey[string(op.Key)], s)
		}
	}
}

func (w *agentWrites) take() (byKey map[string][]sight) {
	w.mu.Lock()
	defer w.mu.Unlock()
	byKey, w.byKey = w.byKey, nil
	return byKey
}

// look takes note of what changed in the host's kernel map since the last glance.
func (h *chaosHost) look() {
	content, now := h.m.Content(), time.Now()
	for key, value := range content {
		value = writeOf(value) // each host has times and counters of its own
		if s, known := h.sights[key]; !known || !s.present || s.value != value {
			h.sights[key] = sight{value, true, now, h.blind[key]}
			delete(h.blind, key)
		}
	}
	for key, s := range h.sights {
		if _, present := content[key]; s.present && !present {
			h.sights[key] = sight{since: now, blind: h.blind[key]}
			delete(h.blind, key)
		}
	}
	for key, writes := range h.writes.take() {
		for _, w := range writes {
			if s := h.sights[key]; !w.same(s) && w.since.After(s.since) {
				s.since = w.since
				h.sights[key] = s
			}
		}
	}
}

// honest holds that no member says "in sync" while its kernel map and that of another member
// differ for longer than a sync interval: for longer than a proof lasts, see
// gossip/in_sync.go. It compares the kernel maps themselves. Under constant writes they
// always differ somewhere; what counts is a key that both hosts leave as it is.
//
// No agent knows what no hook saw. That counts from the next scan, a scan interval later, or
// once an agent that stands still now and then can scan. What happened while no agent ran counts
// from the start of the next one.
func (c *chaosRun) honest() error {
	for _, h := range c.hosts {
		h.look()
	}
	disputed := c.disputed()
	for _, h := range c.hosts {
		if h.agent == nil || h.agent.leaving || !h.dropped.IsZero() || h.agent.gate.killed.Load() {
			continue
		}
		for _, other := range c.hosts {
			if !other.dropped.IsZero() {
				continue
			}
			key, lasts := c.longestDifference(h, other, disputed)
			lasts = min(lasts, time.Since(h.agent.began))
			if other.agent != nil {
				lasts = min(lasts, time.Since(other.agent.began))
			}
			if lasts <= c.proofAge()+chaosTold {
				continue
			}
			ctx, cancel := soon()
			status, err := h.agent.node.Status(ctx)
			cancel()
			if err == nil && status.InSync && counts(status, other) {
				return fmt.Errorf("false green: %s says in sync, but its map and that of %s differ at key %x for %v: %s, there %s", chaosID(h.index), chaosID(other.index), key, lasts, h.tell(key), other.tell(key))
			}
		}
	}
	return nil
}

// proofAge returns within which time the manual promises that a member reports a difference: one sync
// interval, but at least 3 s, for each 16 members.
func (c *chaosRun) proofAge() time.Duration {
	rounds := (len(c.hosts) + 15) / 16
	return time.Duration(rounds) * max(c.sync, 3*time.Second)
}

// stands reports whether the host's agent stalls now and then, or has not had the time to
// report what its first scan since then found. That goes on if the agent is killed so, until the next one starts.
func (h *chaosHost) stands() bool {
	if h.agent == nil {
		return h.diedStanding
	}
	return h.agent.gate.frozen() || time.Since(time.Unix(0, h.agent.gate.thawed.Load())) <= chaosTold
}

// tell says what kernel and agent have for a key.
func (h *chaosHost) tell(key string) string {
	text := fmt.Sprintf("the kernel has %x", h.sights[key].value)
	if store := h.store(); store != nil {
		e, known := store.Get([]byte(key))
		s := h.agent.status()
		text += fmt.Sprintf(", the agent %x (known %t, deleted %t), %d unsettled, %d pending", e.Value, known, e.Deleted, s.Unsettled, s.PendingApply)
		for _, m := range h.agent.node.Members() {
			text += fmt.Sprintf("; %s %s %q %v", m.Node, m.State, m.WhyNot, time.Since(m.LastSync))
		}
	}
	return text
}

// disputed returns the keys at which the maps of any two hosts differ.
func (c *chaosRun) disputed() map[string]bool {
	keys, first := make(map[string]bool), c.hosts[0].sights
	for _, h := range c.hosts[1:] {
		for k, s := range h.sights {
			if !s.same(first[k]) {
				keys[k] = true
			}
		}
		for k, s := range first {
			if !s.same(h.sights[k]) {
				keys[k] = true
			}
		}
	}
	return keys
}

// longestDifference returns the disputed key at which the maps of two hosts have differed for the
// longest time, both unchanged.
func (c *chaosRun) longestDifference(a, b *chaosHost, disputed map[string]bool) (key string, lasts time.Duration) {
	for k := range disputed {
		s, o := a.sights[k], b.sights[k]
		if s.same(o) {
			continue
		}
		since := s.since
		if o.since.After(since) {
			since = o.since
		}
		d := time.Since(since)
		if s.blind || o.blind {
			d -= c.scan + chaosSettles
			if s.blind && a.stands() || o.blind && b.stands() {
				d -= chaosFreeze
			}
		}
		if d > lasts {
			key, lasts = k, d
		}
	}
	return key, lasts
}

// counts reports whether a member takes another host for a member that did not leave.
func counts(s node.Status, other *chaosHost) bool {
	for _, m := range s.Members {
		if m.Node == chaosID(other.index) && m.State != gossip.StateLeft {
			return true
		}
	}
	return false
}

// green lets time pass until all members say that they are in sync. If a seed leads to a neighbour, they
// must say that instead, and nothing else may be wrong.
func (c *chaosRun) green(within time.Duration) error {
	for begin := time.Now(); ; {
		odd := ""
		for _, h := range c.hosts {
			ctx, cancel := soon()
			status, err := h.agent.node.Status(ctx)
			cancel()
			right := status.InSync
			if c.seedLeadsAway(h) {
				missed := slices.ContainsFunc(status.Members, func(m node.Member) bool { return !m.InSync && m.State != gossip.StateLeft })
				right = !status.InSync && !status.Healthy && len(status.Splits) > 0 && status.Ready && !missed
			}
			if err != nil || !right {
				odd = fmt.Sprintf("%s: %v, in sync %t, splits %q, not ready %q", chaosID(h.index), err, status.InSync, status.Splits, status.NotReady)
				for _, m := range status.Members {
					odd += fmt.Sprintf("; %s %s %q", m.Name, m.State, m.WhyNot)
				}
			}
		}
		if odd == "" {
			return nil
		}
		if time.Since(begin) > within {
			return fmt.Errorf("false alarm: all are equal, but %s", odd)
		}
		if err := c.pass(time.Second); err != nil {
			return err
		}
	}
}
