package upgrade

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestAddressChanges: members of the last release follow a member of this source tree to another
// address.
func TestAddressChanges(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	bpf := need.BPFFS(t)
	between := newNetwork(t)
	between.run("ip", "link", "add", "br0", "type", "bridge")
	between.run("ip", "link", "set", "br0", "up")
	var hosts []network
	var maps []*ebpf.Map
	for i, program := range []string{newer, older, older} {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 100})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.Close() })
		name, addr := fmt.Sprintf("h%d", i+1), fmt.Sprintf("10.0.0.%d", i+1)
		pin := filepath.Join(bpf, name)
		if err := m.Pin(pin); err != nil {
			t.Fatal(err)
		}
		host := newNetwork(t)
		between.run("ip", "link", "add", name, "master", "br0", "up", "type", "veth", "peer", "name", "eth0", "netns", fmt.Sprint(host.pid))
		host.run("ip", "link", "set", "eth0", "up")
		host.run("ip", "address", "add", addr+"/24", "dev", "eth0")
		args := []string{program, "agent", "--map", "flows=" + pin, "--state-dir", t.TempDir(),
			"--scan-interval", "200ms", "--sync-interval", "1s", "--join", "10.0.0.2", "--join", "10.0.0.3"}
		if program == older {
			args = append(args, "--advertise", addr)
		}
		startAgent(t, name, "unix:"+filepath.Join(t.TempDir(), "http"), host.command(args...))
		hosts, maps = append(hosts, host), append(maps, m)
	}
	exchange := func(when string, round int) {
		for i, m := range maps {
			if err := m.Put(uint32(10*round+i), uint64(1)); err != nil {
				t.Fatal(err)
			}
		}
		for i, m := range maps {
			for from := range maps {
				poll.Eventually(t, patience, fmt.Sprintf("%s, h%d has what was written on h%d", when, i+1, from+1), func() error {
					var value uint64
					return m.Lookup(uint32(10*round+from), &value)
				})
			}
		}
	}
	exchange("at first", 1)
	hosts[0].run("ip", "address", "del", "10.0.0.1/24", "dev", "eth0")
	hosts[0].run("ip", "address", "add", "10.0.0.7/24", "dev", "eth0")
	exchange("at the new address", 2)
	exchange("later", 3)
}

// network is a network namespace, for as long as the test runs.
type network struct {
	t   *testing.T
	pid int // of a process in it
}

func newNetwork(t *testing.T) network {
	t.Helper()
	need.Programs(t, "ip", "nsenter")
	holder := exec.Command("cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	in, err := holder.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := need.Start(t, holder); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = holder.Wait()
	})
	n := network{t, holder.Process.Pid}
	n.run("ip", "link", "set", "lo", "up")
	return n
}

func (n network) command(args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{fmt.Sprintf("--net=/proc/%d/ns/net", n.pid)}, args...)...)
}

func (n network) run(args ...string) {
	n.t.Helper()
	if out, err := n.command(args...).CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %v: %s", args, err, out)
	}
}
