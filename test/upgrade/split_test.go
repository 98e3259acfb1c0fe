package upgrade

import (
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSplitHeals: two clusters of 7e80a18, which that release never merges, become one once a
// member of each is upgraded and their seeds have a common address. The members that are not
// upgraded follow.
func TestSplitHeals(t *testing.T) {
	need.BPF(t)
	newer, older, bpf := agenttest.Program(t), agenttest.Release(t, Releases()[2]), need.BPFFS(t)
	t.Parallel()
	pair := func(first, second string, key uint32) (*cluster, *host, *host) {
		c := &cluster{t: t, bpf: bpf, maps: []string{"flows", "acl"}, want: map[string]map[uint32]uint64{"acl": {}}}
		a, b := c.add(first), c.add(second)
		a.first, b.first = key, key+1
		a.start(older, a)
		b.start(older, a)
		c.put(a, "acl", common+key, 1)
		c.exchange()
		return c, a, b
	}
	ours, _, b := pair("a", "b", 0)
	theirs, seed, d := pair("c", "d", 2)
	for _, h := range []*host{b, seed} {
		h.stop(syscall.SIGTERM)
		h.start(newer, seed)
	}
	ours.hosts = append(ours.hosts, seed, d)
	ours.want["acl"][common+2] = theirs.want["acl"][common+2]
	ours.exchange()
}
