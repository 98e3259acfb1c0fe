package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestObserveStuckLoop checks that an observation returns in time while the event loop is stuck, and says what is missing.
func TestObserveStuckLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, _ := r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		stuck, held := make(chan struct{}), make(chan struct{})
		go a.Call(t.Context(), func() { close(held); <-stuck })
		<-held
		for range loop.QueuedCalls { // fills the event loop's queue
			go a.Call(t.Context(), func() {})
		}
		synctest.Wait()
		for range 3 {
			begin := time.Now()
			o := a.Observe(t.Context())
			if took := time.Since(begin); took > node.ObserveTimeout {
				t.Fatalf("an observation took %v", took)
			}
			if o.Answered || o.Maps != nil || o.Lags != nil || len(o.Members) != 2 {
				t.Fatalf("%+v", o)
			}
		}
		close(stuck)
		nodetest.Pass(time.Second)
		if o := a.Observe(t.Context()); !o.Answered || len(o.Maps) != 1 || len(o.Lags) != 1 {
			t.Errorf("%+v, though the owner answers again", o)
		}
	})
}
