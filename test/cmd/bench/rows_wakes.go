//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/test/lab"
)

// wakesRow measures how often an agent with hooks wakes the CPUs of its host, on
// each kernel.
func wakesRow(*bench) (lines []line, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, kernel := range wakesKernels() {
		var c wakesCosts
		// Grace periods are to interrupt CPUs as often as on real hosts.
		host := lab.HostConfig{Kernel: kernel, Words: "rcupdate.rcu_expedited=0"}
		if err := inGuest(ctx, host, roleWakes, &c); err != nil {
			return lines, err
		}
		for _, l := range []struct {
			what        string
			agent, bare wakesCost
		}{
			{"idle agent, Linux " + c.Linux, c.Idle, c.Bare},
			{fmt.Sprintf("  %d writes a second", wakesWrites), c.Load, c.BareLoad},
			{"  idle, with another member", c.Member, c.Bare},
		} {
			lines = append(lines, line{
				what:      l.what,
				result:    fmt.Sprintf("%.1f wake-ups, %.0f interrupts a second; %.1f %% CPU", l.agent.WakeUps, l.agent.Interrupts, 100*l.agent.CPU),
				yardstick: fmt.Sprintf("no agent: %.1f wake-ups, %.0f interrupts a second", l.bare.WakeUps, l.bare.Interrupts),
			})
		}
	}
	return lines, nil
}

func wakesKernels() []string { return []string{"5.10", "6.1", "6.12", "6.18", "newest"} }
