//go:build e2e

package everyday

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/poll"
)

// table lists the programs that get right results through each operation, by scan and with hooks.
// The programs of a row share one cluster, because agents are slow to start in a guest.
var table = []struct {
	name      string
	operation operation
	programs  []*program
}{
	{"join", join, []*program{tracker, counter, marker, allowlist}},
	{"leave", leave, []*program{tracker, counter, marker, allowlist}},
	{"drained-leave", drained(leave), []*program{tracker, counter, marker, allowlist}},
	{"wait", wait, []*program{tracker, counter, marker, allowlist}},
	{"restart", restart, []*program{tracker, counter, marker, allowlist}},
	{"reboot", reboot, []*program{tracker, counter, marker, allowlist}},
	{"drained-reboot", drained(reboot), []*program{tracker, counter, marker, allowlist}},
	{"reload", reload, []*program{tracker, counter, marker, allowlist}},
	{"new-version-reuses-maps", newVersion(reusedMaps), []*program{tracker, counter, marker, allowlist}},
	{"new-version-replaces-maps", drained(newVersion(emptyMaps)), []*program{tracker, counter, marker, allowlist}},
	// Under traffic, a copy is behind the sum. A plain count then takes it for new traffic.
	{"new-version-copies-maps", drained(newVersion(copiedMaps)), []*program{tracker, quota, marker, allowlist}},
	{"new-version-copies-quiet-maps", copyQuietMaps, []*program{counter}},
	{"monthly-reset", monthlyReset, []*program{quota}},
	{"delete-during-restart", deleteDuringRestart, []*program{counter}},
	{"overnight", drained(overnight), []*program{tracker, counter, marker, forgetful}},
	{"dropped-map", dropMap, []*program{marker, forgetful}},
	{"late-entries", lateEntries, []*program{tracker, allowlist}},
	{"changed-default", changedDefault, []*program{allowlist}},
	{"old-image", oldImage, []*program{forgetful}},
	{"missed-rollout", missedRollout, []*program{expiring}},
}

func TestMain(m *testing.M) { agenttest.Main(m) }

// TestEveryday runs each row of the table, with traffic before, during and after the operation.
func TestEveryday(t *testing.T) {
	for _, row := range table {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, row.programs)
			c.traffic()
			row.operation(c, c.hosts[2])
			c.waitEqual("after the operation")
			c.waitInSync()
			if agenttest.Hooks() {
				c.wantPromptInserts()
			}
			c.traffic()
			c.waitEqual("after further traffic")

			// A sum that grows too high passes the right value on its way.
			time.Sleep(oldAge)
			for _, h := range c.hosts {
				h.Agent.Stop(t)
			}
			c.must(c.compare())
		})
	}
}

// operation is what an operator does to a host, immediately after packets have passed all hosts.
type operation func(*cluster, *host)

// drained begins an operation only when the other hosts have all of the host's changes.
func drained(do operation) operation {
	return func(c *cluster, h *host) {
		c.waitEqual("before the operation")
		c.traffic(h)
		do(c, h)
	}
}

func join(c *cluster, _ *host) {
	c.add("d")
	c.traffic(c.hosts[3])
}

func leave(c *cluster, h *host) {
	h.Run("leave")
	c.hosts = slices.DeleteFunc(c.hosts, func(other *host) bool { return other == h })
	c.traffic()
	h.Agent.WantStopped(c.t)
}

// wait demands equal maps as soon as 'status --wait' has said yes on the only host with traffic.
func wait(c *cluster, h *host) {
	c.waitEqual("before the operation")
	time.Sleep(oldAge)
	c.traffic(c.hosts[0], c.hosts[1])
	h.Run("status", "--wait", agenttest.Patience.String())
	c.must(c.compare())
}

// restart restarts the agent, while the host's programs go on.
func restart(c *cluster, h *host) {
	h.Agent.Stop(c.t)
	c.traffic()
	h.Start()
	c.traffic()
}

// reboot keeps only the host's disk.
func reboot(c *cluster, h *host) {
	h.Agent.Stop(c.t)
	c.traffic(h)
	h.boot()
	c.traffic(h)
}

// reload adds a map on one host after the other. That map's elements prove each reload.
func reload(c *cluster, _ *host) {
	added := make(map[*host]*ebpf.Map)
	for _, h := range c.hosts {
		m := h.NewMap("added", 16)
		c.must(m.Put(c.newClient(), uint64(1)))
		added[h] = m
		h.reload(filepath.Join(h.Pins, "added"))
		c.traffic()
	}
	for h, m := range added {
		poll.Eventually(c.t, agenttest.Patience, "the added map is replicated to "+h.Name, func() error {
			return poll.Want(len(h.Elements(m)) == len(added), "it lacks an element")
		})
	}
}

// newVersion runs the host's loader again, beside the running agent.
func newVersion(how migration) operation {
	return func(c *cluster, h *host) {
		h.load(how)
		c.traffic(h)
	}
}

// monthlyReset is a job that zeroes one quota on all hosts at once.
func monthlyReset(c *cluster, _ *host) {
	c.waitEqual("before the operation")
	for _, h := range c.hosts {
		c.must(h.loaded.Maps[quota.mapName].Put(uint32(regular), uint64(0)))
	}
	c.want[quota][regular] = 0
	c.waitInSync()
}

// deleteDuringRestart deletes a counter while an agent is down. The client is back before the agent.
func deleteDuringRestart(c *cluster, h *host) {
	c.waitEqual("before the operation")
	h.Agent.Stop(c.t)
	first, second := c.hosts[0], c.hosts[1]
	c.must(first.loaded.Maps[counter.mapName].Delete(uint32(regular)))
	delete(c.want[counter], regular)
	poll.Eventually(c.t, agenttest.Patience, "the delete is replicated", func() error {
		_, found := second.Elements(second.loaded.Maps[counter.mapName])[regular]
		return poll.Want(!found, "the element is still there")
	})
	c.traffic(h)
	h.Start()
}

// copyQuietMaps runs a loader that copies its maps, while no host has traffic.
func copyQuietMaps(c *cluster, h *host) {
	c.waitEqual("before the operation")
	h.load(copiedMaps)
	time.Sleep(oldAge)
}
