//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	sustainedFor   = 5 * time.Minute
	sustainedTrial = 2 * churnLife
	sustainedFrom  = 20_000 // connections a second
)

// sustainedRow finds the highest rate of connections that two agents carry for minutes, and
// likewise two conntrackd. The load takes its CPU from the same cores.
func sustainedRow(b *bench) ([]line, error) {
	agents, err := highestRate(func(rate uint64, length time.Duration) error {
		cost, err := b.carry(churn{rate, churnLife, length}, &AgentArgs{Driven: true, ScanInterval: usualScans})
		if early, late := cost.resident[0], cost.resident[1]; err == nil && length == sustainedFor && late > early+early/5 {
			return fmt.Errorf("%w: at %d a second, memory grows from %s to %s", errBehind, rate, size(uint64(early)), size(uint64(late)))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	tracked, err := highestRate(track)
	if err != nil {
		return nil, err
	}
	return []line{{
		what: "connections for five minutes", result: fmt.Sprintf("%d k/s, at most %v late", agents/1000, churnLag),
		yardstick: fmt.Sprintf("conntrackd: %d k/s", tracked/1000), ratio: ratio(float64(agents), float64(tracked)), goal: ">= 3", met: agents >= 3*tracked,
	}}, nil
}

// highestRate doubles the rate while short trials succeed. It then takes three quarters of the rate
// until a long run does.
func highestRate(try func(rate uint64, length time.Duration) error) (uint64, error) {
	for rate, length := uint64(sustainedFrom), sustainedTrial; ; {
		switch err := try(rate, length); {
		case err == nil && length == sustainedTrial:
			rate *= 2
		case errors.Is(err, errBehind) && rate > sustainedFrom/10:
			fmt.Fprintln(os.Stderr, "   ", err)
			rate, length = rate*3/4, sustainedFor
		default:
			return rate, err
		}
	}
}

// track passes flows through two conntrackd. They time out after a second, because the size of the
// kernel's table is a setting of the whole machine.
func track(rate uint64, length time.Duration) error {
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return err
	}
	if err := os.WriteFile(udpTimeout, []byte("1"), 0); err != nil {
		return err
	}
	return churn{rate: rate, length: length}.run(func(first, end uint64) error { return t.open(int(end - first)) }, func(connection uint64) (bool, error) {
		inserted, err := t.inserted()
		return inserted > connection, err
	})
}

// inserted returns how many flows the kernel of the other namespace has got so far.
func (t *tracking) inserted() (sum uint64, err error) {
	text, err := os.ReadFile(t.counts.Name())
	if err != nil {
		return 0, err
	}
	head, cpus, _ := strings.Cut(string(text), "\n")
	column := slices.Index(strings.Fields(head), "insert")
	if column < 0 {
		return 0, fmt.Errorf("%s has no column insert", t.counts.Name())
	}
	for cpu := range strings.Lines(cpus) {
		n, err := strconv.ParseUint(strings.Fields(cpu)[column], 16, 64)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
