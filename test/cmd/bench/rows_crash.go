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

	crashScanGoalPercent  = 0.5
	crashHooksGoalPercent = 0.2
	// controlLossPercent is the least loss without replication. It is below 100 because a busy client
	// can read a connection's last echo long after the cut.
	controlLossPercent = 90
)

// crashes sums up the rounds of one kind of firewall.
type crashes struct {
	lost, open   int
	lostByRound  []int
	cpu, elapsed time.Duration // of the active host's replicator, under traffic
	capture      string
}

func (c *crashes) lostPercent() float64 { return 100 * float64(c.lost) / float64(c.open) }

func (c *crashes) cpuPercent() float64 { return 100 * c.cpu.Seconds() / c.elapsed.Seconds() }

func (c *crashes) String() string {
	return fmt.Sprintf("%d of %d (%.2f %%)", c.lost, c.open, c.lostPercent())
}

// crashRow measures how many open connections a crash of the active firewall loses, beside conntrackd.
func crashRow(b *bench) ([]line, error) {
	brief := traffic{longest: 2 * time.Second, timeout: 2 * time.Second}
	load, rounds := traffic{longest: 10 * time.Second, timeout: 8 * time.Second}, crashRounds
	if b.entries < fullEntries {
		load, rounds = brief, 1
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
	return []line{loss, control, {
		what:      "  CPU on the active host",
		result:    fmt.Sprintf("%.1f %% of a core", agents.cpuPercent()),
		yardstick: fmt.Sprintf("conntrackd: %.1f %%", conntrackd.cpuPercent()),
		ratio:     ratio(agents.cpuPercent(), conntrackd.cpuPercent()),
		goal:      "<= 2",
		met:       agents.cpuPercent() <= 2*conntrackd.cpuPercent(),
	}}, nil
}

// round adds one crash, in a new topology.
func (c *crashes) round(install firewalls, replicate bool, load traffic) error {
	t := new(topology)
	defer t.close()
	if err := t.build(); err != nil {
		return err
	}
	active, err := install(t, replicate)
	if err != nil {
		return err
	}
	c.capture = active.capture
	if err := serveEchoes(t); err != nil {
		return err
	}
	finish := load.start(t.client)
	defer finish()
	// The number of open connections is steady after the longest lifetime. The random part keeps the
	// cut independent of the agent's scans.
	if err := c.watchCPU(active, load.longest+rand.N(time.Second)); err != nil {
		return err
	}
	if err := t.cutActive(); err != nil {
		return err
	}
	if replicate {
		_ = active.process.Kill() // close waits for the process
	}
	time.Sleep(crashOutage)
	moved := now()
	if err := t.routeThrough(backupHost); err != nil {
		return err
	}
	return c.count(finish(), moved)
}

// watchCPU sleeps, and adds the CPU time that the replicator has used meanwhile.
func (c *crashes) watchCPU(r replicator, d time.Duration) error {
	if r.process == nil {
		time.Sleep(d)
		return nil
	}
	before, err := cpuOf(r.process.Pid)
	if err != nil {
		return err
	}
	time.Sleep(d)
	after, err := cpuOf(r.process.Pid)
	c.cpu, c.elapsed = c.cpu+after-before, c.elapsed+d
	return err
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
