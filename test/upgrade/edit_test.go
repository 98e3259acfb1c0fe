package upgrade

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestEditBesideRelease: put, delete and load count on a member of each release, also for entries that
// this member owns. A release's agent runs these commands if it has them, and refuses them otherwise.
func TestEditBesideRelease(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	newer := agenttest.Program(t)
	const firstWithEdits = 4 // the index of 8827b2b, the first release whose agent has these commands
	for i, commit := range Releases() {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			older := agenttest.Release(t, commit)
			help, err := exec.Command(older, "agent", "--help").Output()
			if err != nil {
				t.Fatal(err)
			}
			c := &cluster{t: t, bpf: need.BPFFS(t), maps: []string{"flows", "acl"}, options: make(map[string]string)}
			if strings.Contains(string(help), "deletes=") {
				c.options["acl"] = ",deletes=newest,expire=1h"
			}
			if strings.Contains(string(help), "idle-timeout") {
				c.options["flows"] = ",idle-timeout=1m"
			}
			t.Logf("options: %v", c.options)
			operator, owner := c.add("operator"), c.add("owner")
			write := func(key uint32) {
				for _, name := range c.maps {
					if err := owner.kernel[name].Put(key, uint64(1)); err != nil {
						t.Fatal(err)
					}
				}
			}
			write(1) // The owner's agent finds this element at its start.
			operator.start(newer, operator)
			owner.start(older, operator)
			operator.wantMembers(2)
			owner.wantMembers(2)
			write(2)
			write(3)

			const seven = "0700000000000000"
			run := func(h *host, stdin string, args ...string) (string, error) {
				command := exec.Command(newer, append(args, "--http", "unix:"+h.socket())...)
				command.Stdin = strings.NewReader(stdin)
				out, err := command.CombinedOutput()
				return string(out), err
			}
			for _, name := range c.maps {
				step := func(want map[uint32]uint64, stdin string, args ...string) string {
					t.Helper()
					out, err := run(operator, stdin, args...)
					if err != nil {
						t.Fatalf("%s: %v\n%s", args, err, out)
					}
					for _, h := range c.hosts {
						poll.Eventually(t, patience, strings.Join(args, " ")+" counts on "+h.name, func() error { return h.holds(name, want) })
					}
					return out
				}
				all := map[uint32]uint64{1: 1, 2: 1, 3: 1}
				poll.Eventually(t, patience, "the owner's entries arrive", func() error { return operator.holds(name, all) })
				backup := step(all, "", "dump", name, "-o", "json")
				step(map[uint32]uint64{2: 1, 3: 1}, "", "delete", name, "01000000")
				step(map[uint32]uint64{2: 7, 3: 1}, "", "put", name, "02000000", seven)
				step(map[uint32]uint64{2: 7, 4: 7}, "02000000\n04000000\n", "load", name, "-", "--value", seven, "--replace")
				step(all, backup, "load", name, "-", "--replace")
			}
			if i >= firstWithEdits {
				step := func(want map[uint32]uint64, stdin string, args ...string) {
					t.Helper()
					if out, err := run(owner, stdin, args...); err != nil {
						t.Fatalf("%s through the release's agent: %v\n%s", args, err, out)
					}
					for _, h := range c.hosts {
						poll.Eventually(t, patience, args[0]+" through the release's agent counts on "+h.name, func() error { return h.holds("acl", want) })
					}
				}
				step(map[uint32]uint64{2: 1, 3: 1}, "", "delete", "acl", "01000000")
				step(map[uint32]uint64{2: 7, 3: 1}, "", "put", "acl", "02000000", seven)
				step(map[uint32]uint64{4: 7}, "04000000\n", "load", "acl", "-", "--value", seven, "--replace")
				return
			}
			for _, args := range [][]string{{"delete", "acl", "01000000"}, {"load", "acl", "-"}} {
				if out, err := run(owner, "", args...); err == nil || !strings.Contains(out, "older than this program") {
					t.Errorf("%s through the release's agent: %v\n%s", args, err, out)
				}
			}
		})
	}
}

// TestCountersNeedNewAgent: --counters sets the sums through this tree's agent, and --wait covers them.
// The agent of 0.6.0 refuses the flag before it writes anything.
func TestCountersNeedNewAgent(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	const lastWithoutCounters = 5 // the index of 0.6.0
	newer, older := agenttest.Program(t), agenttest.Release(t, Releases()[lastWithoutCounters])
	c := &cluster{t: t, bpf: need.BPFFS(t), maps: []string{"flows", "acl", counts}}
	a, b := c.add("a"), c.add("b")
	const seven = "0700000000000000"
	writes := [][]string{{"put", counts, "01000000", seven}, {"load", counts, "-", "--value", seven}}
	run := func(args []string) (string, error) {
		command := exec.Command(newer, append(args, "--counters", "--wait", patience.String(), "--http", "unix:"+a.socket())...)
		command.Stdin = strings.NewReader("02000000\n")
		out, err := command.CombinedOutput()
		return string(out), err
	}
	a.start(older, a)
	a.wantMembers(1)
	for _, args := range writes {
		if out, err := run(args); err == nil || !strings.Contains(out, "cannot set counters") {
			t.Errorf("%s through the release's agent: %v\n%s", args, err, out)
		}
	}
	if err := a.holds(counts, nil); err != nil {
		t.Error(err)
	}

	a.stop(syscall.SIGTERM)
	a.start(newer, a)
	b.start(newer, a)
	a.wantMembers(2)
	b.wantMembers(2)
	want := make(map[uint32]uint64)
	for i, args := range writes {
		if out, err := run(args); err != nil {
			t.Fatalf("%s: %v\n%s", args, err, out)
		}
		want[uint32(i+1)] = 7
		if err := b.holds(counts, want); err != nil {
			t.Errorf("after %s: %v", args, err)
		}
	}
}
