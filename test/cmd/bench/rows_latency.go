//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/drive"
)

const (
	latencyChanges = 300
	busyChanges    = 1000                  // about one in a hundred is late, so the p99 of fewer is chance
	latencyPause   = 25 * time.Millisecond // longer than an agent needs to become idle
	latencyPoll    = 20 * time.Microsecond

	busyGoal = 5 * time.Millisecond // a tick of the scheduler, and the change itself
)

// carrier takes single changes from one host to another one.
type carrier struct {
	pids []int // of both ends
	// next prepares a change. This process then makes it, as a packet would, and looks for it.
	next func() (change func() error, arrived func() (bool, error), err error)
}

// carried is how long each change took, and how many threads woke up for it: both sorted.
type carried struct {
	took  []time.Duration
	wakes []uint64
}

func (c carried) String() string {
	return fmt.Sprintf("p50 %s, p99 %s", ms(percentile(c.took, 50)), ms(percentile(c.took, 99)))
}

// times returns how many times as long as d it took, at a percentile.
func (c carried) times(d carried, p int) string {
	return ratio(float64(percentile(c.took, p)), float64(percentile(d.took, p)))
}

func (c carried) within(d carried, p int) bool { return percentile(c.took, p) <= percentile(d.took, p) }

// carrier returns the flow as one. service is what writes there: Agent or PipeWriter.
func (f *flow) carrier(service string, keys uint64) carrier {
	return carrier{
		pids: []int{f.writer.command.Process.Pid, f.reader.command.Process.Pid},
		next: func() (func() error, func() (bool, error), error) {
			var id ebpf.ProgramID
			if err := f.writer.call(service+".Arm", keys, &id); err != nil {
				return nil, nil, err
			}
			program, err := ebpf.NewProgramFromID(id)
			k, v := driven(f.written, keys)
			f.written++
			change := func() error {
				defer program.Close()
				return drive.Fire(program)
			}
			return change, func() (bool, error) { return f.target.has(k, v) }, err
		},
	}
}

// carryOne measures one change. The clock starts before the change is made.
func (c carrier) carryOne() (took time.Duration, wakes uint64, err error) {
	change, arrived, err := c.next()
	if err != nil {
		return 0, 0, err
	}
	time.Sleep(latencyPause / 2)
	before, err := sleepsOf(c.pids...)
	if err != nil {
		return 0, 0, err
	}
	time.Sleep(latencyPause / 5)
	start := now()
	if err := change(); err != nil {
		return 0, 0, err
	}
	seen, err := await(arrived, latencyPoll, patience)
	if err != nil {
		return 0, 0, err
	}
	time.Sleep(latencyPause) // what the change causes later counts, too
	after, err := sleepsOf(c.pids...)
	return seen - start, after - before, err
}

// inTurn measures the carriers change by change, so that all meet the same noise.
func inTurn(changes uint64, carriers ...carrier) ([]carried, error) {
	all := make([]carried, len(carriers))
	for range changes {
		for i, c := range carriers {
			took, wakes, err := c.carryOne()
			if err != nil {
				return nil, err
			}
			all[i].took, all[i].wakes = append(all[i].took, took), append(all[i].wakes, wakes)
		}
	}
	for _, c := range all {
		slices.Sort(c.took)
		slices.Sort(c.wakes)
	}
	return all, nil
}

// installedAgents starts two agents as they are installed: with state directories in folder, and a keyring.
func installedAgents(folder string) (*flow, error) {
	f, err := newFlow(latencyChanges)
	if err != nil {
		return nil, err
	}
	keyring := [][]byte{make([]byte, 32)}
	writer := AgentArgs{Node: "writer", Target: f.source.target(), Driven: true, ScanInterval: rarely, StateDir: filepath.Join(folder, "writer"), Keyring: keyring}
	reader := AgentArgs{Node: "reader", Target: f.target.target(), ScanInterval: rarely, StateDir: filepath.Join(folder, "reader"), Keyring: keyring}
	if err = f.writer.call("Agent.Start", writer, &reader.Join); err == nil {
		err = f.reader.call("Agent.Start", reader, new(string))
	}
	if err == nil {
		err = f.awaitSync()
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func latencyRow(b *bench) (_ []line, err error) {
	p, a, err := b.flows()
	if err != nil {
		return nil, err
	}
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(folder)
	f, err := installedAgents(folder)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return nil, err
	}
	all, err := inTurn(min(latencyChanges, b.entries/250), a.carrier("Agent", b.entries), t.carrier(), p.carrier("PipeWriter", b.entries), f.carrier("Agent", latencyChanges))
	if err != nil {
		return nil, err
	}
	agents, conntrackd, pipe, installed := all[0], all[1], all[2], all[3]
	wakes, pipeWakes := percentile(agents.wakes, 50), percentile(pipe.wakes, 50)
	return []line{{
		what: "one change on an idle pair", result: agents.String(), yardstick: "conntrackd: " + conntrackd.String(), ratio: agents.times(conntrackd, 50),
		goal: "as soon as conntrackd", met: agents.within(conntrackd, 50) && agents.within(conntrackd, 99),
		why: "the kernel alone, as in the bare pipe, takes about as long as conntrackd; a turn on each host comes on top",
	}, {
		what: "  beside the bare pipe", result: agents.String(), yardstick: pipe.String(), ratio: agents.times(pipe, 50),
	}, {
		what: "  with state directory and keyring", result: installed.String(), yardstick: "without: " + agents.String(), ratio: installed.times(agents, 50),
	}, {
		what: "  threads that woke up", result: fmt.Sprintf("p50 %d", wakes), yardstick: fmt.Sprintf("bare pipe: p50 %d", pipeWakes),
		ratio: ratio(float64(wakes), float64(pipeWakes)),
		goal:  "the pipe's + 1", met: wakes <= pipeWakes+1,
	}}, nil
}

// busyRow is latencyRow while other processes compute on every core.
func busyRow(b *bench) (_ []line, err error) {
	_, f, err := b.flows() // before the cores are busy: later rows use its figures
	if err != nil {
		return nil, err
	}
	for range runtime.NumCPU() {
		c := exec.Command("sh", "-c", "while :; do :; done")
		c.Stderr, c.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
		if err := c.Start(); err != nil {
			return nil, err
		}
		defer func() {
			err = errors.Join(err, c.Process.Kill())
			_ = c.Wait() // it was killed
		}()
	}
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return nil, err
	}
	// This process stands for packets, and these wait for no time slice.
	if err := schedule(unix.SchedAttr{Nice: -10, Runtime: uint64(600 * time.Microsecond)}); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, schedule(unix.SchedAttr{})) }()
	all, err := inTurn(min(busyChanges, b.entries/250), f.carrier("Agent", b.entries), t.carrier())
	if err != nil {
		return nil, err
	}
	agents, conntrackd := all[0], all[1]
	return []line{{
		what: "one change, every core busy", result: agents.String(), yardstick: "conntrackd: " + conntrackd.String(), ratio: agents.times(conntrackd, 99),
		goal: "p99 " + busyGoal.String(), met: percentile(agents.took, 99) <= busyGoal,
		why: "without real-time priority, which conntrackd has, a thread can wait for the next tick of the scheduler: 4 ms at 250 Hz",
	}}, nil
}

// schedule sets priority and time slice of all threads of this process. A thread with a shorter slice
// than the running one preempts it (Linux 6.12).
func schedule(attr unix.SchedAttr) error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name()) // it is a number
		if err := unix.SchedSetAttr(id, &attr, 0); err != nil && err != unix.ESRCH {
			return fmt.Errorf("set the priority of a thread: %w", err)
		}
	}
	return nil
}

// percentile returns a percentile of what is sorted.
func percentile[T any](sorted []T, p int) T {
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}
