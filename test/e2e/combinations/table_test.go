//go:build e2e

package combinations

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/hosts"
)

var (
	pattern  = flag.String("cells", "", "test only the cells whose names match this `regexp`")
	patience = flag.Duration("patience", agenttest.Patience, "how long a kernel map may stay wrong")
)

// cellsPerCluster limits the maps of one agent.
const cellsPerCluster = 160

func TestMain(m *testing.M) { agenttest.Main(m) }

func TestAllCells(t *testing.T) { testCells(t, append(controls(), cells()...)) }

// TestSample has each shape, kind and option, except the options whose story depends on real time.
func TestSample(t *testing.T) {
	var sample []cell
	for i, c := range append(controls(), cells()...) {
		drawn := i%53 == 0 || (c.option == noOption && i%7 == 0) || c.without != ""
		if drawn && !c.option.expires() {
			sample = append(sample, c)
		}
	}
	testCells(t, sample)
}

// verdict is the result of a cell.
type verdict string

const (
	works         verdict = "work"
	warned        verdict = "work but for one write, of which the agent warns"
	refused       verdict = "are refused with their reason"
	failsAsWanted verdict = "are controls that fail"
	notInKernel   verdict = "need a newer kernel"
	wrong         verdict = "are WRONG"
)

// report counts the cells by verdict.
type report struct {
	mu     sync.Mutex
	counts map[verdict]int
}

func (r *report) add(v verdict) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[v]++
}

func testCells(t *testing.T, cells []cell) {
	report := &report{counts: map[verdict]int{wrong: 0}}
	t.Cleanup(func() {
		for _, v := range slices.Sorted(maps.Keys(report.counts)) {
			fmt.Printf("%5d cells %s\n", report.counts[v], v)
		}
	})
	selected, hasRHash := regexp.MustCompile(*pattern), hasRHash()
	var accepted, timed, others []cell
	for _, c := range cells {
		switch {
		case !selected.MatchString(c.String()):
		case c.mapType == mapwatch.TypeRHash && !hasRHash:
			report.add(notInKernel)
		case c.refusals() != nil:
			others = append(others, c)
		case c.option.expires():
			timed = append(timed, c)
		default:
			accepted = append(accepted, c)
		}
	}
	for _, group := range []struct {
		name  string
		cells []cell
	}{{"timed", timed}, {"accepted", accepted}, {"refused", others}} {
		for i, batch := range slices.Collect(slices.Chunk(group.cells, cellsPerCluster)) {
			t.Run(fmt.Sprint(group.name, "-", i), func(t *testing.T) {
				if group.name != "timed" { // No other cluster may slow down a story in real time.
					t.Parallel()
				}
				cl := newCluster(t, batch)
				if group.name != "refused" {
					cl.play()
				}
				for _, r := range cl.all {
					report.add(cl.decide(r))
				}
			})
		}
	}
}

func hasRHash() bool {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: typeRHash, KeySize: 4, ValueSize: 8, MaxEntries: 256, Flags: unix.BPF_F_NO_PREALLOC})
	if err == nil {
		m.Close()
	}
	return err == nil
}

// cluster is three hosts with the maps of many cells.
type cluster struct {
	t       *testing.T
	hosts   [hostCount]*host
	all     []*run
	cpus    []int         // on which this process may run
	epoch   time.Duration // on this machine's monotonic clock
	jiffies mapwatch.Jiffies

	// chapter ends when all cells but the controls have played the current chapter.
	chapter context.Context
}

// run is a cell in a cluster. One goroutine at a time uses it.
type run struct {
	*cluster
	cell
	layout
	model
	name     string
	warnings map[string]bool // see cell.warnings
	loaded   [hostCount]loaded
	closers  []io.Closer

	states, connections uint64 // how many the story has created
	step                string // the current one
	finished, differs   bool
	err                 error
}

func newCluster(t *testing.T, cells []cell) *cluster {
	cl := &cluster{t: t, hosts: newHosts(t), epoch: hosts.Monotonic() - present*time.Second}
	var err error
	cl.jiffies, err = mapwatch.ReadJiffies()
	must(t, err)
	var allowed unix.CPUSet
	must(t, unix.SchedGetaffinity(0, &allowed))
	for cpu := range ebpf.MustPossibleCPU() {
		if allowed.IsSet(cpu) {
			cl.cpus = append(cl.cpus, cpu)
		}
	}
	for i, c := range cells {
		r := &run{cluster: cl, cell: c, layout: c.layout(), name: fmt.Sprint("cell", i), step: "the start"}
		r.warnings = c.warnings(!agenttest.Hooks(), ebpf.MustPossibleCPU())
		for h := range hostCount {
			r.want[h] = absent()
			r.standby[h] = c.option == takeover
		}
		cl.all = append(cl.all, r)
		t.Cleanup(func() {
			for _, c := range r.closers {
				c.Close()
			}
		})
	}
	cl.each(func(r *run) { r.load(b) })
	return cl
}

// play takes all cells through their story.
func (cl *cluster) play() {
	cl.each(func(r *run) {
		r.load(a)
		r.load(c)
	})
	cl.admit(cl.all)
	admitted := slices.DeleteFunc(slices.Clone(cl.all), func(r *run) bool { return r.finished })
	if len(admitted) == 0 {
		return
	}
	start := func(ids ...int) {
		for _, h := range ids {
			cl.hosts[h].configure(admitted)
			cl.hosts[h].Start()
		}
		for _, h := range ids {
			cl.hosts[h].Agent.WaitReady(cl.t)
		}
	}
	start(a, b)
	cl.each((*run).writes)
	// The struct changes while these agents are stopped. A running agent changes one map after
	// another, which for so many maps can take longer than expire.
	restarted := []int{a, b}
	if !admitted[0].option.expires() {
		restarted = []int{a, c}
		cl.hosts[a].Agent.Stop(cl.t)
		cl.each((*run).whileDown)
		start(a)
		cl.each((*run).afterRestart)
		start(c)
		cl.each((*run).afterJoin)
	}
	cl.each(func(r *run) { r.finished = r.without != "" })
	cl.each((*run).beforeChange)
	for _, h := range restarted {
		cl.hosts[h].Agent.Stop(cl.t)
	}
	cl.each((*run).changeStruct)
	start(restarted...)
	cl.each((*run).awaitChange)
	cl.each((*run).afterChange)
}

// check returns the agent's complaint about the maps of some runs. Host b has all options.
func (cl *cluster) check(runs ...*run) (output string, code int) {
	cl.hosts[b].configure(runs)
	out, err := cl.hosts[b].AgentCommand("--check").CombinedOutput()
	output = string(out)
	if at := strings.Index(output, "\nmapgossip: "); at >= 0 {
		output = output[at:]
	}
	return strings.Join(strings.Fields(output), " "), agenttest.ExitCode(err)
}

// admit ends the runs that the agent refuses, so that the others can be played.
func (cl *cluster) admit(runs []*run) {
	output, code := cl.check(runs...)
	switch {
	case code == 0:
	case len(runs) == 1:
		cl.t.Errorf("%v: refused: %s", runs[0].cell, output)
		runs[0].finished, runs[0].err = true, errReported
	default:
		cl.admit(runs[:len(runs)/2])
		cl.admit(runs[len(runs)/2:])
	}
}

var errReported = errors.New("the agent refuses the cell")

// each plays a chapter in all unfinished runs at once.
func (cl *cluster) each(chapter func(*run)) {
	var end context.CancelFunc
	cl.chapter, end = context.WithCancel(cl.t.Context())
	var cells, controls sync.WaitGroup
	for _, r := range cl.all {
		switch {
		case r.finished:
		case r.without == "":
			cells.Go(func() { chapter(r) })
		default:
			controls.Go(func() { chapter(r) })
		}
	}
	cells.Wait()
	end()
	controls.Wait()
}

// decide returns the verdict of a run, and reports a wrong one.
func (cl *cluster) decide(r *run) verdict {
	reasons := r.refusals()
	switch {
	case r.err == errReported:
	case reasons != nil && r.err == nil:
		output, code := cl.check(r)
		hasReason := slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(output, reason) })
		if (code == 2 || code == 3) && hasReason {
			return refused
		}
		cl.t.Errorf("%v: exit code %d, want a refusal with one of %q: %s", r.cell, code, reasons, output)
	case r.without == "" && r.err == nil:
		return cl.decideWarnings(r)
	case r.without != "" && r.differs:
		return failsAsWanted
	case r.err == nil:
		cl.t.Errorf("%v: the story does not notice what is missing", r.cell)
	default:
		cl.t.Errorf("%v (%s, bytes %d to %d): %v", r.cell, r.name, r.field.at, r.field.at+r.field.width, r.err)
	}
	return wrong
}

// decideWarnings returns the verdict of a run that has passed its story. The agent must have warned of
// each write that it cannot recognize, and of no other one.
func (cl *cluster) decideWarnings(r *run) verdict {
	var logged string
	for line := range strings.Lines(cl.hosts[b].Agent.Log.String()) {
		if strings.Contains(line, "level=WARN") && strings.Contains(line, " map="+r.name+" ") {
			logged += line
		}
	}
	result := works
	for words, due := range r.warnings {
		if strings.Contains(logged, words) != due {
			cl.t.Errorf("%v: the agent warns %q: %t, want %t", r.cell, words, !due, due)
			return wrong
		}
		if due {
			result = warned
		}
	}
	return result
}

// must ends the run after an error.
func (r *run) must(err error) {
	if err != nil {
		r.finished, r.err = true, fmt.Errorf("after %s: %w", r.step, err)
		runtime.Goexit()
	}
}

// fail ends the run because a kernel map differs from the model.
func (r *run) fail(err error) {
	r.differs = true
	r.must(err)
}

// await waits until check passes. A control gives up soon after the other cells are done.
func (r *run) await(step string, check func() error) {
	const interval, controlTries = 200 * time.Millisecond, 15
	const mostErrors = 4
	r.step = step
	late := 0
	var seen []string // An entry can expire during the wait, so the last error alone can mislead.
	for deadline := time.Now().Add(*patience); ; time.Sleep(interval) {
		err := check()
		if err == nil {
			return
		}
		if !slices.Contains(seen, err.Error()) && len(seen) < mostErrors {
			seen = append(seen, err.Error())
		}
		if r.chapter.Err() != nil {
			late++
		}
		if late > controlTries || time.Now().After(deadline) {
			r.fail(fmt.Errorf("%w; the first errors were %q", err, seen))
		}
	}
}

// settle waits until the kernel maps are right, and demands that they stay so after each agent has
// read them. That shows a write that an agent undoes, or sends although it must not.
func (r *run) settle(step string) {
	r.await(step, r.judge)
	for _, h := range r.hosts {
		if h.runs() {
			r.await(step, func() error { return h.scan(r.name) })
		}
	}
	time.Sleep(300 * time.Millisecond)
	r.await(step+" and a scan", r.judge)
}
