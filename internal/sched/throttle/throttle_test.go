package throttle

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

func TestAStallCostsNoMoreThanMaxWork(t *testing.T) {
	limited, unlimited := Throttle{Factor: 3, MaxWork: time.Second}, Throttle{Factor: 3}
	if got := limited.Cost(time.Hour); got != 3*time.Second {
		t.Errorf("with MaxWork, an hour costs %v", got)
	}
	if got := unlimited.Cost(time.Hour); got != 3*time.Hour {
		t.Errorf("without MaxWork, an hour costs %v", got)
	}
}

func TestUnusedTimePaysForOneBurst(t *testing.T) {
	now := time.Unix(0, 0)
	throttle := Throttle{Factor: 10, Burst: 20 * time.Second}
	for i, want := range []time.Duration{0, 0, 10 * time.Second, 20 * time.Second} {
		throttle.Charge(now, time.Second)
		if got := throttle.Delay(now); got != want {
			t.Errorf("after piece %d: a delay of %v, want %v", i, got, want)
		}
	}
}

func TestWorkThatWaitsStaysWithinItsShare(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		throttle := Throttle{Factor: rapid.IntRange(1, 50).Draw(t, "factor"), Burst: time.Duration(rapid.IntRange(0, 1e6).Draw(t, "burst"))}
		start := time.Unix(0, 0)
		now, total := start, time.Duration(0)
		for _, work := range rapid.SliceOf(rapid.IntRange(0, 1e5)).Draw(t, "pieces") {
			work := time.Duration(work)
			throttle.Charge(now, work)
			now, total = now.Add(work), total+work
			now = now.Add(throttle.Delay(now))
			if elapsed := now.Sub(start); throttle.Cost(total) > elapsed+throttle.Burst {
				t.Fatalf("%v of work in %v", total, elapsed)
			}
		}
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("stopped")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, cause)
		defer cancel()
		if err := Sleep(ctx, time.Second); err != nil {
			t.Errorf("a short sleep: %v", err)
		}
		if err := Sleep(ctx, time.Hour); !errors.Is(err, cause) {
			t.Errorf("a long sleep: %v", err)
		}
	})
}
