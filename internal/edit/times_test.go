package edit

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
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
				return looksLikeWallClock(r, now)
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
