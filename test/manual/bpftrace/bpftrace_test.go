//go:build linux && e2e

package bpftrace

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
	"github.com/mapgossip/mapgossip/test/stage"
)

// patience limits each wait. Only a fault reaches it, also on a busy machine.
const patience = 15 * time.Minute

var (
	printedTotal = regexp.MustCompile(`@execs\[true\]: (\d+)\n`)
	recipe       = regexp.MustCompile("(?s)## One total for the fleet with bpftrace\n.*?```sh\n([^\n]*) &\n([^\n]*)\n```")
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// process is a command of the recipe.
type process struct {
	*lab.Cmd
	log *agenttest.Log
}

func start(t *testing.T, h *lab.Host, command string) process {
	t.Helper()
	p := process{h.Command(context.Background(), "busybox", "sh", "-c", "exec "+command), new(agenttest.Log)}
	p.Stdout, p.Stderr = p.log, p.log
	check(t, p.Start())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s# %s\n%s", h.Name(), command, p.log)
		}
	})
	return p
}

// host runs the recipe.
type host struct {
	*lab.Host
	agent, script process
}

// run starts the program "true" n times. The recipe counts it under that name.
func (h *host) run(t *testing.T, n int) {
	t.Helper()
	loop := fmt.Sprintf("busybox ln -sf $(busybox which busybox) /tmp/true; for i in $(busybox seq %d); do /tmp/true; done", n)
	_, err := h.Do(t.Context(), "busybox", "sh", "-ec", loop)
	check(t, err)
}

// waitAttached returns once the script counts. bpftrace says "Attaching" before it attaches.
func (h *host) waitAttached(t *testing.T) {
	t.Helper()
	poll.Eventually(t, patience, "bpftrace is attached on "+h.Name(), func() error {
		for _, p := range []process{h.agent, h.script} {
			select {
			case <-p.Done():
				t.Fatalf("%s has ended: %v", p, p.Wait())
			default:
			}
		}
		events, err := h.Do(t.Context(), "bpftool", "perf", "show")
		return poll.Want(strings.Contains(events, "sched_process_exec"), fmt.Sprint(events, err))
	})
}

// total returns the number of starts that bpftrace has printed last, or "".
func (h *host) total() string {
	all := printedTotal.FindAllStringSubmatch(h.script.log.String(), -1)
	if all == nil {
		return ""
	}
	return all[len(all)-1][1]
}

// endScript ends bpftrace as Ctrl-C does, and checks the total that it prints then.
func (h *host) endScript(t *testing.T, total string) {
	t.Helper()
	check(t, h.script.Signal(syscall.SIGINT))
	check(t, h.script.Wait())
	if got := h.total(); got != total {
		t.Fatalf("at its end, bpftrace on %s prints %q, want %s", h.Name(), got, total)
	}
}

// wantTotal waits until bpftrace prints the total on each host.
func wantTotal(t *testing.T, hosts []*host, total string) {
	t.Helper()
	for _, h := range hosts {
		poll.Eventually(t, patience, h.Name()+" prints the total "+total, func() error {
			got := h.total()
			return poll.Want(got == total, got)
		})
	}
	t.Logf("%d hosts print the total %s", len(hosts), total)
}

func openHosts(t *testing.T) (hosts []*host) {
	programs := []string{"bpftool", "bpftrace", "busybox"}
	check(t, lab.Install(t.Context(), t.Output(), programs...))
	files, err := stage.Files(t.Context(), t.TempDir(), t.Output())
	check(t, err)
	config := lab.Config{Mode: lab.Guests, Files: files, Programs: programs, Progress: t.Output()}
	for i, kernel := range stage.Kernels() {
		// The guests keep bpftrace's compiler in memory.
		config.Hosts = append(config.Hosts, lab.HostConfig{Name: fmt.Sprint("web-", i+1), Kernel: kernel, MemoryMB: 1536})
	}
	l, err := lab.New(t.Context(), config)
	check(t, err)
	t.Cleanup(func() { l.Close() })
	for _, h := range l.Hosts() {
		check(t, h.WriteFile(t.Context(), "/etc/mapgossip/keyring", []byte(agenttest.KeyLine), 0o600))
		hosts = append(hosts, &host{Host: h})
	}
	return hosts
}

func TestRecipe(t *testing.T) {
	page, err := os.ReadFile("../../../docs/programs.md")
	check(t, err)
	commands := recipe.FindStringSubmatch(string(page))
	if commands == nil {
		t.Fatal("the page has no recipe of an agent and a script")
	}
	agent, script := commands[1], commands[2]
	hosts := openHosts(t)
	for _, h := range hosts {
		h.agent = start(t, h.Host, agent)
		h.script = start(t, h.Host, script)
	}
	for i, h := range hosts {
		h.waitAttached(t)
		h.run(t, 10*(i+1))
	}
	wantTotal(t, hosts, "60")

	restarted, others := hosts[0], hosts[1:]
	restarted.endScript(t, "60")
	for _, h := range others {
		h.run(t, 7)
	}
	wantTotal(t, others, "74")

	restarted.script = start(t, restarted.Host, script)
	restarted.waitAttached(t)
	for _, h := range hosts {
		h.run(t, 5)
	}
	wantTotal(t, hosts, "89")
	for _, h := range hosts {
		h.endScript(t, "89")
	}
}
