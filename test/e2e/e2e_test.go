//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
	"github.com/mapgossip/mapgossip/test/stage"
)

const module = "github.com/mapgossip/mapgossip"

// patience limits each wait. It is long enough for emulated hosts on a busy
// machine, so only a fault reaches it.
const patience = 15 * time.Minute

// Each test keeps reserve before the package's timeout, to show the agents'
// logs. The timeout itself ends the process without them.
const reserve = 5 * time.Minute

// deadline returns the time at which t must stop waiting.
func deadline(t *testing.T) time.Time {
	until := time.Now().Add(patience)
	if end, limited := t.Deadline(); limited && end.Add(-reserve).Before(until) {
		return end.Add(-reserve)
	}
	return until
}

// timeLeft returns the limit of a wait that begins now.
func timeLeft(t *testing.T) time.Duration { return time.Until(deadline(t)) }

// world is the lab that all tests share: three hosts with three kernels.
type world struct {
	*lab.Lab
	hosts  [3]*lab.Host
	labmap string // the program, for this machine
}

// TestMain sets shared. It does not change afterwards.
var shared world

func TestMain(m *testing.M) {
	os.Exit(func() int {
		folder, err := os.MkdirTemp("", "mapgossip-e2e-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(folder)
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour) // it may fetch kernels
		defer cancel()
		files, err := testPrograms(ctx, folder)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		hosts := []lab.HostConfig{stage.Host(0), stage.Host(1), stage.Host(2)}
		if shape, err := parseChurn(os.Getenv("MAPGOSSIP_CHURN")); err == nil && shape.grace { // TestChurn reports an error
			for i := range hosts {
				hosts[i].Words = "rcupdate.rcu_expedited=0"
			}
		}
		l, err := stage.Open(ctx, folder, os.Stderr, files, hosts...)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer l.Close()
		shared = world{Lab: l, hosts: [3]*lab.Host{l.Hosts()[0], l.Hosts()[1], l.Hosts()[2]}}
		shared.labmap = filepath.Join(cmp.Or(os.Getenv(agenttest.ProgramsVariable), folder), "labmap")
		return m.Run()
	}())
}

// testPrograms builds the programs that tests run on hosts beside the agent. A
// host that is itself the lab has no Go.
func testPrograms(ctx context.Context, folder string) (map[string]string, error) {
	if os.Getenv(agenttest.ProgramsVariable) != "" {
		return nil, nil
	}
	files := make(map[string]string)
	for name, build := range map[string][]string{
		"e2e.test": {"/test/e2e", "test", "-tags", "e2e"},
		"demo":     {"/test/cmd/demo"},
		"labinit":  {"/test/cmd/labinit"},
		"gateway":  {"/test/cmd/gateway"},
		"balancer": {"/test/cmd/balancer"},
	} {
		fmt.Fprintf(os.Stderr, "building %s\n", name)
		binary := filepath.Join(folder, name)
		if err := lab.Build(ctx, binary, module+build[0], build[1:]...); err != nil {
			return nil, err
		}
		files["/lab/"+name] = binary
	}
	return files, nil
}

// do runs a command on a host. t fails if the command fails or does not end.
func do(t *testing.T, h *lab.Host, command string, args ...any) string {
	t.Helper()
	command = fmt.Sprintf(command, args...)
	ctx, cancel := context.WithDeadline(t.Context(), deadline(t))
	defer cancel()
	out, err := h.Do(ctx, strings.Fields(command)...)
	if err != nil {
		t.Fatalf("%s# %s: %v", h.Name(), command, err)
	}
	return out
}

// together runs commands on several hosts at the same time and waits for all.
func together(t *testing.T, commands map[*lab.Host]string) {
	t.Helper()
	ctx, cancel := context.WithDeadline(t.Context(), deadline(t))
	defer cancel()
	var group sync.WaitGroup
	for h, command := range commands {
		group.Go(func() {
			if _, err := h.Do(ctx, strings.Fields(command)...); err != nil {
				t.Errorf("%s# %s: %v", h.Name(), command, err)
			}
		})
	}
	group.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// agent is an agent on a host, running or ended.
type agent struct {
	*agenttest.Agent
	host     *lab.Host
	stopping bool // it has got SIGTERM
	killed   bool // by this test, so the exit code does not matter
}

// startAgent starts an agent with these arguments. Unless t fails, the agent must stop in order
// when t ends.
func startAgent(t *testing.T, h *lab.Host, args string, prefix ...string) *agent {
	t.Helper()
	// The hosts outlive the test, so each test has a state of its own, unless args name one.
	state := "/tmp/state-of-" + clusterName(t)
	t.Cleanup(func() { _, _ = h.Do(context.Background(), "busybox", "rm", "-rf", state) })
	argv := slices.Concat(prefix, []string{"mapgossip", "agent", "--keyring", stage.Keyring, "--state-dir", state}, strings.Fields(args))
	a := &agent{host: h, Agent: agenttest.Start(t, agenttest.Config{
		Name: h.Name(), Command: agenttest.InLab(h, argv...), HTTP: "127.0.0.1:7947", Patience: patience,
	})}
	t.Cleanup(func() {
		if !t.Failed() {
			a.stop(t)
		}
	})
	return a
}

// terminate sends SIGTERM only once, because a second signal would cut the stop short.
func (a *agent) terminate(t *testing.T) {
	t.Helper()
	if !a.stopping && !a.killed && !a.Ended() {
		a.stopping = true
		a.Send(t, syscall.SIGTERM)
	}
}

// kill ends the agent like a crash, unless the test has done so.
func (a *agent) kill(t *testing.T) {
	t.Helper()
	if !a.killed {
		a.killed = true
		a.Send(t, syscall.SIGKILL)
	}
	a.WaitExit(t)
}

// stop ends the agent as an operator does, unless the test has killed it.
func (a *agent) stop(t *testing.T) {
	t.Helper()
	if !a.killed {
		a.terminate(t)
		a.WantStopped(t)
	}
}

// mapState is the part of /debug/maps that tests need.
type mapState struct {
	Capture      string
	Role         string
	Entries      int
	Tombstones   int
	Digest       string
	PendingApply int `json:"pending_apply"`
	Unsettled    int
	Error        string
	Floor        time.Time
	HeldBackBy   string `json:"held_back_by"`
	Counters     counters
}

type counters struct {
	Captured, Own, Failed, Dropped, Missed, Local, Remote, Applied, Echoes uint64
	Scans, Collected, Deleted                                              uint64
	SettleStamps                                                           uint64 `json:"settle_stamps"`
	ScanFound                                                              uint64 `json:"scan_found"`
	FutureTimes                                                            uint64 `json:"future_times"`
}

// maps returns the state of the agent's maps. It asks again while the agent is too busy to answer.
func (a *agent) maps(t *testing.T) []mapState {
	t.Helper()
	var answer struct{ Maps []mapState }
	poll.Eventually(t, timeLeft(t), "answered by the agent on "+a.host.Name(), func() error {
		err := a.Get("/debug/maps", &answer)
		return poll.Want(err == nil && len(answer.Maps) > 0, fmt.Sprint(err))
	})
	return answer.Maps
}

// state returns the state of the agent's first map.
func (a *agent) state(t *testing.T) mapState {
	t.Helper()
	return a.maps(t)[0]
}

// cluster is three agents with one map.
type cluster struct {
	t      *testing.T
	pin    string
	args   [3]string
	agents [3]*agent
}

// clusterName returns a name for the cluster of this test, so that agents of
// another test do not join it.
func clusterName(t *testing.T) string { return strings.ReplaceAll(t.Name(), "/", "-") }

// forgetting is a map option with which a member collects all old tombstones. The others follow it.
const forgetting = "expire=24h"

// newCluster makes a map of that shape on each host and starts an agent there. The last host gets the
// map options.
// The XDP program, if a test uses it, finds the map by its pin.
func newCluster(t *testing.T, keyBytes, valueBytes, entries int, args string, options ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, pin: "/sys/fs/bpf/flows"}
	create := make(map[*lab.Host]string)
	for _, h := range shared.hosts {
		create[h] = fmt.Sprintf("labmap create %s %d %d %d", c.pin, keyBytes, valueBytes, entries)
	}
	together(t, create)
	t.Cleanup(func() {
		var group sync.WaitGroup
		for _, h := range shared.hosts {
			group.Go(func() {
				if _, err := h.Do(context.Background(), "labmap", "remove", c.pin); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
	})
	if os.Getenv(agenttest.ProgramsVariable) == "" { // else all hosts are in one emulated machine, see TestNative
		args = "--sync-interval 1s " + args
	}
	for i := range shared.hosts {
		join := ""
		if i > 0 {
			join = " --join " + shared.hosts[0].Name()
		}
		target := c.pin
		if i == len(shared.hosts)-1 {
			target = strings.Join(append([]string{c.pin}, options...), ",")
		}
		c.args[i] = "--map " + target + " --cluster " + clusterName(t) + join + " " + args
		c.start(i)
	}
	t.Cleanup(func() { // all at once: the agents' own cleanups then find them stopping
		for _, a := range c.agents {
			if !t.Failed() {
				a.terminate(t)
			}
		}
	})
	for _, a := range c.agents {
		a.WaitReady(t)
	}
	return c
}

// name returns the agents' name for the map.
func (c *cluster) name() string { return filepath.Base(c.pin) }

// start starts the agent of a host, for the first time or again.
func (c *cluster) start(i int) { c.agents[i] = startAgent(c.t, shared.hosts[i], c.args[i]) }

// equal waits until all three kernel maps and all digests are equal, no key is
// in doubt, and the map has that many elements (-1: any number).
func (c *cluster) equal(elements int) [3]mapState {
	c.t.Helper()
	var states [3]mapState
	poll.Eventually(c.t, timeLeft(c.t), "equal", func() error {
		if ok := c.agree(&states); !ok { // without a look at the kernels' maps, which takes their hosts longer
			return fmt.Errorf("%+v", states)
		}
		var sums [3]string
		var errs [3]error
		var group sync.WaitGroup
		for i, a := range c.agents {
			group.Go(func() { sums[i], errs[i] = a.host.Do(c.t.Context(), "labmap", "sum", c.pin) })
		}
		group.Wait()
		if err := errors.Join(errs[:]...); err != nil {
			c.t.Fatal(err)
		}
		ok := c.agree(&states) && sums[1] == sums[0] && sums[2] == sums[0]
		return poll.Want(ok && (elements < 0 || strings.HasPrefix(sums[0], fmt.Sprint(elements, " "))), fmt.Sprintf("%q %+v", sums, states))
	})
	return states
}

// agree reads the states of all agents. It reports whether their digests are equal and no key is in
// doubt.
func (c *cluster) agree(states *[3]mapState) bool {
	c.t.Helper()
	ok := true
	for i, a := range c.agents {
		states[i] = a.state(c.t)
		ok = ok && states[i].Digest == states[0].Digest && states[i].Unsettled == 0 && states[i].PendingApply == 0
	}
	return ok
}
