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

	// 420 and 700 instructions for an update by a program, which takes 320 without hooks.
	unwatchedGoal = 1.3
	watchedGoal   = 2.2
)

// hooksRow measures what the capture programs add to a program that writes a hash map, watched or
// not. It counts instructions, because times under emulation mean little.
func hooksRow(*bench) ([]line, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var costs hookCosts
	// Its nanoseconds are instructions.
	if err := inGuest(ctx, lab.HostConfig{Kernel: hookKernel, ByInstructions: true}, roleHooks, &costs); err != nil {
		return nil, err
	}
	var lines []line
	for _, s := range hookStates() {
		if s.mode == "" {
			continue
		}
		what, goal := string(s.mode), unwatchedGoal
		switch isLeast := s.mode == modeNothing || s.mode == modeCopy; {
		case isLeast:
		case s.watched:
			what, goal = what+": this map is watched", watchedGoal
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
				l.goal, l.met = fmt.Sprintf("<= %.1f", goal), hooked <= goal*bare
			}
			lines = append(lines, l)
		}
	}
	if costs.Dropped > 0 {
		lines = append(lines, line{what: "  records that found the ring full", result: fmt.Sprint(costs.Dropped)})
	}
	return lines, nil
}
