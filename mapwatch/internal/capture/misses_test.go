//go:build linux

package capture

import (
	"math"
	"testing"
)

func TestUncaught(t *testing.T) {
	for _, tc := range []struct {
		name                  string
		skipped, caught, want uint64
	}{
		{"some are caught", 30, 2, 28},
		{"the kernel has not counted a caught call yet", 14, 15, 0},
		{"a call of another hook was taken back", 27, math.MaxUint64, 28},
	} {
		if got := uncaught(tc.skipped, tc.caught); got != tc.want {
			t.Errorf("%s: %d misses, want %d", tc.name, got, tc.want)
		}
	}
}
