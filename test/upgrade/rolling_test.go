package upgrade

import (
	"context"
	"maps"
	"sync"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestRollingUpgrade starts a cluster of the last release, and replaces its agents one by one while
// programs write. All of them encrypt. One agent is killed, a member of the release joins late, and
// so does one of this source tree. In the end, all maps hold the last write to each key.
func TestRollingUpgrade(t *testing.T) {
	need.BPF(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	c := newCluster(t, "flows", "acl", counts)
	writing, stop := context.WithCancel(t.Context())
	var programs sync.WaitGroup
	defer programs.Wait()
	defer stop()
	a, b, d := c.add("a"), c.add("b"), c.add("c")
	for _, h := range c.hosts {
		h.start(older, a)
	}
	c.exchange()
	for _, h := range c.hosts {
		programs.Go(func() { h.write(writing) })
	}
	join := func(name, program string, seed *host) *host {
		h := c.add(name)
		h.start(program, seed)
		c.exchange()
		programs.Go(func() { h.write(writing) })
		return h
	}

	c.replace(a, newer, b, syscall.SIGTERM)
	late := join("late", older, a)
	c.replace(b, newer, late, syscall.SIGKILL)
	join("new", newer, d)
	c.replace(d, newer, a, syscall.SIGTERM)
	c.replace(late, newer, b, syscall.SIGTERM)
	stop()
	programs.Wait()

	for _, name := range c.maps {
		want := maps.Clone(c.want[name])
		for _, h := range c.hosts {
			maps.Copy(want, h.content[name])
		}
		for _, h := range c.hosts {
			poll.Eventually(t, patience, "map "+name+" on host "+h.name+" holds the last write to each key", func() error { return h.holds(name, want) })
		}
	}
}

// replace ends the agent on a host, and starts another program. Meanwhile, another host
// deletes and changes what the host still has, and both count.
func (c *cluster) replace(h *host, program string, other *host, signal syscall.Signal) {
	c.t.Helper()
	first := uint32(common + 10*len(c.want["acl"]))
	for key := first; key < first+3; key++ {
		c.put(h, "acl", key, 1)
	}
	c.exchange()
	h.stop(signal)
	c.put(other, "acl", first, 2)
	if err := other.kernel["acl"].Delete(first + 1); err != nil {
		c.t.Fatal(err)
	}
	delete(c.want["acl"], first+1)
	c.count(h, 3)
	c.count(other, 4)
	h.start(program, other)
	c.exchange()
}
