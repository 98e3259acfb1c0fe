//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

// balancerAgent is the configuration of an agent beside test/cmd/balancer, which has a map for
// each CPU, and others for flows of other hosts.
const balancerAgent = `join: [alpha]
cluster: %s
sync-interval: 1s
maps:
  - target: /sys/fs/bpf/balancer/flows/*
    into: /sys/fs/bpf/balancer/others/*
    refresh: 7s
    fields:
      value.last_seen: time
`

// answer is what a balancer did with a packet.
type answer struct{ server, ring, source, cpu int }

const fromOthers = 3 // in test/cmd/balancer/bpf

// send sends a packet of each flow from gamma through a balancer. command is open or go-on.
func send(t *testing.T, command string, through *lab.Host, flows int) []answer {
	t.Helper()
	mac := strings.TrimSpace(do(t, through, "busybox cat /sys/class/net/eth0/address"))
	all := make([]answer, flows)
	for line := range strings.Lines(do(t, shared.hosts[gamma], "balancer %s eth0 %s %d", command, mac, flows)) {
		var flow int
		var a answer
		if _, err := fmt.Sscan(line, &flow, &a.server, &a.ring, &a.source, &a.cpu); err != nil {
			t.Fatalf("the balancer's answer %q: %v", line, err)
		}
		all[flow] = a
	}
	return all
}

// startBalancer starts a balancer with these servers, and its agent.
func startBalancer(t *testing.T, h *lab.Host, servers string) *agent {
	t.Helper()
	log := new(agenttest.Log)
	c := h.Command(context.Background(), strings.Fields("balancer run eth0 "+servers)...)
	c.Stdout, c.Stderr = log, log
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.Kill()
		_ = c.Wait() // reports that it was killed
		do := func(command string) {
			if _, err := h.Do(context.Background(), strings.Fields(command)...); err != nil {
				t.Error(err)
			}
		}
		do("busybox rm -rf /sys/fs/bpf/balancer")
	})
	poll.Eventually(t, timeLeft(t), "a balancer runs on "+h.Name(), func() error {
		return poll.Want(strings.Contains(log.String(), "running"), log.String())
	})
	write(t, h, "/lab/balancer.yaml", fmt.Sprintf(balancerAgent, clusterName(t)))
	return startAgent(t, h, "--config /lab/balancer.yaml")
}

// TestBalancers moves flows, TCP and UDP, to a balancer that has other servers for new flows.
// Each must stay with its server.
func TestBalancers(t *testing.T) {
	const flows = 10_000
	agents := []*agent{startBalancer(t, shared.hosts[alpha], "1 2 3 4 5"), startBalancer(t, shared.hosts[beta], "2 3 5 6 7")}
	for _, a := range agents {
		a.WaitReady(t)
	}
	settled := func(what string) {
		t.Helper()
		poll.Eventually(t, timeLeft(t), what, func() error {
			one, other := agents[0].state(t), agents[1].state(t)
			return poll.Want(one.Entries == flows && one.Digest == other.Digest &&
				one.PendingApply+one.Unsettled+other.PendingApply+other.Unsettled == 0, fmt.Sprintf("%+v %+v", one, other))
		})
	}
	learned := send(t, "open", shared.hosts[alpha], flows)
	settled("both agents know all flows")

	stay := func(through *lab.Host) (cpus map[int]int) {
		t.Helper()
		moved, elsewhere, others := 0, 0, 0
		cpus = make(map[int]int)
		for flow, a := range send(t, "go-on", through, flows) {
			if a.server != learned[flow].server {
				moved++
			}
			if a.ring != learned[flow].server {
				elsewhere++
			}
			if a.source == fromOthers {
				others++
			}
			cpus[a.cpu]++
		}
		t.Logf("%s: %d of %d flows stay with their server; new ones would get another server in %d cases; %d were found in the map for other hosts; by CPU: %v",
			through.Name(), flows-moved, flows, elsewhere, others, cpus)
		if moved > 0 {
			t.Errorf("%d of %d flows got another server on %s", moved, flows, through.Name())
		}
		if through == shared.hosts[beta] && (elsewhere < flows/10 || others < flows) {
			t.Errorf("%s did not need what others know", through.Name())
		}
		return cpus
	}
	if cpus := stay(shared.hosts[beta]); len(cpus) < 2 {
		t.Errorf("only one CPU of beta had flows: %v", cpus)
	}
	stay(shared.hosts[alpha])

	t.Log("beta's program gets new maps for flows of other hosts")
	bound := strings.Count(agents[1].Log.String(), `msg="map bound"`)
	do(t, shared.hosts[beta], "balancer renew others")
	poll.Eventually(t, timeLeft(t), "the agent has filled the new maps", func() error {
		return poll.Want(strings.Count(agents[1].Log.String(), `msg="map bound"`) > bound, "")
	})
	settled("the new maps are filled")
	stay(shared.hosts[beta])
}
