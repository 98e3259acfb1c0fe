package upgrade

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestCommandsOfOlderAgent: between the installation of a package and the restart of the agent,
// today's commands ask the old agent. All that it can do works, also with a member of this source
// tree.
func TestCommandsOfOlderAgent(t *testing.T) {
	fs := need.BPFFS(t)
	older, newer := build(t, Releases()[0]), build(t, "")
	first := freeAddress(t)
	var kernel []*ebpf.Map
	var sockets []string
	var agents []*exec.Cmd
	for i, name := range []string{"a", "b"} {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 64})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		pin, bind, socket := filepath.Join(fs, name), first, filepath.Join(t.TempDir(), "http")
		if err := m.Pin(pin); err != nil {
			t.Fatal(err)
		}
		if name != "a" {
			bind = freeAddress(t)
		}
		agent := exec.Command([]string{older, newer}[i], "agent", "--node", name, "--map", "flows="+pin, "--bind", bind, "--join", first,
			"--http", "unix:"+socket, "--capture", "scan", "--scan-interval", "50ms", "--sync-interval", "300ms")
		log := new(strings.Builder)
		agent.Env, agent.Stderr = []string{}, log
		if err := need.Start(t, agent); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = agent.Process.Kill() // it may have ended
			_ = agent.Wait()
			if t.Failed() {
				t.Logf("log of %s:\n%s", name, log)
			}
		})
		kernel, sockets, agents = append(kernel, m), append(sockets, socket), append(agents, agent)
	}
	if err := kernel[0].Put(uint32(1), uint64(7)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the other host has the entry", func() error {
		var value uint64
		return kernel[1].Lookup(uint32(1), &value)
	})
	command := func(args ...string) *exec.Cmd {
		return exec.CommandContext(t.Context(), newer, append(args, "--http", "unix:"+sockets[0])...)
	}

	watch := command("watch", "flows", "-o", "json")
	changes, err := watch.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := need.Start(t, watch); err != nil {
		t.Fatal(err)
	}
	seen := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(changes).ReadString('\n')
		seen <- line
	}()
	value := uint64(100)
	eventually(t, "watch shows a change", func() error {
		value++
		if err := kernel[0].Put(uint32(5), value); err != nil {
			return err
		}
		select {
		case line := <-seen:
			if !strings.Contains(line, `"key":"05000000"`) {
				t.Errorf("watch: %s", line)
			}
			return nil
		default:
			return fmt.Errorf("no change yet")
		}
	})
	if err := watch.Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	_ = wait(t, watch) // the signal ends it

	eventually(t, "today's agent compares its map with that of the old one", func() error {
		out, err := exec.CommandContext(t.Context(), newer, "diff", "flows", "a", "--exit-code", "--http", "unix:"+sockets[1]).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	for _, test := range []struct{ args, says string }{
		{"status", `(?m)^in sync +yes`},
		{"status -o json", `"node": "a"`},
		{"members", `(?m)^b +alive`},
		{"maps", `(?m)^flows .*hash`},
		{"get flows 01000000", `(?m)^value +0700000000000000`},
		{"get flows 01000000 --members", `(?m)^equal on 2 members`},
		{"dump flows", `(?m)^01000000 .* 0700000000000000`},
		{"dump flows --tombstones -o json", `"key":"01000000"`},
		{"diff flows b", `(?m)^equal`},
		{"scan flows", `(?m)^flows: 2 elements`},
		{"sync", `(?m)in sync`},
		{"keys", `encryption is off`}, // says that agent
		{"leave", `leaves the cluster`},
	} {
		eventually(t, test.args, func() error { // members may have yet to exchange the last write
			out, err := command(strings.Fields(test.args)...).CombinedOutput()
			if !regexp.MustCompile(test.says).Match(out) {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	if err := wait(t, agents[0]); err != nil {
		t.Errorf("the agent after leave: %v", err)
	}
	eventually(t, "remove", func() error { // b refuses until it has learned that a is gone
		out, err := exec.CommandContext(t.Context(), newer, "remove", "a", "--http", "unix:"+sockets[1]).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "a is removed") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}
