//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

// gatewayAgent is the configuration of an agent that replicates the maps of test/cmd/gateway.
// The programs there see clocks and interface indexes that differ between hosts.
const gatewayAgent = `join: [alpha]
cluster: %s
sync-interval: 1s
scan-interval: 1s
maps:
  - target: /sys/fs/bpf/gateway/bans
    fields:
      value.until: time
      value.packets: local
  - target: /sys/fs/bpf/gateway/connections
    deletes: newest
    refresh: 6s
    expire: 20s
    fields:
      value.last_seen: time
      value.packets: local
  - target: /sys/fs/bpf/gateway/ports
    group: nat
    deletes: newest
    refresh: 6s
    expire: 20s
    fields:
      key.ifindex: interface
      value.last_seen: time
  - target: /sys/fs/bpf/gateway/bindings
    group: nat
    deletes: newest
    refresh: 6s
    expire: 20s
    fields:
      key.ifindex: interface
      value.last_seen: time
`

// gateways are alpha and beta, one of which forwards between two networks behind gamma:
//
//	inside 10.78.1.2 ── gamma ── outside 10.78.2.2
//	                    │   │
//	                alpha   beta
type gateways struct {
	t      *testing.T
	agents [2]*agent
	run    [2]*lab.Cmd // test/cmd/gateway
	logs   [2]*agenttest.Log
}

// idle is how long a gateway keeps an idle connection.
const idle = 30 * time.Second

// uptimes says how much longer each gateway has been up, as its programs and its agent see it.
func uptimes() [2]time.Duration { return [2]time.Duration{400 * time.Hour, 3 * time.Hour} }

// asHost returns what to put before a command so that it sees the uptime of gateway i.
func asHost(i int) []string {
	return strings.Fields(fmt.Sprintf("unshare --time --monotonic %.0f nsenter --time=/proc/self/ns/time_for_children", uptimes()[i].Seconds()))
}

// newGateways connects the networks, and starts a gateway and an agent on alpha and beta.
// Traffic passes alpha.
func newGateways(t *testing.T) *gateways {
	g := &gateways{t: t}
	router := shared.hosts[gamma]
	var undo []string
	all := func(h *lab.Host, commands string) {
		t.Helper()
		for command := range strings.Lines(commands) {
			do(t, h, "%s", command)
		}
	}
	t.Cleanup(func() {
		for _, command := range undo {
			host, command, _ := strings.Cut(command, ": ")
			if _, err := shared.Host(host).Do(context.Background(), strings.Fields(command)...); err != nil {
				t.Error(err)
			}
		}
	})
	for i, network := range []string{"inside", "outside"} {
		undo = append(undo, "gamma: ip netns delete "+network, "gamma: ip rule delete iif "+network)
		all(router, strings.NewReplacer("NET", network, "10.78.N", fmt.Sprint("10.78.", i+1)).Replace(`ip netns add NET
			ip link add NET type veth peer name eth0 netns NET
			ip address add 10.78.N.1/24 dev NET
			ip link set NET up
			ip -n NET address add 10.78.N.2/24 dev eth0
			ip -n NET address add 10.78.N.3/24 dev eth0
			ip -n NET link set eth0 up
			ip -n NET route add default via 10.78.N.1
			ip rule add iif NET lookup 78`))
	}
	do(t, router, "ip -n inside route add 10.78.2.3 via 10.78.1.1 src 10.78.1.3")
	// A client that is dropped tries again each second (Linux 6.5).
	do(t, router, "nsenter --net=/run/netns/inside busybox sysctl -e -w net.ipv4.tcp_syn_linear_timeouts=100")
	// Without this, eth0 would have the same index on all hosts.
	all(shared.hosts[beta], fmt.Sprintf(`ip netns add away
		ip link set eth0 netns away
		ip link add taken index 2 type veth peer name taken2
		ip -n away link set eth0 netns 1
		ip netns delete away
		ip address add %s/24 dev eth0
		ip link set eth0 up`, shared.hosts[beta].Addr()))
	undo = append(undo, "beta: ip link delete taken")
	for _, h := range shared.hosts {
		for _, setting := range []string{"ip_forward=1", "conf.all.rp_filter=0", "conf.eth0.rp_filter=0", "conf.all.send_redirects=0", "conf.eth0.send_redirects=0"} {
			do(t, h, "busybox sysctl -w net.ipv4.%s", setting)
		}
		if h != router {
			do(t, h, "ip route add 10.78.0.0/16 via %s", router.Addr())
			undo = append(undo, h.Name()+": ip route delete 10.78.0.0/16")
		}
	}
	for i := range g.agents {
		g.start(i)
	}
	for _, a := range g.agents {
		a.WaitReady(t)
	}
	g.through(alpha)
	return g
}

// start starts a gateway and its agent.
func (g *gateways) start(i int) {
	t, h := g.t, shared.hosts[i]
	t.Helper()
	log := new(agenttest.Log)
	g.logs[i] = log
	g.run[i] = h.Command(context.Background(), append(asHost(i), "gateway", "run", "eth0", idle.String())...)
	g.run[i].Stdout, g.run[i].Stderr = log, log
	if err := g.run[i].Start(); err != nil {
		t.Fatal(err)
	}
	c := g.run[i]
	t.Cleanup(func() {
		g.stop(c)
		if _, err := h.Do(context.Background(), "busybox", "rm", "-rf", "/sys/fs/bpf/gateway"); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the gateway on %s said:\n%s", h.Name(), log)
		}
	})
	poll.Eventually(t, timeLeft(t), "a gateway runs on "+h.Name(), func() error {
		return poll.Want(strings.Contains(log.String(), "running"), log.String())
	})
	write(t, h, "/lab/gateway.yaml", fmt.Sprintf(gatewayAgent, clusterName(t)))
	g.agents[i] = startAgent(t, h, "--config /lab/gateway.yaml", asHost(i)...)
}

// stop ends a gateway, if it runs. Its maps stay.
func (g *gateways) stop(c *lab.Cmd) {
	_ = c.Kill() // fails if it has ended
	_ = c.Wait() // reports that it was killed
}

// die lets a host lose power: nothing there runs or answers any more.
func (g *gateways) die(i int) {
	shared.Isolate(shared.hosts[i])
	g.t.Cleanup(func() { shared.Rejoin(shared.hosts[i]) })
	g.stop(g.run[i])
	g.agents[i].kill(g.t)
}

// through lets traffic pass that gateway from now on.
func (g *gateways) through(i int) {
	g.t.Helper()
	do(g.t, shared.hosts[gamma], "ip route replace default via %s table 78", shared.hosts[i].Addr())
}

// settled waits until both agents have compared their maps since this call, and agree. The
// connection is in use all the time, because this can take long on a busy machine.
func (g *gateways) settled(c *connection) {
	g.t.Helper()
	ask := func() [2][]mapState { return [2][]mapState{g.agents[0].maps(g.t), g.agents[1].maps(g.t)} }
	before := ask()
	poll.Eventually(g.t, timeLeft(g.t), "the gateways' maps are equal", func() error {
		c.works()
		now, equal := ask(), true
		for m, one := range now[0] {
			other := now[1][m]
			equal = equal && one.Digest == other.Digest && one.PendingApply+other.PendingApply+one.Unsettled+other.Unsettled == 0 &&
				one.Counters.Scans >= before[0][m].Counters.Scans+2 && other.Counters.Scans >= before[1][m].Counters.Scans+2
		}
		return poll.Want(equal, fmt.Sprintf("%+v", now))
	})
}

// connection is a TCP connection from the inside to the outside.
type connection struct {
	t        *testing.T
	from, to end
	lines    int // said so far
}

// end is a program that sends what it reads, and prints what it receives.
type end struct {
	in  *io.PipeWriter
	out *agenttest.Log
	cmd *lab.Cmd
}

func newEnd(t *testing.T, network, command string) end {
	t.Helper()
	in, w := io.Pipe()
	e := end{w, new(agenttest.Log), shared.hosts[gamma].Command(t.Context(), append([]string{"nsenter", "--net=/run/netns/" + network}, strings.Fields(command)...)...)}
	e.cmd.Stdin, e.cmd.Stdout, e.cmd.Stderr = in, e.out, e.out
	if err := e.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	return e
}

// connect begins a connection to a port of the outside. It leads from 10.78.1.2 to 10.78.2.2,
// or from 10.78.1.3 to 10.78.2.3.
func (g *gateways) connect(address, port int) *connection {
	t := g.t
	t.Helper()
	c := &connection{t: t, to: newEnd(t, "outside", fmt.Sprintf("busybox nc -l -p %d", port))}
	poll.Eventually(t, timeLeft(t), fmt.Sprint("port ", port, " is open"), func() error {
		open := do(t, shared.hosts[gamma], "nsenter --net=/run/netns/outside busybox netstat -ltn")
		return poll.Want(strings.Contains(open, fmt.Sprintf(":%d ", port)), open)
	})
	c.from = newEnd(t, "inside", fmt.Sprintf("busybox nc 10.78.2.%d %d", address, port))
	return c
}

// works sends a line in each direction, and returns when both have arrived.
func (c *connection) works() {
	c.t.Helper()
	c.lines++
	for _, way := range []struct {
		name     string
		from, to end
	}{{"inside", c.from, c.to}, {"outside", c.to, c.from}} {
		line := fmt.Sprintf("line %d from the %s\n", c.lines, way.name)
		if _, err := io.WriteString(way.from.in, line); err != nil {
			c.t.Fatal(err)
		}
		poll.Eventually(c.t, timeLeft(c.t), "received "+line, func() error {
			select {
			case <-c.from.cmd.Done():
				c.t.Fatalf("the connection ended: %v", c.from.cmd.Wait())
			case <-c.to.cmd.Done():
				c.t.Fatalf("the connection ended: %v", c.to.cmd.Wait())
			default:
			}
			return poll.Want(strings.Contains(way.to.out.String(), line), way.to.out.String())
		})
	}
}

// close ends the connection from both sides.
func (c *connection) close() {
	c.t.Helper()
	for _, e := range []end{c.from, c.to} {
		e.in.Close()
	}
	for _, e := range []end{c.from, c.to} {
		if err := e.cmd.Wait(); err != nil {
			c.t.Error(err)
		}
	}
}

// watch lets a connection through alpha work again and again for so long. Both gateways have
// it when it begins, and none may take it for idle.
func (g *gateways) watch(c *connection, d time.Duration) {
	g.t.Helper()
	before := [2]int{len(g.logs[alpha].String()), len(g.logs[beta].String())}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		c.works()
		for i, log := range g.logs {
			if since := log.String()[before[i]:]; strings.Contains(since, "idle") {
				g.t.Fatalf("%s deleted a connection that was in use: %s", shared.hosts[i].Name(), since)
			}
		}
	}
}

// TestGateways lets TCP connections outlive the gateway that they began at, though the two
// gateways disagree about the time and about the number of their interface.
//
// MAPGOSSIP_STANDBY is how long beta watches a connection through alpha before alpha dies.
// By default, that is a bit longer than gateways keep idle connections.
func TestGateways(t *testing.T) {
	standby := idle + 5*time.Second
	if text := os.Getenv("MAPGOSSIP_STANDBY"); text != "" {
		var err error
		if standby, err = time.ParseDuration(text); err != nil {
			t.Fatalf("MAPGOSSIP_STANDBY: %v", err)
		}
	}
	g := newGateways(t)
	c := g.connect(2, 8080)
	c.works()
	g.settled(c)

	t.Log("a planned move, and the way back")
	g.through(beta)
	c.works()
	g.settled(c)
	g.through(alpha)
	c.works()
	g.settled(c)

	t.Log("beta watches")
	g.watch(c, standby)
	const ban = 15 * time.Second
	begin := time.Now()
	do(t, shared.hosts[alpha], "%s gateway ban 10.78.1.3 %v", strings.Join(asHost(alpha), " "), ban)
	g.settled(c)

	t.Log("alpha dies")
	g.die(alpha)
	g.through(beta)
	banned := g.connect(3, 8082)
	c.works()
	another := g.connect(2, 8081) // gets a port that is not c's
	another.works()
	c.works()
	banned.works()
	if lasted := time.Since(begin); lasted < ban-time.Second { // clocks of hosts differ a little
		t.Errorf("a ban of %v ended after %v", ban, lasted)
	}
	for _, c := range []*connection{c, another, banned} {
		c.close()
	}
	poll.Eventually(t, timeLeft(t), "nothing is left", func() error {
		left := ""
		for _, m := range []string{"bans", "connections", "bindings", "ports"} {
			left += do(t, shared.hosts[beta], "bpftool map dump pinned /sys/fs/bpf/gateway/%s", m)
		}
		return poll.Want(!strings.Contains(left, "key"), left)
	})
}
