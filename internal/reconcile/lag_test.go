package reconcile

import (
	"math"
	"testing"
	"time"
)

func TestLagBuckets(t *testing.T) {
	var h Lags
	for _, lag := range []time.Duration{-time.Second, 0, 1, lagFirst - 1, lagFirst} { // All of these lags fall into the first bucket.
		h.observe(lag)
	}
	h.observe(lagFirst + 1)
	h.observe(2 * lagFirst)
	h.observe(2*lagFirst + 1)
	h.observe(lagFirst << (lagBuckets - 1))
	h.observe(lagFirst<<(lagBuckets-1) + 1)
	h.observe(math.MaxInt64)
	count, upTo := h.Total()
	if count != 11 || len(upTo) != lagBuckets {
		t.Fatalf("%d lags in %d buckets", count, len(upTo))
	}
	for bound, want := range map[float64]uint64{0.0005: 5, 0.001: 7, 0.002: 8, 0.004: 8, 32.768: 8, 65.536: 9} {
		if upTo[bound] != want {
			t.Errorf("%d lags up to %v s, want %d", upTo[bound], bound, want)
		}
	}
}
