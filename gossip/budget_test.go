package gossip

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	testseed "github.com/mapgossip/mapgossip/test/seed"
)

func TestCallersShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget(rand.New(rand.NewPCG(testseed.Base(), 0)))
		for _, spacing := range []time.Duration{time.Second, 8 * time.Second} {
			b.SetSpacing(spacing)
			ctx, cancel := context.WithTimeout(t.Context(), 1000*spacing)
			var admitted atomic.Int64
			var callers sync.WaitGroup
			for range 10 {
				callers.Go(func() {
					for b.Wait(ctx) {
						admitted.Add(1)
					}
				})
			}
			callers.Wait()
			cancel()
			if n := admitted.Load(); n < 900 || n > 1100 {
				t.Errorf("%d repairs in 1000 times %v", n, spacing)
			}
		}
		b.SetSpacing(0)
		if began := time.Now(); !b.Wait(t.Context()) || time.Since(began) > 0 {
			t.Error("a budget without a limit delays a repair")
		}
	})
}
