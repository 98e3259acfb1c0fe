//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/drive"
)

const (
	latencyChanges = 1000                  // about one in a hundred is late, so the p99 of fewer is chance
	latencyPause   = 25 * time.Millisecond // longer than an agent needs to become idle

	// The kernel takes as long for the bare pipe as for conntrackd. So the agents' own work comes
	// on top.
	latencyGoal = 1.25
	busyGoal    = 3 * time.Millisecond
)

// carrier takes single changes from one host to another one.
type carrier struct {
	pids []int // of both ends
	// next prepares a change. This process then makes it, as a packet would. arrived returns
	// when the other kernel had it; 0: not yet.
	next func() (change func() error, arrived func() (time.Duration, error), err error)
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

// within reports whether it took at most so many times as long as d, at a percentile.
func (c carried) within(times float64, d carried, p int) bool {
	return float64(percentile(c.took, p)) <= times*float64(percentile(d.took, p))
}

// carrier returns the flow as one. service is what writes there: Agent or PipeWriter.
func (f *flow) carrier(service string, keys uint64) carrier {
	return carrier{
		pids: []int{f.writer.command.Process.Pid, f.reader.command.Process.Pid},
		next: func() (_ func() error, _ func() (time.Duration, error), err error) {
			if f.arrival == nil {
				if f.arrival, err = watchArrivals(f.target); err != nil {
					return nil, nil, err
				}
			}
			var id ebpf.ProgramID
			if err := f.writer.call(service+".Arm", keys, &id); err != nil {
				return nil, nil, err
			}
			if err := f.arrival.expect(driven(f.written, keys)); err != nil {
				return nil, nil, err
			}
			program, err := ebpf.NewProgramFromID(id)
			f.written++
			change := func() error {
				defer program.Close()
				return drive.Fire(program)
			}
			return change, f.arrival.at, err
		},
	}
}

// endCarrier ends what a carrier has left, which would slow later rows down.
func (f *flow) endCarrier() error {
	err := f.arrival.close()
	f.arrival = nil
	return err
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
	time.Sleep(latencyPause) // what the change causes later counts, too
	after, err := sleepsOf(c.pids...)
	if err != nil {
		return 0, 0, err
	}
	var seen time.Duration
	_, err = await(func() (_ bool, err error) {
		seen, err = arrived()
		return seen != 0, err
	}, pollTime, patience)
	if err == nil && (seen < start || seen > now()) {
		err = fmt.Errorf("a change arrived %v after it was made: was the clock set?", seen-start)
	}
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

// installedAgents starts two agents with state and keyring.
func installedAgents() (*flow, error) {
	f, err := newInstalledFlow(latencyChanges)
	if err != nil {
		return nil, err
	}
	if err := f.start(AgentArgs{Driven: true, ScanInterval: rarely}, AgentArgs{ScanInterval: rarely}); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// latencies are the results of rows latency and busy.
type latencies struct{ agents, installed, pipe, conntrackd carried }

// latencies measures single changes while so many other processes compute. If there are any, the
// installed agents have real-time priority.
func (b *bench) latencies(computing int) (l latencies, err error) {
	p, a, err := b.flows()
	if err != nil {
		return l, err
	}
	f, err := installedAgents()
	if err != nil {
		return l, err
	}
	defer func() { err = errors.Join(err, f.close(), p.endCarrier(), a.endCarrier()) }()
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return l, err
	}
	if computing > 0 {
		if err := errors.Join(f.writer.setRealTime(), f.reader.setRealTime()); err != nil {
			return l, err
		}
	}
	for range computing {
		c := exec.Command("sh", "-c", "while :; do :; done")
		c.Stderr, c.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL} // as other services are
		if err := c.Start(); err != nil {
			return l, err
		}
		defer func() {
			err = errors.Join(err, c.Process.Kill())
			_ = c.Wait() // it was killed
		}()
	}
	all, err := inTurn(min(latencyChanges, b.entries/250), a.carrier("Agent", b.entries), f.carrier("Agent", latencyChanges), p.carrier("PipeWriter", b.entries), t.carrier())
	if err != nil {
		return l, err
	}
	return latencies{all[0], all[1], all[2], all[3]}, nil
}

func latencyRow(b *bench) ([]line, error) {
	l, err := b.latencies(0)
	if err != nil {
		return nil, err
	}
	agents, installed, pipe, conntrackd := l.agents, l.installed, l.pipe, l.conntrackd
	wakes, pipeWakes := percentile(agents.wakes, 50), percentile(pipe.wakes, 50)
	return []line{{
		what: "one change on an idle pair", result: agents.String(), yardstick: "conntrackd: " + conntrackd.String(), ratio: agents.times(conntrackd, 50),
		goal: fmt.Sprint(latencyGoal, " times, p50 and p99"), met: agents.within(latencyGoal, conntrackd, 50) && agents.within(latencyGoal, conntrackd, 99),
		why: "the kernel's wake-ups and the packet, as in the bare pipe, take about as long as conntrackd; a turn on each host comes on top",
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
func busyRow(b *bench) ([]line, error) {
	l, err := b.latencies(runtime.NumCPU())
	if err != nil {
		return nil, err
	}
	return []line{{
		what: "one change, every core busy", result: l.agents.String(), yardstick: "bare pipe: " + l.pipe.String(), ratio: l.agents.times(l.pipe, 99),
		why: "without real-time priority, a thread can wait for the next tick of the scheduler: 4 ms at 250 Hz",
	}, {
		what: "  real-time, with state and keyring", result: l.installed.String(), yardstick: "conntrackd: " + l.conntrackd.String(), ratio: l.installed.times(l.conntrackd, 99),
		goal: "p99 " + busyGoal.String(), met: percentile(l.installed.took, 99) <= busyGoal,
	}}, nil
}

// percentile returns a percentile of what is sorted.
func percentile[T any](sorted []T, p int) T {
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}
