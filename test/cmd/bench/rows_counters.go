//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/upgrade"
)

const (
	// In one countingPass, each client sends one packet to each host, so a tenth count each second.
	countingPass = 10 * time.Second
	countingTick = 100 * time.Millisecond
	countingGoal = 1.2
)

// countingCost is what two agents use during a pass, or the sum of several passes.
type countingCost struct {
	cpu             time.Duration
	resident, bytes uint64 // resident is the mean over the pass.
}

// countersRow measures agents of this tree and of the last release while programs on two hosts count
// the packets of the same clients.
func countersRow(b *bench) ([]line, error) {
	const release, tree = 0, 1
	turns := []int{release, tree, tree, release} // In this order, a drifting machine favours neither.
	clients := uint32(b.entries / 10)
	var sums [2]countingCost
	if err := withPrograms(context.Background(), func(folder string, programs [2]string) error {
		for turn, i := range turns {
			c, err := counting(programs[i], filepath.Join(folder, fmt.Sprint(turn)), clients)
			if err != nil {
				return fmt.Errorf("%s: %w", filepath.Base(programs[i]), err)
			}
			sums[i] = countingCost{sums[i].cpu + c.cpu, sums[i].resident + c.resident, sums[i].bytes + c.bytes}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	passes := float64(len(turns) / 2)
	seconds := passes * countingPass.Seconds()
	compare := func(what string, of func(countingCost) float64, text func(float64) string) line {
		ours, theirs := of(sums[tree]), of(sums[release])
		return line{what: what, result: text(ours), yardstick: "last release: " + text(theirs), ratio: ratio(ours, theirs),
			goal: fmt.Sprint(countingGoal, " times the last release"), met: ours <= countingGoal*theirs}
	}
	return []line{
		compare(fmt.Sprintf("%d clients count, CPU", clients), func(c countingCost) float64 { return c.cpu.Seconds() / seconds },
			func(cores float64) string { return fmt.Sprintf("%.1f %% of a core", 100*cores) }),
		compare("  resident memory of an agent", func(c countingCost) float64 { return float64(c.resident) / passes / 2 },
			func(bytes float64) string { return size(uint64(bytes)) }),
		compare("  traffic", func(c countingCost) float64 { return float64(c.bytes) / seconds },
			func(bytes float64) string { return size(uint64(bytes)) + "/s" }),
	}, nil
}

// withPrograms builds the last release and this tree, in that order, into a folder that lasts for the
// duration of use.
func withPrograms(ctx context.Context, use func(folder string, programs [2]string) error) error {
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	var programs [2]string
	for i, commit := range []string{upgrade.Previous(), ""} {
		if programs[i], err = agenttest.Build(ctx, folder, commit); err != nil {
			return err
		}
	}
	return use(folder, programs)
}

// counting runs two agents of a program in a new folder, and measures the second of two passes. After
// the first pass, each client has counts of both hosts. It fails unless all sums end exact.
func counting(program, folder string, clients uint32) (c countingCost, err error) {
	unmount, err := mountBPFFS(filepath.Join(folder, "bpf"))
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, unmount()) }()
	var hosts [2]countingHost
	for i := range hosts {
		defer hosts[i].close()
		if err := hosts[i].start(program, folder, fmt.Sprint("127.0.0.", i+1), clients); err != nil {
			return c, err
		}
	}
	if out, err := exec.Command(program, "status", "--http", "127.0.0.1:7947", "--members", "2", "--wait", crowdPatience.String()).CombinedOutput(); err != nil {
		return c, fmt.Errorf("wait for the two agents: %w\n%s", err, out)
	}
	const passes = 2
	for range passes {
		if c, err = countOnce(hosts[:], clients); err != nil {
			return c, err
		}
	}
	for _, h := range hosts {
		if _, err := await(func() (bool, error) { return h.allHave(passes*uint64(len(hosts)), clients) }, time.Second, time.Minute); err != nil {
			return c, fmt.Errorf("wait for the exact sums: %w", err)
		}
	}
	return c, nil
}

// countOnce makes and measures one pass.
func countOnce(hosts []countingHost, clients uint32) (c countingCost, err error) {
	used := func() (c countingCost, err error) {
		c.bytes, err = loopbackBytes()
		for _, h := range hosts {
			cpu, cpuErr := cpuOf(h.agent.Process.Pid)
			resident, residentErr := residentBytes(h.agent.Process.Pid, "VmRSS")
			c.cpu, c.resident, err = c.cpu+cpu, c.resident+uint64(resident), errors.Join(err, cpuErr, residentErr)
		}
		return c, err
	}
	before, err := used()
	const ticks = uint64(countingPass / countingTick)
	for tick, client, began := uint64(1), uint32(0), now(); tick <= ticks && err == nil; tick++ {
		for ; uint64(client)*ticks < uint64(clients)*tick; client++ {
			for _, h := range hosts {
				if err := h.program.packet(client); err != nil {
					return c, err
				}
			}
		}
		time.Sleep(began + time.Duration(tick)*countingTick - now())
		var u countingCost
		u, err = used()
		c = countingCost{u.cpu - before.cpu, c.resident + u.resident/ticks, u.bytes - before.bytes}
	}
	return c, err
}

// countingHost is a map with a counter for each client, the program that counts in it, and its agent.
type countingHost struct {
	counters *ebpf.Map
	program  packetProgram
	agent    *exec.Cmd
}

// start starts an agent as the guides do: with state, a keyring and the default scans. The caller
// calls close, even after an error.
func (h *countingHost) start(program, folder, address string, clients uint32) (err error) {
	if h.counters, err = ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 2 * clients}); err != nil {
		return fmt.Errorf("create a map: %w", err)
	}
	keys := make([]uint32, clients)
	for i := range keys {
		keys[i] = uint32(i)
	}
	if _, err := h.counters.BatchUpdate(keys, make([]uint64, clients), nil); err != nil {
		return fmt.Errorf("fill a map: %w", err)
	}
	if h.program, err = newPacketProgram(h.counters, addOne(0)); err != nil {
		return err
	}
	pin := filepath.Join(folder, "bpf", strings.ReplaceAll(address, ".", "_")) // A pin's name cannot have a dot.
	config, keyring := filepath.Join(folder, address+".yaml"), filepath.Join(folder, address+".keyring")
	if err := errors.Join(h.counters.Pin(pin), os.WriteFile(keyring, []byte(strings.Repeat("A", 43)+"=\n"), 0o600),
		os.WriteFile(config, []byte("maps:\n  - name: quota\n    target: "+pin+"\n    fields:\n      value[0:8]: count\n"), 0o600)); err != nil {
		return err
	}
	agent := exec.Command(program, "agent", "--config", config, "--keyring", keyring, "--state-dir", filepath.Join(folder, address),
		"--node", address, "--bind", address, "--http", address+":7947", "--join", "127.0.0.1", "--log-level", "error")
	agent.Stderr, agent.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	if err := agent.Start(); err != nil {
		return fmt.Errorf("start an agent: %w", err)
	}
	h.agent = agent
	return nil
}

func (h *countingHost) close() {
	if h.agent != nil {
		_ = h.agent.Process.Kill() // It may have ended.
		_ = h.agent.Wait()
	}
	h.program.Close()
	h.counters.Close()
}

// allHave reports whether the counter of each client has that sum.
func (h *countingHost) allHave(sum uint64, clients uint32) (bool, error) {
	for client := range clients {
		var has uint64
		if err := h.counters.Lookup(client, &has); err != nil || has != sum {
			return false, err
		}
	}
	return true, nil
}
