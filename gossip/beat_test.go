package gossip

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// UntilBeat rounds a delay to the nearest tick of memberlist's timers, and leaves delays below one
// tick unchanged.
func TestUntilBeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Cluster{net: new(endpoint)}
		c.net.current.Store(&run{began: time.Now()})
		time.Sleep(10*time.Second + 300*time.Millisecond)
		for _, test := range []struct{ d, want time.Duration }{
			{0, 0},
			{-time.Second, -time.Second},
			{999 * time.Millisecond, 999 * time.Millisecond},
			{time.Second, 700 * time.Millisecond},
			{1300 * time.Millisecond, 1700 * time.Millisecond},
			{10 * time.Second, 9700 * time.Millisecond},
			{math.MaxInt64, math.MaxInt64}, // An infinite delay must not overflow.
		} {
			if got := c.UntilBeat(test.d); got != test.want {
				t.Errorf("%v instead of %v, want %v", got, test.d, test.want)
			}
		}
	})
}
