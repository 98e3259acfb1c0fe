//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

// gateway is the address that keepalived moves between alpha and beta.
const gateway = "10.77.0.100"

// TestKeepalived moves an address between two firewalls, with the files in
// deploy/keepalived: in a planned move, and because a host dies. A TCP connection
// from gamma through that address survives both. The firewalls drop packets of
// connections that they do not know.
func TestKeepalived(t *testing.T) {
	if err := lab.Install(t.Context(), os.Stderr, "keepalived", "ip"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(shared.HealAll)
	alpha, beta := newRouter(t, 0), newRouter(t, 1)
	talkToItself(t, shared.hosts[2])

	alpha.agent, beta.agent = alpha.startAgent(t), beta.startAgent(t)
	alpha.agent.WaitReady(t)
	beta.agent.WaitReady(t)
	alpha.startKeepalived(t)
	alpha.becomes(t, "active")
	beta.startKeepalived(t)
	beta.awaitFirstScript(t) // its 'standby' would cancel the handover
	beta.becomes(t, "standby")

	conn, err := shared.hosts[2].DialContext(t.Context(), "tcp", "10.88.0.1:22")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	echo(t, conn, "hello")
	beta.knows(t, 1)
	beta.has(t, 0)

	// A planned move. The program on alpha removes all connections when it loses the address.
	do(t, alpha.host, "mapgossip handover %s", beta.host.Name())
	beta.has(t, 1)
	beta.flush(t) // its cleanup takes the connection for idle
	echo(t, conn, "before the address moves")
	alpha.stopKeepalived(t)
	alpha.flush(t)
	alpha.has(t, 0)
	beta.becomes(t, "active")
	echo(t, conn, "after a planned move")
	beta.has(t, 1)
	alpha.startKeepalived(t)
	alpha.becomes(t, "standby")
	alpha.knows(t, 1)
	alpha.has(t, 0)

	// beta dies.
	shared.Isolate(beta.host)
	beta.agent.kill(t)
	beta.killKeepalived(t)
	alpha.becomes(t, "active")
	echo(t, conn, "after the death of a host")

	// beta comes back, and takes nothing away.
	do(t, beta.host, "ip address flush dev eth0 to %s", gateway)
	shared.Rejoin(beta.host)
	beta.agent = beta.startAgent(t)
	beta.agent.WaitReady(t)
	beta.startKeepalived(t)
	beta.becomes(t, "standby")
	beta.knows(t, 1)
	echo(t, conn, "with both hosts")
	alpha.becomes(t, "active")

	// alpha loses the address while its agent is away, and learns that when it is back.
	alpha.agent.kill(t)
	alpha.stopKeepalived(t)
	beta.becomes(t, "active")
	alpha.agent = alpha.startAgent(t)
	alpha.agent.WaitReady(t)
	alpha.becomes(t, "standby")
	echo(t, conn, "after keepalived was stopped")
}

// router is a host with the firewall, an agent and keepalived.
type router struct {
	host, peer *lab.Host
	priority   int
	agent      *agent
	keepalived *lab.Cmd
	log        *agenttest.Log
}

const connections = "/sys/fs/bpf/connections"

func newRouter(t *testing.T, i int) *router {
	t.Helper()
	r := &router{host: shared.hosts[i], peer: shared.hosts[1-i], priority: 250 - i, log: new(agenttest.Log)}
	for _, program := range []string{"keepalived", "ip", "flock"} {
		if err := shared.Put(t.Context(), r.host, program); err != nil {
			t.Fatal(err)
		}
	}
	disk(t, r.host, "64m")
	do(t, r.host, "labmap create %s 12 8 65536", connections)
	do(t, r.host, "bpftool prog load /lab/firewall.bpf.o /sys/fs/bpf/firewall map name connections pinned %s", connections)
	do(t, r.host, "bpftool net attach xdpgeneric pinned /sys/fs/bpf/firewall dev eth0")
	do(t, r.host, "busybox sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0")
	do(t, r.host, "ip route add 10.88.0.0/16 via %s", shared.hosts[2].Addr())
	r.cleanup(t, "ip route del 10.88.0.0/16", "bpftool net detach xdpgeneric dev eth0",
		"labmap remove /sys/fs/bpf/firewall", "labmap remove "+connections)
	for name, change := range map[string]*strings.Replacer{
		"mapgossip.sh": strings.NewReplacer(),
		"keepalived.conf": strings.NewReplacer("/usr/libexec/keepalived/", "/lab/", "192.0.2.100", gateway, "priority 250", fmt.Sprint("priority ", r.priority),
			"192.0.2.1 ", r.host.Addr().String()+" ", "192.0.2.2 ", r.peer.Addr().String()+" "),
	} {
		mode := os.FileMode(0o755)
		if name == "keepalived.conf" { // it refuses a file that can be executed
			mode = 0o644
		}
		text, err := os.ReadFile("../../deploy/keepalived/" + name)
		if err == nil {
			err = r.host.WriteFile(t.Context(), "/lab/"+name, []byte(change.Replace(string(text))), mode)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// cleanup runs commands when t ends.
func (r *router) cleanup(t *testing.T, commands ...string) { undo(t, r.host, commands...) }

func undo(t *testing.T, h *lab.Host, commands ...string) {
	t.Cleanup(func() {
		for _, command := range commands {
			if _, err := h.Do(context.Background(), strings.Fields(command)...); err != nil {
				t.Errorf("%s# %s: %v", h.Name(), command, err)
			}
		}
	})
}

func (r *router) startAgent(t *testing.T) *agent {
	return startAgent(t, r.host, fmt.Sprintf("--map %s,apply=takeover --state-dir %s --sync-interval 1s --cluster %s --join %s",
		connections, stateDir, clusterName(t), r.peer.Name()))
}

func (r *router) startKeepalived(t *testing.T) {
	t.Helper()
	c := r.host.Command(context.Background(), "keepalived", "--vrrp", "--dont-fork", "--log-console", "--log-detail", "--use-file", "/lab/keepalived.conf")
	c.Stdout, c.Stderr = r.log, r.log
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	r.keepalived = c
	t.Cleanup(func() {
		_ = c.Kill() // fails if the test has ended it
		_ = c.Wait()
		if t.Failed() && r.keepalived == c {
			t.Logf("keepalived on %s said:\n%s", r.host.Name(), r.log)
		}
	})
}

// awaitFirstScript waits until the script that keepalived starts for its first state has ended.
func (r *router) awaitFirstScript(t *testing.T) {
	t.Helper()
	poll.Eventually(t, timeLeft(t), "the script on "+r.host.Name()+" has run", func() error {
		_, err := r.host.Do(t.Context(), "busybox", "test", "-e", "/run/mapgossip-keepalived.lock")
		processes := do(t, r.host, "busybox ps -o args")
		return poll.Want(err == nil && !strings.Contains(processes, "mapgossip.sh "+gateway), processes)
	})
}

// stopKeepalived stops it as an operator does.
func (r *router) stopKeepalived(t *testing.T) {
	t.Helper()
	if err := r.keepalived.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_ = r.keepalived.Wait()
}

// killKeepalived ends it as a crash of the host does, with its children.
func (r *router) killKeepalived(t *testing.T) {
	t.Helper()
	do(t, r.host, "busybox killall -9 keepalived")
	_ = r.keepalived.Wait()
}

// becomes waits until the host has a role.
func (r *router) becomes(t *testing.T, role string) {
	t.Helper()
	poll.Eventually(t, timeLeft(t), r.host.Name()+" is "+role, func() error {
		s := r.agent.state(t)
		return poll.Want(s.Role == role, fmt.Sprintf("%+v", s))
	})
}

// knows waits until the agent has so many connections.
func (r *router) knows(t *testing.T, n int) {
	t.Helper()
	poll.Eventually(t, timeLeft(t), fmt.Sprintf("%d connections known on %s", n, r.host.Name()), func() error {
		s := r.agent.state(t)
		return poll.Want(s.Entries == n, fmt.Sprintf("%+v", s))
	})
}

// has holds that the firewall has so many connections.
func (r *router) has(t *testing.T, n int) {
	t.Helper()
	if sum := do(t, r.host, "labmap sum %s", connections); !strings.HasPrefix(sum, fmt.Sprint(n, " ")) {
		t.Fatalf("%s has connections %s, want %d", r.host.Name(), sum, n)
	}
}

// flush removes all connections from the firewall.
func (r *router) flush(t *testing.T) {
	t.Helper()
	var elements map[string]string
	if err := json.Unmarshal([]byte(do(t, r.host, "labmap dump %s", connections)), &elements); err != nil {
		t.Fatal(err)
	}
	for key := range elements {
		do(t, r.host, "labmap delete %s %s", connections, key)
	}
}

// talkToItself gives a host a server at 10.88.0.1 and a client at 10.88.0.2 whose
// packets to each other leave the host through the gateway.
func talkToItself(t *testing.T, h *lab.Host) {
	t.Helper()
	if err := shared.Put(t.Context(), h, "ip"); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"busybox sysctl -w net.ipv4.conf.all.accept_local=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0 net.ipv4.conf.all.accept_redirects=0",
		"ip address add 10.88.0.1/32 dev lo",
		"ip address add 10.88.0.2/32 dev lo",
		"ip route add default via " + gateway + " dev eth0 src 10.88.0.2 table 88",
		"ip rule add pref 10 iif lo to 10.88.0.0/16 lookup 88",
		"ip rule add pref 100 lookup local", // else it comes first
		"ip rule del pref 0",
	} {
		do(t, h, "%s", command)
	}
	undo(t, h, "ip rule add pref 0 lookup local", "ip rule del pref 100", "ip rule del pref 10", "ip route flush table 88",
		"ip address del 10.88.0.1/32 dev lo", "ip address del 10.88.0.2/32 dev lo")
	server := h.Command(context.Background(), "busybox", "nc", "-ll", "-p", "22", "-e", "/bin/cat")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Kill()
		_ = server.Wait()
	})
	poll.Eventually(t, timeLeft(t), "a server at port 22", func() error {
		listening := do(t, h, "busybox netstat -ltn")
		return poll.Want(strings.Contains(listening, ":22 "), listening)
	})
}

// echo holds that the server on the other side of the firewalls still answers.
func echo(t *testing.T, conn net.Conn, words string) {
	t.Helper()
	begin := time.Now()
	if err := conn.SetDeadline(deadline(t)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, words); err != nil {
		t.Fatalf("send %q: %v", words, err)
	}
	answer := make([]byte, len(words))
	if _, err := io.ReadFull(conn, answer); err != nil || string(answer) != words {
		t.Fatalf("%q was answered by %q: %v", words, answer, err)
	}
	t.Logf("%q came back within %v", words, time.Since(begin).Round(time.Millisecond))
}
