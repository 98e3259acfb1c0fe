//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

// dnsdistConfig bans an address for 20 s if it sends more than 20 queries a second.
// The map has the banned addresses, and counts the packets that each sends in vain.
const dnsdistConfig = `setLocal("%s:5300")
addAction(AllRule(), SpoofAction("192.0.2.1"))
setSecurityPollSuffix("")
setDefaultBPFFilter(newBPFFilter({maxItems=1024, pinnedPath="/sys/fs/bpf/banned"}, {maxItems=1}, {maxItems=1}))
setDynBlocksPurgeInterval(1)
local limits = dynBlockRulesGroup()
limits:setQueryRate(20, 2, "too many queries", 20, DNSAction.Drop)
function maintenance() limits:apply() end
`

const dnsdistAgent = `join: [alpha]
cluster: %s
sync-interval: 1s
scan-interval: 2s
maps:
  - target: /sys/fs/bpf/banned
    fields:
      value[0:8]: local
`

// clients of each round of TestDnsdist.
const clients = 10

// TestDnsdist runs Debian's dnsdist as it is on alpha and beta. Who is banned on alpha is
// banned on beta, and when alpha ends the ban, beta answers again, though the client has
// gone on all the time and beta counted its packets in the same map.
//
// MAPGOSSIP_BANS is the number of bans, 10 by default.
func TestDnsdist(t *testing.T) {
	bans := clients
	if text := os.Getenv("MAPGOSSIP_BANS"); text != "" {
		var err error
		if bans, err = strconv.Atoi(text); err != nil || bans < 1 {
			t.Fatalf("MAPGOSSIP_BANS=%s: want a number of bans", text)
		}
	}
	program, _ := unpackDebian(t, "dnsdist", "/usr/bin/dnsdist")
	servers := []*lab.Host{shared.hosts[alpha], shared.hosts[beta]}
	agents := make([]*agent, len(servers))
	for i, h := range servers {
		startDnsdist(t, h, program)
		write(t, h, "/lab/dnsdist.yaml", fmt.Sprintf(dnsdistAgent, clusterName(t)))
		agents[i] = startAgent(t, h, "--config /lab/dnsdist.yaml")
	}
	for _, a := range agents {
		a.WaitReady(t)
	}
	addresses := moreAddresses(t, shared.hosts[gamma], clients)
	for ended := 0; ended < bans; {
		now := addresses[:min(clients, bans-ended)]
		banned(t, servers, now)
		for _, a := range agents {
			poll.Eventually(t, timeLeft(t), "no ban left", func() error {
				s := a.state(t)
				return poll.Want(s.Entries == 0, fmt.Sprintf("%+v", s))
			})
		}
		ended += len(now)
		t.Logf("%d of %d bans began and ended on both hosts", ended, bans)
	}
}

// moreAddresses gives a host n more addresses until t ends.
func moreAddresses(t *testing.T, h *lab.Host, n int) (addresses []string) {
	t.Helper()
	for i := range n {
		address := fmt.Sprint("10.77.0.", 101+i)
		addresses = append(addresses, address)
		do(t, h, "busybox ip address add %s/24 dev eth0", address)
		t.Cleanup(func() {
			if _, err := h.Do(context.Background(), "busybox", "ip", "address", "delete", address+"/24", "dev", "eth0"); err != nil {
				t.Error(err)
			}
		})
	}
	return addresses
}

// banned lets clients ask both servers now and then, and the first one too often for
// a while. It returns when both have ignored and then answered each client.
func banned(t *testing.T, servers []*lab.Host, clients []string) {
	t.Helper()
	ctx, end := context.WithCancel(t.Context())
	defer end()
	var logs []*agenttest.Log
	for _, h := range servers {
		log, err := asks(ctx, h, 2, clients)
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, log)
	}
	each := func(what, said string) {
		t.Helper()
		for i, h := range servers {
			for _, client := range clients {
				poll.Eventually(t, timeLeft(t), fmt.Sprintf("%s %s by %s", client, what, h.Name()), func() error {
					return poll.Want(strings.HasPrefix(saidOf(logs[i], client), said), logs[i].String())
				})
			}
		}
	}
	each("answered", "answered")
	ctx, calm := context.WithCancel(ctx)
	defer calm()
	if _, err := asks(ctx, servers[0], 60, clients); err != nil {
		t.Fatal(err)
	}
	each("ignored", "answered ignored")
	calm()
	each("answered again", "answered ignored answered")
}

// asks lets gamma send queries to a server from these addresses, rate a second from each,
// until ctx ends. The log says who gets answers.
func asks(ctx context.Context, server *lab.Host, rate int, clients []string) (*agenttest.Log, error) {
	log := new(agenttest.Log)
	c := shared.hosts[gamma].Command(ctx, append(strings.Fields(fmt.Sprintf("labmap ask %s:5300 %d", server.Addr(), rate)), clients...)...)
	c.Stdout, c.Stderr = log, log
	return log, c.Start()
}

// write writes a file on a host.
func write(t *testing.T, h *lab.Host, path, content string) {
	t.Helper()
	if err := h.WriteFile(t.Context(), path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// startDnsdist runs dnsdist on a host until t ends. It returns when the map is there.
func startDnsdist(t *testing.T, h *lab.Host, program string) {
	t.Helper()
	copyFolder(t, h, program, "/lab/dnsdist")
	write(t, h, "/lab/dnsdist/dnsdist.conf", fmt.Sprintf(dnsdistConfig, h.Addr()))
	log := new(agenttest.Log)
	c := h.Command(context.Background(), strings.Fields("/lab/dnsdist/loader --library-path /lab/dnsdist /lab/dnsdist/dnsdist --supervised --disable-syslog -C /lab/dnsdist/dnsdist.conf")...)
	c.Stdout, c.Stderr = log, log
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Kill(); err != nil {
			t.Error(err)
		}
		_ = c.Wait() // reports that it was killed
		if _, err := h.Do(context.Background(), "labmap", "remove", "/sys/fs/bpf/banned"); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("dnsdist on %s said:\n%s", h.Name(), log)
		}
	})
	poll.Eventually(t, timeLeft(t), "dnsdist listens on "+h.Name(), func() error {
		select {
		case <-c.Done():
			t.Fatalf("dnsdist ended: %v", c.Wait())
		default:
		}
		return poll.Want(strings.Contains(log.String(), "Listening on"), log.String())
	})
}
