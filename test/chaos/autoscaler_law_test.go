package chaos

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// While a host is missing data that another host has, the law is checked so often. Filling
	// takes some round trips.
	poolGlance = 20 * time.Millisecond
	// After poolNotice, all members know that a host is dead or has left, and have resolved their
	// seeds again.
	poolNotice = time.Minute
)

// pass lets time pass, and checks meanwhile what must hold at every moment.
func (c *autoscaler) pass(d time.Duration) error {
	for end, step := time.Now().Add(d), time.Duration(0); ; {
		pass(min(step, time.Until(end)))
		step = chaosGlance
		for _, a := range c.agents {
			if !a.killed && a.hasEnded() && a.err != nil {
				return fmt.Errorf("ended: %s: %w", a.name, a.err)
			}
		}
		for _, p := range c.pools {
			if err := apartPool(p); err != nil {
				return err
			}
			if filling, err := honestPool(p); err != nil {
				return err
			} else if filling {
				step = poolGlance
			}
		}
		if !time.Now().Before(end) {
			return nil
		}
	}
}

// await lets time pass until check returns nil. After the limit, it returns what check says.
func (c *autoscaler) await(limit time.Duration, check func() error) (took time.Duration, err error) {
	for begin := time.Now(); ; {
		if took, err = time.Since(begin), check(); err == nil {
			return took, nil
		} else if took > limit {
			return took, fmt.Errorf("%w, after %v", err, took)
		}
		if err := c.pass(min(max(took, 100*time.Millisecond), 2*time.Second)); err != nil {
			return took, err
		}
	}
}

// apartPool returns an error if a host knows a member of another pool.
func apartPool(p *pool) error {
	for _, h := range p.running() {
		for _, m := range h.agent.node.Members() {
			if !strings.HasPrefix(m.Node, p.prefix()) {
				return fmt.Errorf("merged: %s knows %s at %s", h.name, m.Node, m.Addr)
			}
		}
	}
	return nil
}

// honestPool returns an error if a member has heard of a running member with the data, is missing
// some of the data, and says ready, fit or in sync. filling reports whether some running hosts have
// the data and others do not.
//
// A member that was met without the data, and has got it since, counts once that news had time to
// arrive.
//
// A host that comes back with an old disk is like one that was cut off: it may be ready, and fill
// others, before it hears of later entries. So pool.data has only what that disk has, too.
func honestPool(p *pool) (filling bool, err error) {
	now, holders, missing := time.Now(), make(map[string]time.Time), make(map[*slot]int)
	for _, h := range p.running() {
		if keys := h.agent.elements().missing(p.data); len(keys) > 0 {
			missing[h], h.agent.holds = len(keys), time.Time{}
			continue
		}
		if h.agent.holds.IsZero() {
			h.agent.holds = now
		}
		holders[h.agent.name] = h.agent.holds
	}
	for h, count := range missing {
		for _, m := range h.agent.node.Members() {
			if h.agent.met[m.Name].IsZero() {
				h.agent.met[m.Name] = now
			}
			since, holds := holders[m.Name]
			if !holds || !since.Before(h.agent.met[m.Name]) && now.Sub(since) <= chaosTold {
				continue
			}
			status, err := h.agent.status()
			if fit, _ := finding.DemandFor(nil).MetBy(status); err == nil && (status.Ready || fit || status.InSync) {
				return true, fmt.Errorf("false ready: %s has heard of %s (%s), is missing %d of its %d entries, and says ready %t, fit %t, in sync %t",
					h.name, m.Node, m.State, count, len(p.data), status.Ready, fit, status.InSync)
			}
		}
	}
	return len(holders) > 0 && len(missing) > 0, nil
}

func (a *poolAgent) status() (node.Status, error) {
	ctx, cancel := soon()
	defer cancel()
	return a.node.Status(ctx)
}

// settle waits until each pool is one cluster with all entries. With inSync, each host must then
// say so, at the latest when the hosts that are gone are forgotten.
func (c *autoscaler) settle(inSync bool) (err error) {
	hosts := 1
	if inSync {
		hosts = 2 // the last member says that it is alone
	}
	for _, p := range c.pools {
		if err := c.provide(p, hosts); err != nil {
			return err
		}
	}
	if c.took, err = c.await(c.pool.lag+chaosHeal, c.eachPool(united)); err != nil {
		return err
	}
	for _, p := range c.pools {
		p.settled = p.running()[0].agent.elements()
		p.owed, p.data = maps.Clone(p.settled), maps.Clone(p.settled)
	}
	if inSync {
		_, err = c.await(c.forget+poolNotice, c.eachPool(green))
	}
	return err
}

func (c *autoscaler) eachPool(check func(*pool) error) func() error {
	return func() error {
		for _, p := range c.pools {
			if err := check(p); err != nil {
				return err
			}
		}
		return nil
	}
}

// united returns nil if the running hosts of a pool see each other alive, and have equal maps with
// all entries.
func united(p *pool) error {
	running := p.running()
	for _, h := range running {
		members := h.agent.node.Members()
		for _, o := range running {
			if !slices.ContainsFunc(members, func(m node.Member) bool { return m.Name == o.agent.name && m.State == gossip.StateAlive }) {
				return fmt.Errorf("split: %s does not see %s alive: %s", h.name, o.name, h.agent.describe())
			}
		}
	}
	all := maps.Clone(p.owed)
	for _, h := range running {
		for key, value := range h.agent.m.Content() {
			if all[key] = true; key != value || !strings.HasPrefix(key, p.prefix()) {
				return fmt.Errorf("merged: %s has the element %q=%q", h.name, key, value)
			}
		}
	}
	for _, h := range running {
		for _, has := range []keySet{h.agent.elements(), h.agent.entries()} {
			if keys := has.missing(all); len(keys) > 0 {
				return fmt.Errorf("entry lost: %s is missing %d of %d entries, such as %s: %s", h.name, len(keys), len(all), keys[0], h.agent.describe())
			}
		}
	}
	return nil
}

// green returns nil if the pool is united, and each host has noticed who is gone and says that all
// is well.
func green(p *pool) error {
	running := p.running()
	for _, h := range running {
		status, err := h.agent.status()
		for _, m := range status.Members {
			runs := slices.ContainsFunc(running, func(o *slot) bool { return o.agent.name == m.Name })
			if !runs && m.State != gossip.StateDead && m.State != gossip.StateLeft {
				return fmt.Errorf("false green: %s sees %s %s", h.name, m.Name, m.State)
			}
		}
		if fit, _ := finding.DemandFor(nil).MetBy(status); err != nil || !status.Ready || !fit || !status.Healthy || !status.InSync {
			return fmt.Errorf("false alarm: %s: %s", h.name, h.agent.describe())
		}
	}
	return united(p)
}

// describe returns the agent's verdicts and members.
func (a *poolAgent) describe() string {
	status, err := a.status()
	if err != nil {
		return err.Error()
	}
	_, unfit := finding.DemandFor(nil).MetBy(status)
	text := fmt.Sprintf("in sync %t, unfit %q, unhealthy %q", status.InSync, unfit, status.Unhealthy)
	for _, m := range status.Maps {
		text += fmt.Sprintf(", %d entries, %d tombstones, %d refused as deleted, held back by %q", m.Entries, m.Tombstones, m.Counters.Deleted, m.HeldBackBy)
	}
	for _, m := range status.Members {
		text += fmt.Sprintf("; %s %s %q", m.Node, m.State, m.WhyNot)
	}
	return text
}

// retire terminates a host of a pool that is in sync. If the host says goodbye, or the name lists
// all hosts, the pool must be in sync again without waiting for --forget-after.
func (c *autoscaler) retire(h *slot, goodbye bool) error {
	if err := c.settle(true); err != nil {
		return err
	}
	running := h.pool.running()
	otherSeed := slices.ContainsFunc(running, func(o *slot) bool { return o != h && o.seed })
	if h.agent == nil || len(running) < 3 || !otherSeed {
		return nil
	}
	limit := poolNotice
	switch {
	case goodbye:
	case c.pool.kind == poolName && !slices.ContainsFunc(running, func(o *slot) bool { return !o.seed }):
		limit += c.pool.lag
		if err := c.pass(c.pool.lag + poolNotice/2); err != nil { // until each member has seen the name list the host
			return err
		}
	default:
		limit += c.forget
	}
	c.terminate(h, goodbye)
	_, err := c.await(limit, func() error { return green(h.pool) })
	return err
}

// forgetDeletes deletes an entry of the first pool. No host that is gone and no kind of seed may
// hold back its tombstone for longer than --forget-after. A fixed seed that has never answered may.
func (c *autoscaler) forgetDeletes() error {
	p := c.pools[0]
	if len(p.owed) == 0 || c.minAge > c.forget/2 || slices.ContainsFunc(p.slots, func(h *slot) bool { return h.fixed && h.agent == nil }) {
		return nil
	}
	key := slices.Min(slices.Collect(maps.Keys(p.owed)))
	delete(p.owed, key)
	delete(p.data, key)
	if err := p.running()[0].agent.m.Remove([]byte(key), 0); err != nil {
		return fmt.Errorf("program: %w", err)
	}
	_, err := c.await(c.forget+c.minAge+chaosHeal, func() error {
		for _, h := range p.running() {
			if h.agent.entries()[key] || h.agent.elements()[key] {
				return fmt.Errorf("held back: %s still has the deleted key %s: %s", h.name, key, h.agent.describe())
			}
		}
		return green(p)
	})
	return err
}
