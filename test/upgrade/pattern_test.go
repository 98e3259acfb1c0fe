package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestPatternLetsGo: agents of 9fb8e93 replicated a program's global variables if a pattern
// matched their pin, and kept the pin that a loader had moved aside. The agents that replace them,
// host by host, let go of both, and no map loses an element.
func TestPatternLetsGo(t *testing.T) {
	need.Root(t)
	dir := need.BPFFS(t)
	older, newer := agenttest.Release(t, Releases()[1]), agenttest.Program(t)
	type patternHost struct {
		name, address, dir string
		agent              *agenttest.Agent
		globals, flows     *ebpf.Map
	}
	var hosts []*patternHost
	pinned := func(h *patternHost, pin string, spec ebpf.MapSpec) *ebpf.Map {
		m, err := ebpf.NewMap(&spec)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		if err := m.Pin(filepath.Join(dir, h.name, pin)); err != nil {
			t.Fatal(err)
		}
		return m
	}
	flows := ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 64}
	for i, name := range []string{"a", "b"} {
		h := &patternHost{name: name, address: agenttest.FreeAddress(t), dir: t.TempDir()}
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
		h.globals = pinned(h, "lb_bss", ebpf.MapSpec{Name: "lb.bss", Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1})
		h.flows = pinned(h, "flows", flows)
		if err := h.flows.Put(uint32(i), uint64(7)); err != nil {
			t.Fatal(err)
		}
		if err := h.globals.Put(uint32(0), uint64(i+1)); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	start := func(h *patternHost, program string) {
		h.agent = startAgent(t, h.name, "unix:"+h.dir+"/http", exec.Command(program, "agent",
			"--map", filepath.Join(dir, h.name)+"/*", "--bind", h.address, "--join", hosts[0].address, "--join", hosts[1].address,
			"--state-dir", h.dir+"/state", "--scan-interval", "50ms", "--sync-interval", "300ms"))
	}
	status := func(h *patternHost) error {
		if out, err := exec.Command(newer, "status", "--http", "unix:"+h.dir+"/http").CombinedOutput(); err != nil {
			return fmt.Errorf("status of %s: %w\n%s", h.name, err, out)
		}
		return nil
	}
	variable := func(h *patternHost) (value uint64) {
		if err := h.globals.Lookup(uint32(0), &value); err != nil {
			t.Fatal(err)
		}
		return value
	}
	elements := func(m *ebpf.Map) (n int) {
		var key uint32
		var value uint64
		for all := m.Iterate(); all.Next(&key, &value); {
			n++
		}
		return n
	}
	equal := func() error {
		if a, b := elements(hosts[0].flows), elements(hosts[1].flows); a != 2 || b != 2 {
			return fmt.Errorf("the hosts have %d and %d flows, want 2", a, b)
		}
		return nil
	}
	for _, h := range hosts {
		start(h, older)
	}
	poll.Eventually(t, patience, "the old agents replicate flows", equal)
	poll.Eventually(t, patience, "they replicate global variables", func() error {
		if a, b := variable(hosts[0]), variable(hosts[1]); a != b {
			return fmt.Errorf("they are %d and %d", a, b)
		}
		return nil
	})
	// A loader replaces a map on one host.
	pin := filepath.Join(dir, "a", "flows")
	if err := os.Rename(pin, pin+":pending"); err != nil {
		t.Fatal(err)
	}
	moved := hosts[0].flows
	hosts[0].flows = pinned(hosts[0], "flows", flows)
	poll.Eventually(t, patience, "the new map is filled", equal)
	poll.Eventually(t, patience, "the old agent takes the pin that was moved aside", func() error {
		out, err := exec.Command(newer, "maps", "--http", "unix:"+hosts[0].dir+"/http").CombinedOutput()
		if err == nil && !strings.Contains(string(out), "flows:pending") {
			err = fmt.Errorf("it has %s", out)
		}
		return err
	})
	if err := os.Remove(pin + ":pending"); err != nil {
		t.Fatal(err)
	}

	for i, h := range hosts {
		h.agent.Send(t, []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[i])
		h.agent.WaitExit(t)
		if err := h.globals.Put(uint32(0), uint64(10+i)); err != nil {
			t.Fatal(err)
		}
		start(h, newer)
		poll.Eventually(t, patience, "all is well on "+h.name, func() error { return status(h) })
	}
	for _, h := range hosts {
		poll.Eventually(t, patience, "all is well in the end", func() error { return status(h) })
	}
	if err := equal(); err != nil {
		t.Error(err)
	}
	if n := elements(moved); n != 2 {
		t.Errorf("the map that was moved aside has %d flows, want 2", n)
	}
	for i, h := range hosts {
		if got := variable(h); got != uint64(10+i) {
			t.Errorf("the global variable of %s is %d, want its own, %d", h.name, got, 10+i)
		}
	}
}
