package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// slowPins counts the lookups of patterns, and delays each of them.
type slowPins struct {
	mapwatch.Kernel
	lookups, delay atomic.Int64
}

func (k *slowPins) Match(pattern string) ([]string, error) {
	k.lookups.Add(1)
	time.Sleep(time.Duration(k.delay.Load()))
	return k.Kernel.Match(pattern)
}

// Pins are checked each second, but only every few seconds while the checks are slow.
func TestSlowPinChecksAreRare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.PatternHost(0, node.MapOptions{})
		kernel := &slowPins{Kernel: a.Config.Kernel}
		a.Config.Kernel = kernel
		a.Up()
		lookups := func(delay time.Duration) int64 {
			kernel.delay.Store(int64(delay))
			nodetest.Pass(10 * time.Second)
			before := kernel.lookups.Load()
			nodetest.Pass(time.Minute)
			return kernel.lookups.Load() - before
		}
		if got := lookups(600 * time.Millisecond); got < 8 || got > 15 {
			t.Errorf("%d slow checks in a minute, want one in about 6 s", got)
		}
		if got := lookups(0); got < 55 {
			t.Errorf("%d quick checks in a minute, want one each second", got)
		}
	})
}
