package edit

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

func TestWallClockNumbersAreRecognized(t *testing.T) {
	now := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	for _, uptime := range []time.Duration{time.Minute, time.Hour, 22 * 24 * time.Hour, 900 * 24 * time.Hour} {
		for unit := time.Nanosecond; unit <= time.Second; unit *= 1000 {
			looks := func(ticks int64) bool {
				r := schema.Reading{Ticks: uint64(ticks)}
				if ticks < (1<<62)/int64(unit) {
					r.Moment = now.Add(time.Duration(ticks)*unit - uptime)
				}
				return looksLikeWallClock(r, now, false)
			}
			end := now.Add(10 * time.Minute)
			for _, wall := range []int64{end.Unix(), end.UnixMilli(), end.UnixMicro(), end.UnixNano()} {
				if !looks(wall) {
					t.Errorf("uptime %v, unit %v: %d passes", uptime, unit, wall)
				}
			}
			for _, left := range []time.Duration{0, time.Hour, 24 * time.Hour} {
				if own := int64((uptime + left) / unit); looks(own) {
					t.Errorf("uptime %v, unit %v: the host's own %d is in doubt", uptime, unit, own)
				}
			}
		}
	}
}

// After half an hour, a time since boot in nanoseconds is also a likely Unix time in milliseconds.
func TestPastTimeOfDumpIsPlain(t *testing.T) {
	written := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	seen := schema.Reading{Ticks: uint64(written.AddDate(0, 1, 0).UnixMilli()), Moment: written.Add(-time.Minute)}
	if looksLikeWallClock(seen, written, true) {
		t.Error("a time of a minute ago is in doubt")
	}
	edited := schema.Reading{Ticks: uint64(written.Add(time.Hour).Unix()), Moment: written.AddDate(0, 0, -1)}
	if !looksLikeWallClock(edited, written, true) {
		t.Error("Unix seconds pass")
	}
}
