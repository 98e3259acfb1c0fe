package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

// Network is a network namespace. It has no name, so it ends with this process at the latest.
type Network struct {
	t    *testing.T
	file *os.File
}

// NewNetwork returns a namespace that has only a loopback interface.
func NewNetwork(t *testing.T) *Network {
	t.Helper()
	need.Root(t)
	need.Programs(t, "ip", "nsenter")
	n := &Network{t: t}
	n.onOwnThread(func() error {
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			n.file, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	})
	t.Cleanup(func() { n.file.Close() })
	n.IP("link set lo up")
	return n
}

func (n *Network) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// path returns the path by which other processes open the namespace.
func (n *Network) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.file.Fd()) }

// onOwnThread calls f on a thread that ends afterwards.
func (n *Network) onOwnThread(f func() error) {
	n.t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- f()
	}()
	n.must(<-done)
}

// Do calls f in the namespace, on another goroutine, and ends the test if f fails. Sockets that f
// opens and processes that it starts stay in the namespace.
func (n *Network) Do(f func() error) {
	n.t.Helper()
	n.onOwnThread(func() error {
		if err := unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

// IP runs each line of the formatted text as a command of ip(8).
func (n *Network) IP(format string, args ...any) {
	n.t.Helper()
	lines := fmt.Sprintf(format, args...)
	command := exec.Command("nsenter", "--net="+n.path(), "ip", "-batch", "-")
	command.Stdin = strings.NewReader(lines + "\n")
	if out, err := command.CombinedOutput(); err != nil {
		n.t.Fatalf("ip %s: %v\n%s", lines, err, out)
	}
}

// Forward makes the namespace a router, which also accepts asymmetric routes. Call it before Cable.
func (n *Network) Forward() {
	n.t.Helper()
	for setting, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		n.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/"+setting, []byte(value), 0) })
	}
}

// Cable connects a new interface of n, with the address SUBNET.1/24, to a new interface of other,
// with SUBNET.2/24.
func (n *Network) Cable(name string, other *Network, otherName, subnet string) {
	n.t.Helper()
	n.IP("link add %[1]s up type veth peer name %[2]s netns %[3]s\naddress add %[4]s.1/24 dev %[1]s", name, otherName, other.path(), subnet)
	other.IP("address add %[2]s.2/24 dev %[1]s\nlink set %[1]s up", otherName, subnet)
}

// LAN is a switch whose hosts form one cluster.
type LAN struct {
	network *Network
	ports   int
}

// NewLAN returns a switch without hosts.
func NewLAN(t *testing.T) *LAN {
	t.Helper()
	l := &LAN{network: NewNetwork(t)}
	l.network.IP("link add switch up type bridge")
	return l
}

// Add returns a new host whose eth0 has the next address of 10.0.0.0/24. The first host is the seed.
func (l *LAN) Add(name string) *Host {
	l.network.t.Helper()
	l.ports++
	h := New(l.network.t, name)
	h.Address = fmt.Sprint("10.0.0.", l.ports)
	h.Seed = "10.0.0.1"
	l.network.IP("link add port%d up master switch type veth peer name eth0 netns %s", l.ports, h.path())
	h.IP("address add %s/24 dev eth0\nlink set eth0 up", h.Address)
	return h
}
