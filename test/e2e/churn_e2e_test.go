//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

// churnEntries is the size of the map in TestChurn.
const churnEntries = 16384

// churnPins is where the agents of TestChurn pin their capture.
const churnPins = "/sys/fs/bpf/capture"

// TestChurn lets a program on each host write without pause, while the test
// cuts off each host in turn and kills its agent. After the writers have ended,
// a key that only one host writes must hold that host's last write, and a shared
// key must hold the last write of one of the hosts. With --capture-pins there is no
// exception. Without, there is one: see agentKill.explains.
//
// MAPGOSSIP_CHURN sets how hard the test is; parseChurn lists the words. Agents
// must bear MAPGOSSIP_CHURN=60s,5000, though emulation may not reach that rate.
// `make churn` repeats the test with few shared keys, many deletes, busy
// processors and slow grace periods.
func TestChurn(t *testing.T) {
	t.Run("unpinned", func(t *testing.T) { churn(t, false) })
	t.Run("pinned", func(t *testing.T) { churn(t, true) })
}

func churn(t *testing.T, pinned bool) {
	shape, err := parseChurn(os.Getenv("MAPGOSSIP_CHURN"))
	if err != nil {
		t.Fatalf("MAPGOSSIP_CHURN: %v", err)
	}
	if shape.busy {
		keepBusy(t)
	}
	for _, h := range shared.hosts {
		disk(t, h, "192m")
	}
	args := "--state-dir " + stateDir + " --tombstone-min-age " + max(shape.cut/3, 5*time.Second).String()
	if pinned {
		args += " --capture-pins " + churnPins
		t.Cleanup(func() { // else the hooks stay for later tests
			for _, h := range shared.hosts {
				if _, err := h.Do(context.Background(), "busybox", "rm", "-r", churnPins); err != nil {
					t.Error(err)
				}
			}
		})
	}
	c := newCluster(t, 8, 16, churnEntries, args, forgetting)
	t.Cleanup(shared.HealAll)
	run := &churnRun{cluster: c, pinned: pinned, stayed: make(map[string]stayedValue)}
	if shape.trace {
		run.trace = new(trace)
		for i := range c.agents {
			run.trace.follow(t, c.agents[i], c.name())
		}
	}
	for i, h := range shared.hosts {
		run.writers[i] = startWriter(t, h, c.pin, i+1, shape)
	}
	run.watch(t, shape.down)
	for round := range shape.rounds {
		for i := range shared.hosts {
			if shape.cut > 0 {
				run.cutOff(i, shape.cut)
			}
			run.crash(i, shape.down, pausePoint(round+i)%pausePoints)
		}
	}
	var reports [3]writerReport
	for i, w := range run.writers {
		reports[i] = w.end(t)
	}
	states := run.settled(reports, nil)
	for i, r := range reports {
		t.Logf("%s: %d writes, %.0f a second, %d of them deletes", shared.hosts[i].Name(), r.Writes, float64(r.Writes)/r.Seconds, r.Deletes)
		run.add(i, states[i].Counters)
		t.Logf("%s's agents: at most %d MB, %d unsettled, %d pending, %d times silent; %+v", shared.hosts[i].Name(), run.megabytes[i], run.unsettled[i], run.pending[i], run.silent[i], run.counters[i])
	}
	begin := time.Now()
	c.collected()
	t.Logf("no tombstone is left %v later", time.Since(begin).Round(time.Millisecond))
	for i, s := range c.equal(states[0].Entries) {
		if s.Floor.IsZero() {
			t.Errorf("%s has no floor", shared.hosts[i].Name())
		}
	}
	run.check(t, reports, nil)
}

// cutOff takes a host off the network for some time.
func (r *churnRun) cutOff(i int, d time.Duration) {
	h := shared.hosts[i]
	r.note(i, "about to be cut off")
	shared.Isolate(h)
	r.watch(r.t, d)
	shared.Rejoin(h)
	r.note(i, "connected again")
	begin := time.Now()
	r.assembled()
	r.t.Logf("%s was cut off for %v, and is a member again after %v", h.Name(), d, time.Since(begin).Round(time.Millisecond))
}

// pausePoint is when the writers pause after an agent was killed. What happens to
// a key at a restart shows only if no later write hides it.
type pausePoint int

const (
	atKill pausePoint = iota // the host's own writer; the others while the agent is down
	whileDown
	onceStarted
	onceMember
	pausePoints
)

func (p pausePoint) String() string {
	return [...]string{"as the agent was killed", "while the agent is down", "as soon as the agent has started", "once the agent is a member again"}[p]
}

// crash kills a host's agent and starts it again some time later. The writers
// pause at the given point, and go on when the maps were found to be right.
func (r *churnRun) crash(i int, down time.Duration, pause pausePoint) {
	t, h := r.t, shared.hosts[i]
	r.add(i, r.last[i])
	r.last[i] = counters{}
	kill := agentKill{host: i, pinned: r.pinned}
	for _, j := range []int{(i + 1) % 3, (i + 2) % 3, i} { // its own clock closest to the kill
		kill.from[j] = r.note(j, "about to kill the agent of "+h.Name())
	}
	if pause == atKill {
		r.killQuiet(i)
	}
	r.agents[i].kill(t)
	for _, j := range []int{i, (i + 1) % 3, (i + 2) % 3} {
		kill.to[j] = r.note(j, "killed the agent of "+h.Name())
	}
	r.watch(t, down)
	var reports [3]writerReport
	pauseAll := func() {
		for i, w := range r.writers {
			w.pause(t)
			reports[i] = w.report(t)
			r.note(i, "writer has paused")
		}
	}
	if pause <= whileDown {
		pauseAll()
	}
	r.note(i, "about to start the agent")
	begin := time.Now()
	r.start(i)
	if r.trace != nil {
		r.trace.follow(t, r.agents[i], r.name())
	}
	if pause == onceStarted {
		pauseAll()
	}
	r.assembled()
	r.note(i, "agent is a member again")
	t.Logf("%s's agent was killed, and is a member again %v after its start; writers paused %v", h.Name(), time.Since(begin).Round(time.Millisecond), pause)
	r.agents[i].WaitLog(t, "state restored")
	if pause == onceMember {
		pauseAll()
	}
	states := r.settled(reports, &kill)
	t.Logf("%s's new agent stamped %d keys", h.Name(), states[i].Counters.Local)
	for _, w := range r.writers {
		w.resume(t)
	}
}

// killQuiet pauses a host's writer and kills its agent some milliseconds later, so
// that no write of the host's own during the downtime hides what the restart does,
// while the agent still works on the last ones.
func (r *churnRun) killQuiet(i int) {
	w, a := r.writers[i], r.agents[i]
	wait := rand.N(100 * time.Millisecond)
	w.paused = true
	w.reports++
	a.killed = true
	line := fmt.Sprintf("kill -USR1 %d; usleep %d; kill -KILL %d", w.cmd.PID(), wait.Microseconds(), a.PID)
	if _, err := a.host.Do(r.t.Context(), "sh", "-c", line); err != nil {
		r.t.Fatal(err)
	}
	r.t.Logf("%s's writer paused %v before its agent was killed", a.host.Name(), wait)
}

// settled waits until the hosts agree, and checks what they agree on. The writers
// must have stopped. kill is as for check.
func (r *churnRun) settled(reports [3]writerReport, kill *agentKill) [3]mapState {
	begin := time.Now()
	states := r.equal(-1)
	for _, a := range r.agents {
		a.WaitReady(r.t)
	}
	r.t.Logf("equal and ready %v after the last write: %d entries", time.Since(begin).Round(time.Millisecond), states[0].Entries)
	if r.trace != nil {
		for _, line := range r.trace.restamped() {
			r.t.Logf("stamped again: %s", line)
		}
	}
	r.check(r.t, reports, kill)
	if r.t.Failed() {
		r.t.FailNow() // the first fault says most
	}
	return states
}

// It is rare that a kill loses a write, so more than lostAtKill keys are a fault, even if the kill
// explains each of them.
const lostAtKill = 3

// stayedValue is what a key holds after a kill has lost a write, until a host writes the key again.
type stayedValue struct {
	value  string
	writes [3][]keyWrite // the latest ones at that time
}

// check compares what the hosts' maps hold with what was written. It explains the first keys that are
// wrong. kill is nil unless an agent was killed since the last check.
func (r *churnRun) check(t *testing.T, reports [3]writerReport, kill *agentKill) {
	t.Helper()
	kernel := r.dump(alpha)
	// What each key may hold: "" for nothing.
	may := make(map[string][]string)
	for i, report := range reports {
		for key, value := range report.Last {
			may[key] = append(may[key], value)
		}
		if report.Faults > 0 {
			t.Errorf("%s: %d own keys were not as their writer left them: %s", shared.hosts[i].Name(), report.Faults, strings.Join(report.Told, "\n"))
		}
	}
	wrong, lost := 0, 0
	for key, values := range may {
		value := kernel[key]
		found := stayedValue{value, [3][]keyWrite{reports[0].History[key], reports[1].History[key], reports[2].History[key]}}
		if slices.Contains(values, value) || reflect.DeepEqual(r.stayed[key], found) {
			continue
		}
		if kill != nil && lost < lostAtKill && kill.explains(value, found.writes) {
			lost++
			r.stayed[key] = found
			t.Logf("key %s holds %q, an earlier write of the host whose agent was killed; the latest writes were %v", key, value, found.writes)
			continue
		}
		wrong++
		if wrong <= 10 {
			t.Errorf("key %s holds %q, the last writes were %q", key, value, values)
		}
		if wrong <= 3 {
			r.explain(t, key, reports)
		}
	}
	for key, value := range kernel {
		if may[key] == nil {
			t.Errorf("no writer wrote key %s, which holds %q", key, value)
		}
	}
	if wrong > 0 {
		t.Errorf("%d of %d keys hold neither the last write of their writer nor, if shared, of another writer", wrong, len(may))
		t.Logf("what happened, by the hosts' own clocks:\n%s", strings.Join(r.notes, "\n"))
		for _, a := range r.agents {
			t.Logf("%s's agent: %+v", a.host.Name(), a.state(t))
		}
	}
}

// writer is a churn on a host.
type writer struct {
	host     *lab.Host
	cmd      *lab.Cmd
	out      agenttest.Log // a line for each report
	reports  int           // asked for
	paused   bool
	progress agenttest.Log
}

// writerReport is what labmap churn prints.
type writerReport struct {
	Writes, Deletes, Faults int
	Seconds                 float64
	Last                    map[string]string
	Told                    []string
	History                 map[string][]keyWrite
}

func startWriter(t *testing.T, h *lab.Host, pin string, number int, shape churnShape) *writer {
	t.Helper()
	w := &writer{host: h}
	w.cmd = h.Command(t.Context(), "labmap", "churn", pin, fmt.Sprint(number),
		fmt.Sprint(shape.keys), fmt.Sprint(shape.shared), fmt.Sprint(shape.rate), fmt.Sprint(shape.deletes))
	w.cmd.Stdout, w.cmd.Stderr = &w.out, &w.progress
	if err := w.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the writer on %s said:\n%s", h.Name(), &w.progress)
		}
	})
	return w
}

// signal tells the writer to pause, to go on or to end.
func (w *writer) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := w.cmd.Signal(s); err != nil {
		t.Fatalf("signal the writer on %s: %v", w.host.Name(), err)
	}
}

// pause makes the writer pause and report, unless it has paused already.
func (w *writer) pause(t *testing.T) {
	t.Helper()
	if !w.paused {
		w.signal(t, syscall.SIGUSR1)
		w.paused = true
		w.reports++
	}
}

// resume lets a writer that has paused go on.
func (w *writer) resume(t *testing.T) {
	t.Helper()
	w.signal(t, syscall.SIGUSR1)
	w.paused = false
}

// end ends the writer and returns its last report.
func (w *writer) end(t *testing.T) writerReport {
	t.Helper()
	w.signal(t, syscall.SIGTERM)
	w.reports++
	return w.report(t)
}

// report waits for the latest report that was asked for.
func (w *writer) report(t *testing.T) (r writerReport) {
	t.Helper()
	poll.Eventually(t, timeLeft(t), "reported by the writer on "+w.host.Name(), func() error {
		lines := strings.SplitAfter(w.out.String(), "\n")
		if len(lines) <= w.reports { // the last has no end yet
			return fmt.Errorf("%d reports of %d; it said: %s", len(lines)-1, w.reports, &w.progress)
		}
		if err := json.Unmarshal([]byte(lines[w.reports-1]), &r); err != nil {
			t.Fatalf("read the report of the writer on %s: %v", w.host.Name(), err)
		}
		return nil
	})
	return r
}

// churnRun is what TestChurn keeps account of.
type churnRun struct {
	*cluster
	writers   [3]*writer
	megabytes [3]int // the most that an agent's memory had
	unsettled [3]int // likewise
	pending   [3]int
	silent    [3]int      // questions that an agent did not answer
	last      [3]counters // as an agent told last
	counters  [3]counters // of agents that were killed
	notes     []string    // what the test did and when, for explain
	trace     *trace      // nil: not asked for

	pinned bool                   // the agents have --capture-pins
	stayed map[string]stayedValue // by key
}

// watch lets things go on for some time, in which nobody must fail.
func (r *churnRun) watch(t *testing.T, d time.Duration) {
	t.Helper()
	end := time.NewTimer(d)
	defer end.Stop()
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-end.C:
			return
		case <-look.C:
		}
		for i := range shared.hosts {
			w, a := r.writers[i], r.agents[i]
			select {
			case <-w.cmd.Done():
				t.Fatalf("the writer on %s ended: %v", w.host.Name(), w.cmd.Wait())
			default:
			}
			if a.killed {
				continue
			}
			select {
			case <-a.Done():
				t.Fatalf("the agent on %s ended: %v", a.host.Name(), a.Wait())
			default:
			}
			var answer struct{ Maps []mapState }
			if err := a.Get("/debug/maps", &answer); err != nil || len(answer.Maps) == 0 {
				r.silent[i]++ // busy for longer than it waits for itself
				continue
			}
			s := answer.Maps[0]
			r.last[i] = s.Counters
			r.unsettled[i] = max(r.unsettled[i], s.Unsettled)
			r.pending[i] = max(r.pending[i], s.PendingApply)
			r.megabytes[i] = max(r.megabytes[i], a.megabytes(t))
		}
	}
}

func (r *churnRun) add(i int, c counters) {
	sum := &r.counters[i]
	sum.Captured += c.Captured
	sum.Own += c.Own
	sum.Failed += c.Failed
	sum.Dropped += c.Dropped
	sum.Missed += c.Missed
	sum.Local += c.Local
	sum.Remote += c.Remote
	sum.Applied += c.Applied
	sum.Echoes += c.Echoes
	sum.Scans += c.Scans
	sum.Collected += c.Collected
	sum.Deleted += c.Deleted
	sum.SettleStamps += c.SettleStamps
	sum.ScanFound += c.ScanFound
	sum.FutureTimes += c.FutureTimes
}

var residentPattern = regexp.MustCompile(`VmRSS:\s+(\d+) kB`)

// megabytes is the memory that the agent has.
func (a *agent) megabytes(t *testing.T) int {
	t.Helper()
	status, err := a.host.ReadFile(context.Background(), fmt.Sprintf("/proc/%d/status", a.PID))
	if err != nil {
		t.Fatal(err)
	}
	found := residentPattern.FindSubmatch(status)
	if found == nil {
		t.Fatalf("no memory in %s", status)
	}
	kilobytes, err := strconv.Atoi(string(found[1]))
	if err != nil {
		t.Fatal(err)
	}
	return kilobytes >> 10
}
