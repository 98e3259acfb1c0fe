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

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestCommandsOfOlderAgent: between the installation of a package and the restart of the agent,
// today's commands ask the agent of the last release. They work, also with a member of this source
// tree.
func TestCommandsOfOlderAgent(t *testing.T) {
	fs := need.BPFFS(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	first := agenttest.FreeAddress(t)
	var kernel []*ebpf.Map
	var sockets []string
	var agents []*agenttest.Agent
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
			bind = agenttest.FreeAddress(t)
		}
		agent := startAgent(t, name, "unix:"+socket, exec.Command([]string{older, newer}[i], "agent",
			"--map", "flows="+pin, "--state-dir", t.TempDir(), "--bind", bind, "--join", first, "--scan-interval", "50ms", "--sync-interval", "300ms"))
		kernel, sockets, agents = append(kernel, m), append(sockets, socket), append(agents, agent)
	}
	if err := kernel[0].Put(uint32(1), uint64(7)); err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, patience, "the other host has the entry", func() error {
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
	watching := agenttest.Start(t, agenttest.Config{Name: "watch", Command: agenttest.Local(watch)})
	seen := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(changes).ReadString('\n')
		seen <- line
	}()
	value := uint64(100)
	poll.Eventually(t, patience, "watch shows a change", func() error {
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
	watching.Send(t, syscall.SIGTERM)
	watching.WaitExit(t)

	poll.Eventually(t, patience, "today's agent compares its map with that of the old one", func() error {
		out, err := exec.CommandContext(t.Context(), newer, "diff", "flows", "a", "--exit-code", "--http", "unix:"+sockets[1]).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	for _, test := range []struct{ args, says string }{
		{"status", `(?m)^in sync +yes`},
		{"status -o json", `"node": "a"`},
		{"status --self", `(?i)\bfit\b`},
		{"members", `(?m)^b +alive`},
		{"maps", `(?m)^flows .*hash`},
		{"get flows 01000000", `(?m)^value +0700000000000000`},
		{"get flows 01000000 --members", `(?m)^equal on 2 members`},
		{"dump flows", `(?m)^01000000 .* 0700000000000000`},
		{"dump flows value=0700000000000000 -o list", `\A1\.0\.0\.0\n\z`},
		{"dump flows --tombstones -o json", `"key":"01000000"`},
		{"dump flows -o list", `(?m)^1\.0\.0\.0$`},
		{"diff flows b", `(?m)^equal`},
		{"scan flows", `(?m)^flows: 2 elements`},
		{"sync", `(?m)in sync`},
		{"keys", `(?m)^b +[0-9a-f]{16} `},
		{"leave", `leaves the cluster`},
	} {
		poll.Eventually(t, patience, test.args, func() error { // members may have yet to exchange the last write
			out, err := command(strings.Fields(test.args)...).CombinedOutput()
			if !regexp.MustCompile(test.says).Match(out) {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	agents[0].WantExit(t, 0)
	poll.Eventually(t, patience, "remove", func() error { // b refuses until it has learned that a is gone
		out, err := exec.CommandContext(t.Context(), newer, "remove", "a", "--http", "unix:"+sockets[1]).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "a is removed") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}
