//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/lab/ether"
	"github.com/mapgossip/mapgossip/test/poll"
)

// Places in c.agents and shared.hosts.
const (
	alpha = iota
	beta
	gamma
)

// TestHealing lets one cluster live through what befalls members, one trouble
// after the other. Gamma's disk is small.
func TestHealing(t *testing.T) {
	disk(t, shared.hosts[alpha], "64m")
	disk(t, shared.hosts[beta], "64m")
	disk(t, shared.hosts[gamma], "4m")
	c := newCluster(t, 8, 8, 8192, "--tombstone-min-age 6s --state-dir "+stateDir, forgetting)
	t.Cleanup(shared.HealAll)
	for _, trouble := range []struct {
		what   string
		befall func(*cluster)
	}{
		{"links lose frames, and one is cut one way", lossyLinks},
		{"a disk is full", fullDisk},
		{"an agent is killed, its map changed meanwhile", killedAgent},
		{"a host is gone for good, and comes back all the same", removedMember},
		{"the disk has room again", roomAgain},
	} {
		begin := time.Now()
		trouble.befall(c)
		t.Logf("%s: %v", trouble.what, time.Since(begin).Round(time.Millisecond))
	}
}

// lossyLinks: what beta writes reaches gamma by way of alpha.
func lossyLinks(c *cluster) {
	h := shared.hosts
	for _, pair := range [][2]int{{alpha, beta}, {beta, gamma}, {alpha, gamma}} {
		shared.Drop(h[pair[0]], h[pair[1]], 0.2)
	}
	shared.SetLink(h[beta], h[gamma], ether.Link{Cut: true})
	together(c.t, map[*lab.Host]string{
		h[alpha]: "labmap burst " + c.pin + " 0 500 1",
		h[beta]:  "labmap burst " + c.pin + " 1000 500 2",
		h[gamma]: "labmap burst " + c.pin + " 2000 500 3",
	})
	c.equal(1500)
	shared.HealAll()
	do(c.t, h[gamma], "labmap drain %s 1000 200", c.pin)
	c.equal(1300)
}

// statusOf returns what status prints. Its exit code only says whether all are in sync.
func statusOf(t *testing.T, h *lab.Host) string {
	out, _ := h.Command(t.Context(), "mapgossip", "status").CombinedOutput()
	return string(out)
}

// fullDisk: replication goes on without what gamma cannot keep, gamma says so,
// and does not believe what it kept before when it starts again.
func fullDisk(c *cluster) {
	t, h := c.t, shared.hosts[gamma]
	rounds := 0
	complains := func() error {
		rounds++ // the agent may have freed some room, or found some in its last page
		fill(t, h, fmt.Sprint("filler-", rounds))
		do(t, h, "labmap burst %s 2000 500 %d", c.pin, 3+rounds)
		reasons := c.agents[gamma].unhealthy(t)
		status := statusOf(t, h)
		return poll.Want(strings.Contains(reasons, "no space left") && strings.Contains(status, "no space left"), reasons+"\n"+status)
	}
	poll.Eventually(t, timeLeft(t), "told by /healthz and status that the disk is full", complains)
	c.agents[gamma].WaitLog(t, "no space left")
	do(t, shared.hosts[alpha], "labmap burst %s 0 100 9", c.pin)
	c.equal(1300)

	c.agents[gamma].kill(t)
	fill(t, h, "filler") // what the agent gave up had left room
	do(t, shared.hosts[alpha], "labmap burst %s 0 100 10", c.pin)
	do(t, shared.hosts[alpha], "labmap drain %s 0 50", c.pin)
	c.start(gamma)
	c.agents[gamma].WaitReady(t)
	now := c.equal(1250)
	// What it gave up had left room: it may have kept all again before it was killed.
	if local := now[gamma].Counters.Local; local != 0 {
		t.Errorf("gamma believed an outdated state: %d keys that others changed were stamped", local)
	}
	poll.Eventually(t, timeLeft(t), "told so by an agent that started with a full disk", complains)
	if _, err := h.Do(t.Context(), "sh", "-c", "rm "+stateDir+"/filler*"); err != nil {
		t.Fatal(err)
	}
}

// roomAgain: gamma keeps its state again, without having been told.
func roomAgain(c *cluster) {
	t := c.t
	poll.Eventually(t, timeLeft(t), "keeping state again, by /healthz and status", func() error {
		reasons := c.agents[gamma].unhealthy(t)
		status := statusOf(t, shared.hosts[gamma])
		return poll.Want(reasons == "" && !strings.Contains(status, "no space left"), reasons+"\n"+status)
	})
	before := c.equal(-1)
	c.agents[gamma].kill(t)
	c.start(gamma)
	c.agents[gamma].WaitReady(t)
	c.agents[gamma].WaitLog(t, "state restored")
	after := c.equal(before[gamma].Entries)
	if local := after[gamma].Counters.Local; local != 0 || after[gamma].Digest != before[gamma].Digest {
		t.Errorf("of an unchanged map %d keys were stamped again", local)
	}
}

// killedAgent: what nobody changed while the agent was down keeps its version.
func killedAgent(c *cluster) {
	t := c.t
	h := shared.hosts[beta]
	entries := c.equal(-1)[beta].Entries
	do(t, h, "labmap burst %s 3001 1 50", c.pin) // what the kernel had last is what it has when this is gone again
	before := c.equal(entries + 1)
	c.agents[beta].kill(t)
	do(t, h, "labmap burst %s 2000 1 50", c.pin) // an update
	do(t, h, "labmap burst %s 3000 1 50", c.pin) // an insert
	do(t, h, "labmap drain %s 2001 1", c.pin)
	do(t, h, "labmap drain %s 3001 1", c.pin)
	c.start(beta)
	c.agents[beta].WaitReady(t)
	c.agents[beta].WaitLog(t, "state restored")
	after := c.equal(-1)
	if local := after[beta].Counters.Local; local != 4 {
		t.Errorf("4 keys were changed while the agent was down, %d were stamped", local)
	}
	if won := after[alpha].Counters.Remote - before[alpha].Counters.Remote; won != 4 {
		t.Errorf("4 keys were changed while the agent was down, %d new entries came to alpha", won)
	}
	for key, there := range map[string]bool{"b80b000000000000": true, "d107000000000000": false, "b90b000000000000": false} {
		if found := c.dump(alpha)[key]; (found != "") != there {
			t.Errorf("key %s of the map holds %q; beta had it: %t", key, found, there)
		}
	}
}

// removedMember: deletes wait for a host that is gone, until an operator says
// for how long enough is. Back, it has what the cluster has, and its own writes.
func removedMember(c *cluster) {
	t := c.t
	begin := time.Now()
	c.collected()
	t.Logf("no tombstone is left %v later", time.Since(begin).Round(time.Millisecond))
	for i, s := range c.equal(-1) {
		if s.Floor.IsZero() || s.Counters.Collected == 0 {
			t.Errorf("%s has no tombstones left, floor %v, after %d collected", shared.hosts[i].Name(), s.Floor, s.Counters.Collected)
		}
	}
	entries := c.agents[alpha].state(t).Entries
	c.agents[beta].kill(t)
	do(t, shared.hosts[alpha], "labmap drain %s 100 50", c.pin)
	begin = time.Now()
	poll.Eventually(t, timeLeft(t), "held back by beta", func() error {
		s := c.agents[gamma].state(t)
		return poll.Want(s.HeldBackBy == "beta" && s.Tombstones == 50, fmt.Sprintf("%+v", s))
	})
	poll.Eventually(t, timeLeft(t), "known to be dead", func() error {
		states, err := c.agents[alpha].members()
		return poll.Want(err == nil && states["beta"] == "dead", fmt.Sprint(states, err))
	})
	t.Logf("beta holds tombstones back and is dead %v later", time.Since(begin).Round(time.Millisecond))
	t.Log(strings.TrimSpace(do(t, shared.hosts[alpha], "mapgossip remove beta")))
	begin = time.Now()
	c.collected()
	t.Logf("no tombstone is left %v later", time.Since(begin).Round(time.Millisecond))
	do(t, shared.hosts[beta], "labmap burst %s 100 1 60", c.pin)
	c.start(beta)
	c.agents[beta].WaitReady(t)
	begin = time.Now()
	states := c.equal(entries - 49)
	t.Logf("beta is back, and equal %v later", time.Since(begin).Round(time.Millisecond))
	for i, s := range states {
		if i == beta && s.Counters.Local != 1 {
			t.Errorf("beta changed one key while away and stamped %d", s.Counters.Local)
		}
	}
}

// fill leaves no room on a host's disk.
func fill(t *testing.T, h *lab.Host, name string) {
	t.Helper()
	_, err := h.Do(t.Context(), "busybox", "dd", "if=/dev/zero", "of="+stateDir+"/"+name, "bs=4k")
	if err == nil || !strings.Contains(err.Error(), "No space left") {
		t.Fatalf("fill the disk: %v", err)
	}
}

// unhealthy returns what needs a human, as the agent says; empty: nothing.
func (a *agent) unhealthy(t *testing.T) string {
	t.Helper()
	var answer struct{ Reasons []string }
	code, body, err := a.Request("/healthz")
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	if err != nil || (code == http.StatusOK) != (len(answer.Reasons) == 0) {
		t.Fatalf("ask the agent on %s for its health: %d %q %v", a.host.Name(), code, answer.Reasons, err)
	}
	return strings.Join(answer.Reasons, "\n")
}

// dump returns what a host's map holds, in hexadecimal.
func (c *cluster) dump(i int) (elements map[string]string) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(do(c.t, shared.hosts[i], "labmap dump %s", c.pin)), &elements); err != nil {
		c.t.Fatal(err)
	}
	return elements
}
