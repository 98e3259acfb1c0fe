//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const (
	wakesWatch  = 20 * time.Second // how long each state is watched
	wakesSettle = 5 * time.Second  // before that
	wakesWrites = 100              // a second, under load
)

// wakesCost is what a host does in a second.
type wakesCost struct {
	Interrupts float64 // of all CPUs
	WakeUps    float64 // of all CPUs, from being idle
	CPU        float64 // of the agent, in cores
}

// wakesCosts are those of one kernel.
type wakesCosts struct {
	Linux          string    // its version: 6.12
	Bare, BareLoad wakesCost // without an agent
	Idle, Load     wakesCost // one agent, which no other member has joined
	Member         wakesCost // the same agent, idle again, and another one in sync with it on the same host
}

// serveWakes measures wakesCosts and prints them.
func serveWakes(out io.Writer) error {
	costs, err := measureWakes()
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(costs)
}

func measureWakes() (c wakesCosts, err error) {
	cmdline, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return c, fmt.Errorf("read the kernel's command line: %w", err)
	}
	if !strings.Contains(" "+string(cmdline), " lab.name=") {
		return c, fmt.Errorf("role %s changes a setting of the whole machine, so it needs a guest; unset %s and use -run wakes", roleWakes, role)
	}
	const counting = "/proc/sys/kernel/sched_schedstats"
	if err := os.WriteFile(counting, []byte("1"), 0); err != nil {
		return c, fmt.Errorf("have the kernel count how often CPUs wake up: %w", err)
	}
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil {
		return c, fmt.Errorf("read the kernel's version: %w", err)
	}
	c.Linux = strings.Join(strings.SplitN(unix.ByteSliceToString(name.Release[:]), ".", 3)[:2], ".")
	if err := rlimit.RemoveMemlock(); err != nil { // Linux 5.10
		return c, err
	}
	var maps [2]*kernelMap
	for i := range maps {
		if maps[i], err = newKernelMap(hookKeys); err != nil {
			return c, err
		}
		defer maps[i].close()
	}
	if c.Bare, err = watchWakes(0, maps[0], 0); err != nil {
		return c, err
	}
	if c.BareLoad, err = watchWakes(0, maps[0], wakesWrites); err != nil {
		return c, err
	}
	agents, err := startPair()
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, agents.close()) }()
	var address string
	if err := agents.writer.call("Agent.Start", AgentArgs{Node: "measured", Target: maps[0].target(), ScanInterval: rarely}, &address); err != nil {
		return c, err
	}
	if err := awaitHooks(agents.writer); err != nil {
		return c, err
	}
	pid := agents.writer.command.Process.Pid
	if c.Idle, err = watchWakes(pid, maps[0], 0); err != nil {
		return c, err
	}
	if c.Load, err = watchWakes(pid, maps[0], wakesWrites); err != nil {
		return c, err
	}
	if err := agents.reader.call("Agent.Start", AgentArgs{Node: "other", Target: maps[1].target(), Join: address, ScanInterval: rarely}, new(string)); err != nil {
		return c, err
	}
	if err := awaitHooks(agents.reader); err != nil {
		return c, err
	}
	if err := (&flow{pair: agents}).awaitSync(); err != nil {
		return c, err
	}
	c.Member, err = watchWakes(pid, maps[0], 0)
	return c, err
}

// awaitHooks returns when an agent captures changes by hooks.
func awaitHooks(p *process) error {
	var s node.Status
	for began := time.Now(); time.Since(began) < patience; time.Sleep(time.Second) {
		if err := p.call("Agent.Status", None{}, &s); err != nil {
			return err
		}
		if s.Maps[0].Capture == string(mapwatch.ModeFexit) {
			return nil
		}
	}
	return fmt.Errorf("no hooks after %v: %s", patience, s.Maps[0].Capture)
}

// watchWakes returns what this host does while a program writes m so many times a
// second. pid is that of the agent; 0: there is none.
func watchWakes(pid int, m *kernelMap, writes int) (c wakesCost, err error) {
	stop, written := make(chan struct{}), make(chan error, 1)
	go func() { written <- m.writeSteadily(writes, stop) }()
	defer func() {
		close(stop)
		err = errors.Join(err, <-written)
	}()
	time.Sleep(wakesSettle)
	began := time.Now()
	before, err := readWakes(pid)
	if err != nil {
		return c, err
	}
	time.Sleep(wakesWatch)
	after, err := readWakes(pid)
	took := time.Since(began).Seconds()
	return wakesCost{
		Interrupts: (after.Interrupts - before.Interrupts) / took,
		WakeUps:    (after.WakeUps - before.WakeUps) / took,
		CPU:        (after.CPU - before.CPU) / took,
	}, err
}

// writeSteadily updates one key after the other until stop is closed.
func (k *kernelMap) writeSteadily(perSecond int, stop <-chan struct{}) error {
	if perSecond == 0 {
		return nil
	}
	ticker := time.NewTicker(time.Second / time.Duration(perSecond))
	defer ticker.Stop()
	for n := uint64(0); ; n++ {
		select {
		case <-stop:
			return nil
		case <-ticker.C:
		}
		key, value := driven(n, hookKeys)
		if err := k.m.Put(&key, &value); err != nil {
			return fmt.Errorf("write a map: %w", err)
		}
	}
}

// readWakes returns the sums since the host or the agent was started.
func readWakes(pid int) (c wakesCost, err error) {
	text, err := os.ReadFile("/proc/interrupts")
	if err != nil {
		return c, fmt.Errorf("count interrupts: %w", err)
	}
	head, lines, _ := strings.Cut(string(text), "\n")
	cpus := len(strings.Fields(head))
	for line := range strings.Lines(lines) {
		fields := strings.Fields(line)
		for _, field := range fields[1:min(1+cpus, len(fields))] {
			if n, err := strconv.ParseFloat(field, 64); err == nil { // some lines have fewer numbers
				c.Interrupts += n
			}
		}
	}
	if c.WakeUps, err = readIdled(); err != nil || pid == 0 {
		return c, err
	}
	cpu, err := cpuOf(pid)
	if err != nil {
		return c, err
	}
	c.CPU = cpu.Seconds()
	return c, nil
}

// readIdled returns how often the CPUs had nothing left to do: each time, something woke one up
// before.
func readIdled() (n float64, err error) {
	text, err := os.ReadFile("/proc/schedstat")
	if err != nil {
		return 0, fmt.Errorf("count wake-ups: %w", err)
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 4 && strings.HasPrefix(fields[0], "cpu") {
			idled, err := strconv.ParseFloat(fields[4], 64)
			if err != nil {
				return 0, fmt.Errorf("count wake-ups: %w", err)
			}
			n += idled
		}
	}
	return n, nil
}
