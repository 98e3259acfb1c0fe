package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestWaitReady checks that WaitReady names a seed that is down when it times out, and succeeds
// once the seed is up.
func TestWaitReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		n := r.Start(r.Prepare(1, mapwatch.Shape{}))
		wait := func(limit time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			return n.WaitReady(ctx)
		}
		if err := wait(2 * time.Second); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "seed") {
			t.Errorf("without the seed: %v", err)
		}
		r.Start(r.Prepare(0, mapwatch.Shape{}))
		if err := wait(time.Minute); err != nil {
			t.Errorf("with the seed: %v", err)
		}
	})
}
