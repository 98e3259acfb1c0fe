package crdt

import (
	"maps"
	"testing"
	"time"
)

// TestStatelessRequest: the request claims no more than the member had, travels through other
// members, and stays released when an old report arrives again.
func TestStatelessRequest(t *testing.T) {
	const now = int64(time.Hour)
	for _, nanos := range []int64{0, statelessNanos - 1, statelessNanos, statelessNanos + 1} {
		var stopped, relay, far Progress
		had := now - int64(time.Minute) + nanos
		stopped.Update("a", now, had, nil, time.Hour, false)
		stopped.StopStateless("a")
		relay.Learn(stopped.Report(), false, now)
		far.Learn(relay.Report(), false, now)
		if got := maps.Collect(far.Stateless(now, time.Hour))["a"]; got > had || got <= had-int64(time.Second) {
			t.Errorf("tombstones wait from %d, want within a second before %d", got, had)
		}
		far.Release("a", now)
		relay.Learn(far.Report(), false, now+1)
		relay.Learn(stopped.Report(), false, now+2)
		for member := range relay.Stateless(now+2, time.Hour) {
			t.Errorf("tombstones still wait for %s", member)
		}
	}
}
