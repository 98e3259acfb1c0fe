//go:build linux

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	crashRounds = 4
	// crashOutage is the time from the cut until routes move. It lets the client notice every
	// handshake that the active host has completed.
	crashOutage = 100 * time.Millisecond

	// crashIdle is how long the daemons are watched before any traffic, after as much time to settle.
	crashIdle = 5 * time.Second

	crashScanGoalPercent  = 0.5
	crashHooksGoalPercent = 0.2
	// controlLossPercent is the least loss without replication. It is below 100 because a busy client
	// can read a connection's last echo long after the cut.
	controlLossPercent = 90
)

// crashes sums up the rounds of one kind of firewall.
type crashes struct {
	lost, open  int
	lostByRound []int
	cpu         daemonCPU // under traffic
	capture     string
}

func (c *crashes) lostPercent() float64 { return 100 * float64(c.lost) / float64(c.open) }

func (c *crashes) String() string {
	return fmt.Sprintf("%d of %d (%.2f %%)", c.lost, c.open, c.lostPercent())
}

// crashRow measures how many open connections a crash of the active firewall loses, beside conntrackd.
// Further lines divide the CPU time up: an idle agent has only regular scans and membership, and an
// agent with a scan interval has no quick scans and sends changes in batches.
func crashRow(b *bench) ([]line, error) {
	brief := traffic{longest: 2 * time.Second, timeout: 2 * time.Second}
	load, rounds, idleFor := traffic{longest: 10 * time.Second, timeout: 8 * time.Second}, crashRounds, crashIdle
	if b.entries < fullEntries {
		load, rounds, idleFor = brief, 1, time.Second
	}
	var agents, conntrackd, bpfAlone, netfilterAlone crashes
	if err := errors.Join(bpfAlone.round(bpfFirewalls, false, brief), netfilterAlone.round(netfilterFirewalls, false, brief)); err != nil {
		return nil, err
	}
	control := line{what: "  without replication", result: bpfAlone.String(), yardstick: "nftables: " + netfilterAlone.String()}
	if min(bpfAlone.lostPercent(), netfilterAlone.lostPercent()) < controlLossPercent {
		return []line{control}, errors.New("connections survive without replication; check that both firewalls drop unknown connections")
	}
	for range rounds {
		if err := errors.Join(agents.round(bpfFirewalls, true, load), conntrackd.round(netfilterFirewalls, true, load)); err != nil {
			return nil, err
		}
	}
	var batched crashes
	eachSecond := func(t *topology, replicate bool) (replicator, error) {
		return scannedFirewalls(t, replicate, time.Second)
	}
	if err := batched.round(eachSecond, true, load); err != nil {
		return nil, err
	}
	idle, err := idleCPU(idleFor)
	if err != nil {
		return nil, err
	}
	loss := line{
		what:      "crash, open connections lost",
		result:    fmt.Sprintf("%v, capture by %s", &agents, agents.capture),
		yardstick: "conntrackd: " + conntrackd.String(),
		why:       fmt.Sprintf("by round: %v; conntrackd: %v", agents.lostByRound, conntrackd.lostByRound),
	}
	// A larger share of brief connections is young, so the goals do not apply to them.
	if load != brief {
		goal := crashHooksGoalPercent
		if agents.capture == string(mapwatch.ModeScan) {
			goal = crashScanGoalPercent
		}
		loss.goal, loss.met = fmt.Sprintf("<= %.1f %%", goal), agents.lostPercent() <= goal
	}
	cpuLine := func(what string, ours daemonCPU, host int) line {
		percent, theirs := ours.percent(host), conntrackd.cpu.percent(host)
		return line{what: what, result: fmt.Sprintf("%.1f %% of a core", percent),
			yardstick: fmt.Sprintf("conntrackd under traffic: %.1f %%", theirs), ratio: ratio(percent, theirs)}
	}
	active := cpuLine("  CPU on the active host", agents.cpu, activeHost)
	active.goal, active.met = "<= 1", agents.cpu.percent(activeHost) <= conntrackd.cpu.percent(activeHost)
	other := cpuLine("  CPU on the other host", agents.cpu, backupHost)
	other.goal, other.met = "<= 0.9", agents.cpu.percent(backupHost) <= 0.9*conntrackd.cpu.percent(backupHost)
	scanned := cpuLine("  the same, one scan a second", batched.cpu, activeHost)
	scanned.why = fmt.Sprintf("a crash then loses %v", &batched)
	return []line{loss, control, active, scanned,
		cpuLine("  the same, without traffic", idle, activeHost),
		other,
	}, nil
}

// idleCPU measures the agents of two firewalls that get no traffic.
func idleCPU(length time.Duration) (c daemonCPU, err error) {
	t := new(topology)
	defer t.close()
	if err := t.build(); err != nil {
		return c, err
	}
	agents, err := bpfFirewalls(t, true)
	if err != nil {
		return c, err
	}
	time.Sleep(length)
	err = c.watch(agents, length)
	return c, err
}

// round adds one crash, in a new topology.
func (c *crashes) round(install firewalls, replicate bool, load traffic) error {
	t := new(topology)
	defer t.close()
	if err := t.build(); err != nil {
		return err
	}
	daemons, err := install(t, replicate)
	if err != nil {
		return err
	}
	c.capture = daemons.capture
	if err := serveEchoes(t); err != nil {
		return err
	}
	finish := load.start(t.client)
	defer finish()
	// The number of open connections is steady after the longest lifetime. The random part keeps the
	// cut independent of the agent's scans.
	if err := c.cpu.watch(daemons, load.longest+rand.N(time.Second)); err != nil {
		return err
	}
	if err := t.cutActive(); err != nil {
		return err
	}
	if replicate {
		_ = daemons.processes[activeHost].Kill() // close waits for the process
	}
	time.Sleep(crashOutage)
	moved := now()
	if err := t.routeThrough(backupHost); err != nil {
		return err
	}
	return c.count(finish(), moved)
}

// daemonCPU is the CPU time that the daemon of each host has used while it was watched.
type daemonCPU struct {
	used    [2]time.Duration
	elapsed time.Duration
}

// percent returns the share of a core that a host's daemon has used.
func (c daemonCPU) percent(host int) float64 {
	return 100 * c.used[host].Seconds() / c.elapsed.Seconds()
}

// watch sleeps, and adds the CPU time that the daemons have used meanwhile.
func (c *daemonCPU) watch(r replicator, d time.Duration) error {
	before, err := r.cpu()
	if err != nil {
		return err
	}
	time.Sleep(d)
	after, err := r.cpu()
	for host := range c.used {
		c.used[host] += after[host] - before[host]
	}
	c.elapsed += d
	return err
}

// cpu returns the CPU time of each host's daemon so far, or zero without replication.
func (r replicator) cpu() (used [2]time.Duration, err error) {
	for host, p := range r.processes {
		if p != nil && err == nil {
			used[host], err = cpuOf(p.Pid)
		}
	}
	return used, err
}

// count adds the connections that were open when the routes moved.
func (c *crashes) count(outcomes []*outcome, moved time.Duration) error {
	lost, open := 0, 0
	for _, o := range outcomes {
		if o.ended < moved && o.err != nil {
			return fmt.Errorf("a connection failed before the failover: %w; check the firewall and the machine's load", o.err)
		}
		if o.opened != 0 && o.opened < moved && moved <= o.ended {
			open++
			if o.err != nil {
				lost++
			}
		}
	}
	if open == 0 {
		return errors.New("no connection was open at the crash; check the firewall and the machine's load")
	}
	c.lost, c.open, c.lostByRound = c.lost+lost, c.open+open, append(c.lostByRound, lost)
	return nil
}
