package upgrade

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestDowngrade follows "Roll back" in CHANGELOG.md: the last release opens the state of this source
// tree. Only that state shows that a program deleted an element while the agent was down.
func TestDowngrade(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	c := newCluster(t, "flows", "acl", counts)
	a, b := c.add("a"), c.add("b")
	a.start(newer, a)
	b.start(newer, a)
	c.exchange()
	for key := range uint32(40) {
		c.put(a, "acl", common+key, 1)
	}
	c.count(b, 3)
	c.exchange()

	b.stop(syscall.SIGTERM)
	for key := range uint32(30) {
		if err := c.hosts[key%2].kernel["acl"].Delete(common + key); err != nil {
			t.Fatal(err)
		}
		delete(c.want["acl"], common+key)
	}
	c.count(a, 4)
	b.start(older, a)
	c.exchange()
	for _, h := range c.hosts {
		poll.Eventually(t, patience, "all deletes hold on host "+h.name, func() error { return h.holds("acl", c.want["acl"]) })
	}
}

// TestDowngradeAfterKill starts the last release with a journal whose end is only in the pinned
// memory of a killed agent. The release must not take the values that it finds for new writes.
func TestDowngradeAfterKill(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	c := newCluster(t, "flows", "acl")
	a, b := c.add("a"), c.add("b")
	a.start(newer, a)
	b.start(newer, a)
	putAll := func(value uint64) {
		for key := range uint32(20) {
			c.put(a, "acl", common+key, value)
		}
	}
	wantPins := func(pattern string, want int) {
		t.Helper()
		if pins, _ := filepath.Glob(filepath.Join(c.bpf, "mapgossip", pattern)); len(pins) != want {
			t.Errorf("the agents have left %q, want %d of %s", pins, want, pattern)
		}
	}
	c.exchange()
	putAll(1)
	c.exchange()
	putAll(2)
	c.exchange()

	b.stop(syscall.SIGKILL)
	wantPins("state_tail_*", 2)
	putAll(3)
	a.stop(syscall.SIGTERM) // The stop gives the last values their versions.
	a.start(newer, a)
	b.start(older, a)
	c.exchange()

	// The next upgrade finds an outdated tail.
	putAll(4)
	c.exchange()
	b.stop(syscall.SIGTERM)
	b.start(newer, a)
	c.exchange()
	for _, h := range c.hosts {
		poll.Eventually(t, patience, "the last values hold on host "+h.name, func() error { return h.holds("acl", c.want["acl"]) })
	}
	a.agent.Send(t, syscall.SIGTERM)
	b.agent.Send(t, syscall.SIGTERM)
	if inTimeA, inTimeB := a.agent.WantStopped(t), b.agent.WantStopped(t); inTimeA && inTimeB {
		wantPins("state_*", 0)
	}
}
