//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// The programs of modeLeast are the kernel's share. The hooks may take this many times as much.
	unwatchedGoal = 1.05
	watchedGoal   = 1.15
)

// hooksRow measures what the capture programs add to an update of a hash map or an array, watched
// or not. It counts instructions, because times under emulation mean little.
func hooksRow(*bench) ([]line, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	costs, err := hooksInGuest(ctx)
	if err != nil {
		return nil, err
	}
	var lines []line
	for _, s := range hookStates() {
		if s.mode == "" {
			continue
		}
		what, times, noun := string(s.mode), unwatchedGoal, "map"
		if s.array {
			noun = "array"
		}
		switch {
		case s.mode == modeNothing || s.mode == modeTwo || s.mode == modeFullRing:
		case s.watched:
			what, times = what+": this "+noun+" is watched", watchedGoal
		default:
			what += ": another " + noun + " is watched"
		}
		for _, way := range hookWays() {
			bare, hooked := costs.of(way, hookState{array: s.array}), costs.of(way, s)
			l := line{
				what:      what,
				result:    fmt.Sprintf("%s: %.0f instructions", way, hooked),
				yardstick: fmt.Sprintf("no hooks: %.0f", bare),
				ratio:     ratio(hooked, bare),
			}
			if s.mode == mapwatch.ModeFexit && !s.array {
				kernel := costs.of(way, hookState{mode: modeLeast, watched: s.watched})
				l.goal, l.met = fmt.Sprintf("%.2f times the least programs: %.0f", times, times*kernel), hooked <= times*kernel
				if way == wayProgram {
					l.why = "the least programs do only what the kernel forces on any capture"
				}
			}
			if s.mode == modeFullRing {
				recorded := costs.of(way, hookState{mode: mapwatch.ModeFexit, watched: true})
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
