package gossip

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/test/need"
)

// overload describes how a simulated host suffers from a shortage of CPU.
type overload struct {
	lag   time.Duration // lag delays each call of the replica.
	stall time.Duration // stall is how long the process ignores the network between its short periods of activity.
}

// impose keeps a member overloaded until the returned function is called.
func (o overload) impose(w *world, m *agent) (end func()) {
	m.setLag(o.lag)
	stop := make(chan struct{})
	var group sync.WaitGroup
	group.Go(func() {
		for o.stall > 0 {
			w.net.Stall(m.addr)
			time.Sleep(o.stall)
			w.net.Resume(m.addr)
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	return func() {
		close(stop)
		group.Wait()
		m.setLag(0)
	}
}

// overloadedWorld returns two members and a third one that has been overloaded for a minute.
func overloadedWorld(t *testing.T, w *world, o overload) (a, b, slow *agent, end func()) {
	a, b, slow = w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
	within(t, time.Minute, "members", w.sees(3))
	within(t, time.Minute, "ready", ready(a, b, slow))
	end = o.impose(w, slow)
	time.Sleep(time.Minute)
	return a, b, slow, end
}

// A member that stays overloaded receives the entries that it missed, and the other members receive
// the entries that only it has.
func TestOverloadedMemberCatchesUp(t *testing.T) {
	need.Long(t)
	for _, o := range []overload{
		{lag: 1500 * time.Millisecond},                         // The member's digests always arrive late.
		{lag: 8 * time.Second},                                 // The reports of other members also pile up.
		{lag: 500 * time.Millisecond, stall: 4 * time.Second},  // memberlist repeatedly declares the member dead.
		{lag: 500 * time.Millisecond, stall: 8 * time.Second},  // memberlist also readmits the member late.
		{lag: 1500 * time.Millisecond, stall: 2 * time.Second}, // The member both lags and stalls.
		{lag: 4 * time.Second, stall: 6 * time.Second},
	} {
		t.Run(fmt.Sprintf("lag=%v,stall=%v", o.lag, o.stall), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b, slow, end := overloadedWorld(t, w, o)
				defer end()
				a.fill("flows", 10, 1) // No rumors carry these entries, as if the rumors were lost.
				slow.fill("flows", 10, 2)
				t.Log("after", within(t, time.Hour, "all have the entries of both sides", func() bool {
					return a.len("flows") == 20 && b.len("flows") == 20 && slow.len("flows") == 20
				}))
			})
		})
	}
}

// A slow member's extra timeout delays the detection of its death by at most MaxSlack. A member
// that has recovered has no extra timeout left.
func TestOverloadedMemberDies(t *testing.T) {
	need.Long(t)
	const prompt = 15 * time.Second // memberlist alone detects a death within this time.
	for _, test := range []struct{ rest, limit time.Duration }{{0, prompt + antientropy.MaxSlack}, {3 * time.Minute, prompt}} {
		t.Run(fmt.Sprintf("rest=%v", test.rest), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, _, slow, end := overloadedWorld(t, w, overload{lag: 4 * time.Second, stall: 4 * time.Second})
				time.Sleep(2 * time.Minute)
				end()
				within(t, time.Minute, "a member", func() bool { return stateOf(a, "c") == StateAlive })
				time.Sleep(test.rest)
				w.net.Kill(slow.addr)
				within(t, prompt, "no longer alive", func() bool { return stateOf(a, "c") != StateAlive })
				within(t, test.limit, "dead", func() bool { return stateOf(a, "c") == StateDead })
			})
		})
	}
}

// amongOverloaded returns two healthy members of a cluster that has one overloaded member for each
// anti-entropy worker.
func amongOverloaded(t *testing.T, w *world) (a, b *agent) {
	a, b = w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA))
	for i := range antientropy.Workers {
		w.start(fmt.Sprint("slow", i), fmt.Sprintf("10.0.1.%d:7946", i+1), seeds(addrA))
	}
	within(t, time.Minute, "ready", ready(w.members...))
	for _, m := range w.members[2:] {
		m.setLag(8 * time.Second)
	}
	time.Sleep(3 * time.Minute)
	return a, b
}

// Overloaded members delay no repair between the others.
func TestOverloadedMembersDelayNobody(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := amongOverloaded(t, w)
		for i := range 10 {
			a.fill("flows", 10, i+1)
			within(t, 2*DefaultConfig().SyncInterval, "b has what a has", same("flows", a, b))
			time.Sleep(7 * time.Second)
		}
	})
}

// Changes reach another zone although its slow relay has died and is not declared dead yet.
func TestOverloadedRelayDies(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, func(c *Config) { c.Zone = "x" })
		y := func(c *Config) { c.Zone, c.Seeds = "y", []string{addrA} }
		relay, other := w.start("b", addrB, y), w.start("c", addrC, y)
		within(t, time.Minute, "ready", ready(a, relay, other))
		end := overload{lag: 8 * time.Second}.impose(w, relay)
		within(t, time.Hour, "the relay has slack", func() bool {
			return slices.ContainsFunc(a.roster.peers(), func(p *peer) bool { return p.Node == "b" && a.slackOf(p).Get() >= time.Minute })
		})
		w.net.Kill(relay.addr)
		end()
		time.Sleep(15 * time.Second)
		a.put("flows", key(1), value(1))
		within(t, 100*time.Millisecond, "the rumor arrives", same("flows", a, other))
		if state := stateOf(a, "b"); state != StateSuspect {
			t.Errorf("the relay is %s, want suspect", state)
		}
	})
}

// A member that stalled once is not classed as slow, so its repair does not queue behind the
// overloaded members.
func TestOverloadedMembersDelayNoHealing(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := amongOverloaded(t, w)
		for i := range 6 {
			w.net.Stall(b.addr)
			time.Sleep(20 * time.Second)
			a.fill("flows", 10, i+1)
			w.net.Resume(b.addr)
			within(t, 30*time.Second, "b has what a has", same("flows", a, b))
			time.Sleep(2 * time.Minute)
		}
	})
}

// A single stall makes several queries time out, and each late answer raises the member's extra
// timeout. The member must still not be classed as slow.
func TestOneStallMakesNoSlowMember(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := amongOverloaded(t, w)
		peers := a.roster.peers()
		at := slices.IndexFunc(peers, func(p *peer) bool { return p.Node == "b" })
		stalled := peers[at]
		overloaded := slices.Delete(peers, at, at+1)
		within(t, time.Hour, "the overloaded members are slow", func() bool {
			return !slices.ContainsFunc(overloaded, func(p *peer) bool { return !a.slackOf(p).Slow() })
		})

		w.net.Stall(b.addr)
		var queries sync.WaitGroup
		for range 5 { // The queries run concurrently, because memberlist would declare b dead during a longer stall.
			queries.Go(func() { _, _, _ = stalled.sync.CompareDigests(t.Context()) })
		}
		queries.Wait()
		for _, p := range overloaded {
			p.sync.Request()
		}
		w.net.Resume(b.addr)
		time.Sleep(time.Second)
		a.fill("flows", 10, 1)
		stalled.sync.Request()
		within(t, time.Second, "b has what a has", same("flows", a, b))
	})
}

// Overloaded members that return after being declared dead keep their long timeouts. They must not
// occupy all anti-entropy workers for that long.
func TestOverloadedMembersReturnSlow(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := amongOverloaded(t, w)
		within(t, time.Hour, "the overloaded members are slow", func() bool {
			return !slices.ContainsFunc(a.roster.peers(), func(p *peer) bool { return p.Node != "b" && !a.slackOf(p).Slow() })
		})
		var overloaded []string
		for _, m := range w.members[2:] {
			overloaded = append(overloaded, m.addr)
		}
		w.net.Partition([]string{a.addr, b.addr}, overloaded)
		within(t, time.Hour, "they are given up", func() bool { return len(a.roster.peers()) == 1 })
		healthy := a.roster.peers()[0]
		w.net.Heal()
		within(t, time.Hour, "they are back", func() bool { return len(a.roster.peers()) == 1+len(overloaded) })
		a.fill("flows", 10, 1)
		healthy.sync.Request()
		within(t, time.Second, "b has what a has", same("flows", a, b))
	})
}

func (m *agent) slackOf(p *peer) *antientropy.Slack {
	m.Cluster.mu.Lock()
	defer m.Cluster.mu.Unlock()
	return m.members.byName[p.name].slack
}
