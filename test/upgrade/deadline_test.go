package upgrade

import (
	"math"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestDeadlineBesideRelease: a member that declares a deadline opens the state of 8827b2b, the last
// release without deadlines, and exchanges the map with a member of that release.
func TestDeadlineBesideRelease(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	const never = math.MaxUint64 // No host translates this time.
	older := agenttest.Release(t, Releases()[4])
	c := &cluster{t: t, bpf: need.BPFFS(t), maps: []string{"flows", "acl"}}
	upgraded, released := c.add("upgraded"), c.add("released")
	send := func(from, to *host, key uint32) {
		if err := from.kernel["flows"].Put(key, uint64(never)); err != nil {
			t.Fatal(err)
		}
		to.wants("flows", key, never, "a write on "+from.name)
	}
	for _, h := range c.hosts {
		h.useLRU("flows", 1000)
		h.field = "value[0:8]: time"
		h.start(older, upgraded)
	}
	released.wantMembers(2)
	send(released, upgraded, 1)
	for _, h := range c.hosts {
		h.stop(syscall.SIGTERM)
	}

	upgraded.useLRU("flows", 1000)
	upgraded.field += " deadline"
	upgraded.start(agenttest.Program(t), upgraded)
	upgraded.wants("flows", 1, never, "the saved entry")
	released.start(older, upgraded)
	send(released, upgraded, 2)
	send(upgraded, released, 3)
}
