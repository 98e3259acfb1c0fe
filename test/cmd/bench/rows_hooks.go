//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/lab"
)

const (
	hookKernel = "6.12" // of the guest

	// The programs of modeLeast are the kernel's share. The hooks may take this many times as much.
	unwatchedGoal = 1.05
	watchedGoal   = 1.15
)

// hooksRow measures what the capture programs add to a program that writes a hash map, watched or
// not. It counts instructions, because times under emulation mean little.
func hooksRow(*bench) ([]line, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var costs hookCosts
	if err := inGuest(ctx, lab.HostConfig{Kernel: hookKernel, ByInstructions: true}, roleHooks, &costs); err != nil {
		return nil, err
	}
	var lines []line
	for _, s := range hookStates() {
		if s.mode == "" {
			continue
		}
		what, times := string(s.mode), unwatchedGoal
		switch {
		case s.mode == modeNothing || s.mode == modeTwo || s.mode == modeFullRing:
		case s.watched:
			what, times = what+": this map is watched", watchedGoal
		default:
			what += ": another map is watched"
		}
		for _, way := range hookWays() {
			bare, hooked := costs.of(way, hookState{}), costs.of(way, s)
			l := line{
				what:      what,
				result:    fmt.Sprintf("%s: %.0f instructions", way, hooked),
				yardstick: fmt.Sprintf("no hooks: %.0f", bare),
				ratio:     ratio(hooked, bare),
			}
			if s.mode == mapwatch.ModeFexit {
				kernel := costs.of(way, hookState{modeLeast, s.watched})
				l.goal, l.met = fmt.Sprintf("%.2f times the least programs: %.0f", times, times*kernel), hooked <= times*kernel
				if way == wayProgram {
					l.why = "the least programs do only what the kernel forces on any capture"
				}
			}
			if s.mode == modeFullRing {
				recorded := costs.of(way, hookState{mapwatch.ModeFexit, true})
				l.goal, l.met = fmt.Sprintf("less than a recorded update: %.0f", recorded), hooked < recorded
			}
			lines = append(lines, l)
		}
	}
	if costs.Dropped > 0 {
		lines = append(lines, line{what: "  records that found the ring full", result: fmt.Sprint(costs.Dropped)})
	}
	return lines, nil
}
