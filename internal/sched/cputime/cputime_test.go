package cputime

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

func TestHostCountsWorkAndNoWaits(t *testing.T) {
	const wait, work = 200 * time.Millisecond, 5 * time.Millisecond
	stopwatch := For(new(mapwatch.Host))
	var inner time.Duration
	outer := stopwatch.Measure(func() {
		time.Sleep(wait)
		for inner < work {
			inner += stopwatch.Measure(func() {})
		}
	})
	if outer < inner || outer >= wait {
		t.Errorf("a wait of %v and work of %v count as %v", wait, inner, outer)
	}
}

func TestSimulationKeepsItsClock(t *testing.T) {
	now := int64(1)
	stopwatch := For(fake.NewKernel(func() int64 { return now }))
	if got := stopwatch.Measure(func() { now += int64(time.Hour) }); got.Round(time.Second) != time.Hour {
		t.Errorf("an hour of the simulation counts as %v", got)
	}
}
