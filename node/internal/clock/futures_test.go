package clock

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestFutures(t *testing.T) {
	const wall, s = trueTime, int64(time.Second)
	var f Futures
	if got := f.Describe(wall, 5*time.Second); got != "" {
		t.Errorf("nothing was refused: %q", got)
	}
	f.Add("b", 10*s, wall+40*s)
	f.Add("a", 11*s, wall+20*s)
	f.Add("a", 12*s, wall+10*s) // This later refusal has an earlier timestamp.
	if got, want := f.Describe(wall, 5*time.Second), "entries of members a, b are not taken yet: their time is 40s ahead of this host's clock, more than the 5s of --max-clock-skew"; !strings.HasPrefix(got, want) {
		t.Errorf("says %q", got)
	}
	f.Forget(0, wall+19*s) // With a skew of 5 s, this is the limit after 14 s.
	if len(f) != 2 {
		t.Errorf("forgot before the time has come: %v", f)
	}
	f.Forget(0, wall+20*s)
	if got := f.Describe(wall+15*s, 5*time.Second); !strings.Contains(got, "member b are not taken yet: their time is 25s ahead") {
		t.Errorf("says %q", got)
	}
	if f.Forget(10*s+1, wall); len(f) != 0 {
		t.Errorf("what is no longer offered is still told of: %v", f)
	}
	for i := range 2 * maxFutures { // Member IDs come from the network, so their number is limited.
		f.Add(fmt.Sprint(i), s, wall+s)
	}
	if len(f) != maxFutures {
		t.Errorf("remembers %d members", len(f))
	}
}
