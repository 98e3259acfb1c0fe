//go:build linux

package capture

import (
	"testing"
	"time"
)

func TestOnlyTightRingsWake(t *testing.T) {
	for _, test := range []struct {
		ringBytes int
		poll      time.Duration
		want      uint64
	}{
		{8 << 20, time.Millisecond, 8 << 20},
		{8 << 20, time.Second, 4 << 20},
		{4096, time.Millisecond, 2048},
		{4096, time.Nanosecond, 2048}, // The reader sleeps for leastWait all the same.
	} {
		if got := wakeBytes(test.ringBytes, test.poll); got != test.want {
			t.Errorf("ring of %d bytes, poll %v: wakes above %d, want %d", test.ringBytes, test.poll, got, test.want)
		}
	}
}
