//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/overdue"
	"github.com/mapgossip/mapgossip/test/stage"
)

const module = "github.com/mapgossip/mapgossip"

// patience limits each wait. It is long enough for emulated hosts on a busy
// machine, so only a fault reaches it.
const patience = 15 * time.Minute

// lastWords limits the wait for an agent that has to print its goroutines and
// end.
const lastWords = time.Minute

// Each test keeps reserve before the package's timeout, to show the agents'
// logs. The timeout itself ends the process without them.
const reserve = 5 * lastWords

// deadline returns the time at which t must stop waiting.
func deadline(t *testing.T) time.Time {
	until := time.Now().Add(patience)
	if end, limited := t.Deadline(); limited && end.Add(-reserve).Before(until) {
		return end.Add(-reserve)
	}
	return until
}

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
		shared.labmap = filepath.Join(cmp.Or(os.Getenv(stage.Programs), folder), "labmap")
		return m.Run()
	}())
}

// testPrograms builds the programs that tests run on hosts beside the agent. A
// host that is itself the lab has no Go.
func testPrograms(ctx context.Context, folder string) (map[string]string, error) {
	if os.Getenv(stage.Programs) != "" {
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
	t      *testing.T // the test that started it
	host   *lab.Host
	cmd    *lab.Cmd
	log    *stage.Log
	told   sync.Once // asks it to end
	killed bool      // by this test, so the exit code does not matter
}

// startAgent starts an agent with these arguments and stops it when t ends. If
// t failed, it shows the agent's log with the stacks of its goroutines.
func startAgent(t *testing.T, h *lab.Host, args string, prefix ...string) *agent {
	t.Helper()
	a := &agent{t: t, host: h, log: new(stage.Log)}
	argv := append(prefix, "mapgossip", "agent", "--operator", "root")
	a.cmd = h.Command(context.Background(), append(argv, strings.Fields(args)...)...)
	a.cmd.Stdout, a.cmd.Stderr = a.log, a.log
	if err := a.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		a.stop(t)
		if t.Failed() {
			t.Logf("the agent on %s, PID %d, said:\n%s", h.Name(), a.cmd.PID(), a.log)
		}
	})
	return a
}

// terminate asks the agent once to end. If the test failed it sends SIGQUIT,
// which makes a Go program print the stacks of all goroutines.
func (a *agent) terminate(t *testing.T) {
	t.Helper()
	a.told.Do(func() {
		select {
		case <-a.cmd.Done():
			return
		default:
		}
		how := syscall.SIGTERM
		if t.Failed() {
			how, a.killed = syscall.SIGQUIT, true
		}
		if err := a.cmd.Signal(how); err != nil {
			t.Errorf("stop the agent on %s: %v", a.host.Name(), err)
		}
	})
}

// kill ends the agent like a crash.
func (a *agent) kill(t *testing.T) {
	t.Helper()
	a.told.Do(func() {
		a.killed = true
		if err := a.cmd.Kill(); err != nil {
			t.Errorf("kill the agent on %s: %v", a.host.Name(), err)
		}
	})
	_ = a.cmd.Wait() // reports that it was killed
}

// stop ends the agent as an operator does, and expects exit code 0; but see package overdue. If the
// agent hangs, stop makes it print its stacks and kills it.
func (a *agent) stop(t *testing.T) {
	t.Helper()
	a.terminate(t)
	if limit := max(time.Until(deadline(t)), lastWords); !a.endsWithin(limit) {
		t.Errorf("the agent on %s did not end within %v of being told to, and is made to print its goroutines", a.host.Name(), limit.Round(time.Second))
		a.killed = true
		_ = a.cmd.Signal(syscall.SIGQUIT) // fails if it has just ended
		if !a.endsWithin(lastWords) {
			t.Errorf("the agent on %s did not end on SIGQUIT either, and is killed", a.host.Name())
			_ = a.cmd.Kill()
		}
	}
	switch err := a.cmd.Wait(); {
	case err == nil || a.killed:
	case overdue.Excused(exitCode(err), a.log.String()):
		t.Logf("the agent on %s ran out of time to stop", a.host.Name())
	default:
		t.Errorf("the agent on %s: %v", a.host.Name(), err)
	}
}

func (a *agent) endsWithin(d time.Duration) bool {
	select {
	case <-a.cmd.Done():
		return true
	case <-time.After(d):
		return false
	}
}

// logs waits until the agent's log has the text. The log takes another path
// than the agent's answers, so it may arrive later.
func (a *agent) logs(t *testing.T, text string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%q in the log of the agent on %s", text, a.host.Name()), func() (bool, string) {
		return strings.Contains(a.log.String(), text), ""
	})
}

// get sends a request to the agent's HTTP endpoint.
func (a *agent) get(path string, into any) (int, error) {
	client := a.host.HTTPClient()
	client.Timeout = max(time.Until(deadline(a.t)), time.Second)
	response, err := client.Get("http://127.0.0.1:7947" + path)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	return response.StatusCode, json.NewDecoder(response.Body).Decode(into)
}

// eventually polls until done returns true. It asks ever more rarely, because each question takes
// time from emulated hosts, and with it from what they are to finish.
func eventually(t *testing.T, what string, done func() (bool, string)) {
	t.Helper()
	var last string
	begin := time.Now()
	for until := deadline(t); time.Now().Before(until); time.Sleep(min(max(time.Since(begin)/8, 50*time.Millisecond), time.Second)) {
		ok, state := done()
		if ok {
			return
		}
		last = state
	}
	t.Fatalf("after %v still not %s: %s", time.Since(begin).Round(time.Second), what, last)
}

func (a *agent) ready(t *testing.T) {
	t.Helper()
	eventually(t, "ready", func() (bool, string) {
		select {
		case <-a.cmd.Done():
			t.Fatalf("the agent on %s ended: %v\n%s", a.host.Name(), a.cmd.Wait(), a.log)
		default:
		}
		var answer struct{ Reasons []string }
		code, err := a.get("/readyz", &answer)
		return code == http.StatusOK, fmt.Sprint(a.host.Name(), code, answer.Reasons, err)
	})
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
	var answer struct {
		Maps  []mapState
		Error string
	}
	eventually(t, "answered by the agent on "+a.host.Name(), func() (bool, string) {
		_, err := a.get("/debug/maps", &answer)
		return err == nil && len(answer.Maps) > 0, fmt.Sprint(err, answer.Error)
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

// newCluster makes a map of that shape on each host and starts an agent there.
// The XDP program, if a test uses it, finds the map by its pin.
func newCluster(t *testing.T, keyBytes, valueBytes, entries int, args string) *cluster {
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
	if os.Getenv(stage.Programs) == "" { // else all hosts are in one emulated machine, see TestNative
		args = "--sync-interval 1s " + args
	}
	for i := range shared.hosts {
		join := ""
		if i > 0 {
			join = " --join " + shared.hosts[0].Name()
		}
		c.args[i] = "--map " + c.pin + " --cluster " + clusterName(t) + join + " " + args
		c.start(i)
	}
	t.Cleanup(func() { // all at once: the agents' own cleanups then find them stopping
		for _, a := range c.agents {
			a.terminate(t)
		}
	})
	for _, a := range c.agents {
		a.ready(t)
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
	eventually(c.t, "equal", func() (bool, string) {
		if ok := c.agree(&states); !ok { // without a look at the kernels' maps, which takes their hosts longer
			return false, fmt.Sprintf("%+v", states)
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
		return ok && (elements < 0 || strings.HasPrefix(sums[0], fmt.Sprint(elements, " "))), fmt.Sprintf("%q %+v", sums, states)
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

// exitCode returns the exit code of a command on a host, -1 if it did not run.
func exitCode(err error) int {
	var exit *lab.ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.Code
	}
	return -1
}
