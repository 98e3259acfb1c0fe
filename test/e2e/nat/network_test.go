//go:build e2e

package nat

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	clientAddress = "10.0.0.2"
	serverAddress = "198.51.100.2"
	publicAddress = "203.0.113.1" // as in bpf/nat.bpf.c
)

// namespace is a network namespace. It has no name, so it ends with this process at the latest.
type namespace struct {
	t    *testing.T
	path string
}

func newNamespace(t *testing.T) namespace {
	var file *os.File
	onOwnThread(t, func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			file, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	})
	t.Cleanup(func() { file.Close() })
	n := namespace{t, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())}
	n.do(func() error {
		for setting, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
			if err := os.WriteFile("/proc/sys/net/ipv4/"+setting, []byte(value), 0); err != nil {
				return err
			}
		}
		return nil
	})
	n.ip("link set lo up")
	return n
}

// onOwnThread calls f on a thread that nothing else uses afterwards.
func onOwnThread(t *testing.T, f func() error) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- f()
	}()
	must(t, <-done)
}

// do calls f in the namespace. Sockets that f opens stay there.
func (n namespace) do(f func() error) {
	n.t.Helper()
	onOwnThread(n.t, func() error {
		file, err := os.Open(n.path)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

// ip runs each line as a command of ip(8).
func (n namespace) ip(lines string, args ...any) {
	n.t.Helper()
	lines = fmt.Sprintf(lines, args...)
	c := exec.Command("nsenter", "--net="+n.path, "ip", "-batch", "-")
	c.Stdin = strings.NewReader(lines + "\n")
	if out, err := c.CombinedOutput(); err != nil {
		n.t.Fatalf("ip %s: %v: %s", lines, err, out)
	}
}

// cable connects an interface of n, with the address NETWORK.1, to one of other, with NETWORK.2.
func (n namespace) cable(name string, other namespace, otherName, network string) {
	n.ip("link add %[1]s type veth peer name %[2]s netns %[3]s\naddress add %[4]s.1/24 dev %[1]s\nlink set %[1]s up", name, otherName, other.path, network)
	other.ip("address add %[2]s.2/24 dev %[1]s\nlink set %[1]s up", otherName, network)
}

// network has two gateways, of which one carries the traffic:
//
//	client ──┬── a ──┬── server
//	         │   │   │
//	         └── b ──┘
//
// Their interfaces to the server have other indexes and other names. One name is the altname of the
// other.
type network struct {
	t              *testing.T
	client, server namespace
	a, b           *gateway
}

func newNetwork(t *testing.T, h habits, agent, maps string) *network {
	n := &network{t: t, client: newNamespace(t), server: newNamespace(t)}
	n.client.ip("address add %s dev lo", clientAddress)
	n.server.ip("address add %s dev lo", serverAddress)
	n.a = &gateway{namespace: newNamespace(t), name: "a", number: 1, outside: "wan", uptime: 400 * time.Hour}
	n.b = &gateway{namespace: newNamespace(t), name: "b", number: 2, outside: "uplink", uptime: 3 * time.Hour}
	n.a.cable("peer", n.b.namespace, "peer", "10.3.0")
	n.b.ip("link add spare type veth")
	for _, g := range n.gateways() {
		g.cable("lan", n.client, "to-"+g.name, fmt.Sprint("10.1.", g.number))
		g.cable(g.outside, n.server, "to-"+g.name, fmt.Sprint("10.2.", g.number))
		g.ip("route add %[1]s via 10.1.%[2]d.2\nroute add default via 10.2.%[2]d.2", clientAddress, g.number)
	}
	n.a.ip("link property add dev %s altname %s", n.a.outside, n.b.outside)
	n.b.ip("link property add dev %s altname %s", n.b.outside, n.a.outside)
	for _, g := range n.gateways() {
		g.load(h)
		g.configure(agent, maps)
		g.startAgent()
	}
	if h.standby {
		n.a.command("takeover")
	}
	n.through(n.a)
	for _, g := range n.gateways() {
		g.waitUntilInSync()
	}
	return n
}

func (n *network) gateways() []*gateway { return []*gateway{n.a, n.b} }

// through lets packets of both directions pass g from now on.
func (n *network) through(g *gateway) {
	n.t.Logf("traffic passes %s", g.name)
	n.server.ip("route replace %s via 10.2.%d.1", publicAddress, g.number)
	n.client.ip("route replace %s via 10.1.%d.1", serverAddress, g.number)
}
