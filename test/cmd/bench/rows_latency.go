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
	latencyGoal    = 1.6
	latencyCPUGoal = 2.4
	wakesGoal      = 5
	busyGoal       = 3 * time.Millisecond
)

// carrier takes single changes from one host to another one.
type carrier struct {
	pids []int // of both ends
	// next prepares a change. This process then makes it, as a packet would. arrived returns
	// when the other kernel had it; 0: not yet.
	next func() (change func() error, arrived func() (time.Duration, error), err error)
}

// carried is how long each change took, how much CPU time both ends used for it, and how many threads
// woke up: all sorted.
type carried struct {
	took, cpu []time.Duration
	wakes     []uint64
}

// carriage is what one change cost.
type carriage struct {
	took, cpu time.Duration
	wakes     uint64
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

// usage returns the CPU time and the wake-ups of both ends so far.
func (c carrier) usage() (u carriage, err error) {
	if u.cpu, err = cpuOf(c.pids...); err == nil {
		u.wakes, err = sleepsOf(c.pids...)
	}
	return u, err
}

// carryOne measures one change. The clock starts before the change is made.
func (c carrier) carryOne() (carriage, error) {
	change, arrived, err := c.next()
	if err != nil {
		return carriage{}, err
	}
	time.Sleep(latencyPause / 2)
	before, err := c.usage()
	if err != nil {
		return carriage{}, err
	}
	time.Sleep(latencyPause / 5)
	start := now()
	if err := change(); err != nil {
		return carriage{}, err
	}
	time.Sleep(latencyPause) // what the change causes later counts, too
	after, err := c.usage()
	if err != nil {
		return carriage{}, err
	}
	var seen time.Duration
	_, err = await(func() (_ bool, err error) {
		seen, err = arrived()
		return seen != 0, err
	}, pollTime, patience)
	if err == nil && (seen < start || seen > now()) {
		err = fmt.Errorf("a change arrived %v after it was made: was the clock set?", seen-start)
	}
	return carriage{took: seen - start, cpu: after.cpu - before.cpu, wakes: after.wakes - before.wakes}, err
}

// inTurn measures the carriers change by change, so that all meet the same noise.
func inTurn(changes uint64, carriers ...carrier) ([]carried, error) {
	all := make([]carried, len(carriers))
	for range changes {
		for i, c := range carriers {
			one, err := c.carryOne()
			if err != nil {
				return nil, err
			}
			all[i].took = append(all[i].took, one.took)
			all[i].cpu = append(all[i].cpu, one.cpu)
			all[i].wakes = append(all[i].wakes, one.wakes)
		}
	}
	for _, c := range all {
		slices.Sort(c.took)
		slices.Sort(c.cpu)
		slices.Sort(c.wakes)
	}
	return all, nil
}

// idleAgents starts two agents whose map has the given fields.
func idleAgents(fields string) (*flow, error) {
	f, err := newFlow(latencyChanges)
	if err != nil {
		return nil, err
	}
	if err := f.start(AgentArgs{Driven: true, Fields: fields, ScanInterval: rarely}, AgentArgs{Fields: fields, ScanInterval: rarely}); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// latencies measures single changes while so many other processes compute. It returns the results of
// the agents, the bare pipe, conntrackd and the further carriers, in that order.
func (b *bench) latencies(computing int, further ...carrier) (_ []carried, err error) {
	p, a, err := b.flows()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.endCarrier(), a.endCarrier()) }()
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return nil, err
	}
	for range computing {
		c := exec.Command("sh", "-c", "while :; do :; done")
		c.Stderr, c.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL} // as other services are
		if err := c.Start(); err != nil {
			return nil, err
		}
		defer func() {
			err = errors.Join(err, c.Process.Kill())
			_ = c.Wait() // it was killed
		}()
	}
	carriers := []carrier{a.carrier("Agent", b.entries), p.carrier("PipeWriter", b.entries), t.carrier()}
	return inTurn(min(latencyChanges, b.entries/250), append(carriers, further...)...)
}

func latencyRow(b *bench) (_ []line, err error) {
	// Only the count of wake-ups shows an ordinary system call on the path of a change with fields.
	f, err := idleAgents("value[8:16]: time\nvalue[16:24]: local")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.endCarrier(), f.close()) }()
	all, err := b.latencies(0, f.carrier("Agent", latencyChanges))
	if err != nil {
		return nil, err
	}
	agents, pipe, conntrackd := all[0], all[1], all[2]
	fieldWakes := percentile(all[3].wakes, 50)
	cpu, conntrackdCPU := percentile(agents.cpu, 50), percentile(conntrackd.cpu, 50)
	wakes, pipeWakes := percentile(agents.wakes, 50), percentile(pipe.wakes, 50)
	return []line{{
		what: "one change on an idle pair", result: agents.String(), yardstick: "conntrackd: " + conntrackd.String(), ratio: agents.times(conntrackd, 50),
		goal: fmt.Sprint(latencyGoal, " times, p50"), met: agents.within(latencyGoal, conntrackd, 50),
		why: "the kernel's wake-ups and the packet, as in the bare pipe, take about as long as conntrackd; an iteration of cold code on each host comes on top",
	}, {
		what: "  beside the bare pipe", result: agents.String(), yardstick: pipe.String(), ratio: agents.times(pipe, 50),
	}, {
		what: "  CPU of both ends", result: "p50 " + ms(cpu), yardstick: "conntrackd: p50 " + ms(conntrackdCPU), ratio: ratio(cpu.Seconds(), conntrackdCPU.Seconds()),
		goal: fmt.Sprint(latencyCPUGoal, " times"), met: cpu.Seconds() <= latencyCPUGoal*conntrackdCPU.Seconds(),
	}, {
		what: "  threads that woke up", result: fmt.Sprintf("p50 %d", wakes), yardstick: fmt.Sprintf("bare pipe: p50 %d", pipeWakes),
		ratio: ratio(float64(wakes), float64(pipeWakes)),
		goal:  fmt.Sprint("<= ", wakesGoal), met: wakes <= wakesGoal,
	}, {
		what: "  the same, in a map with fields", result: fmt.Sprintf("p50 %d", fieldWakes), yardstick: fmt.Sprintf("without: p50 %d", wakes),
		ratio: ratio(float64(fieldWakes), float64(wakes)),
		goal:  fmt.Sprint("<= ", wakesGoal), met: fieldWakes <= wakesGoal,
	}}, nil
}

// busyRow is latencyRow while other processes compute on every core.
func busyRow(b *bench) (_ []line, err error) {
	f, err := idleAgents("")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	if err := errors.Join(f.writer.setRealTime(), f.reader.setRealTime()); err != nil {
		return nil, err
	}
	all, err := b.latencies(runtime.NumCPU(), f.carrier("Agent", latencyChanges))
	if err != nil {
		return nil, err
	}
	agents, pipe, conntrackd, realTime := all[0], all[1], all[2], all[3]
	return []line{{
		what: "one change, every core busy", result: agents.String(), yardstick: "bare pipe: " + pipe.String(), ratio: agents.times(pipe, 99),
		why: "without real-time priority, a thread can wait for the next tick of the scheduler: 4 ms at 250 Hz",
	}, {
		what: "  with real-time priority", result: realTime.String(), yardstick: "conntrackd: " + conntrackd.String(), ratio: realTime.times(conntrackd, 99),
		goal: "p99 " + busyGoal.String(), met: percentile(realTime.took, 99) <= busyGoal,
	}}, nil
}

// percentile returns a percentile of what is sorted.
func percentile[T any](sorted []T, p int) T {
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}
