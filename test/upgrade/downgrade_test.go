package upgrade

import (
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
