package gossip

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// After a write, Outdated renews the evidence of being in sync long before it would expire. A
// member that refuses the write stays outdated.
func TestEvidenceIsRenewedOnRequest(t *testing.T) {
	need.Long(t)
	for _, size := range []int{3, largeSize} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				w.growTo(size, nil)
				asker, far := w.members[0], w.members[size/2]
				write := func(i int, limit time.Duration) (outdated map[string][]string) {
					asker.put("flows", key(i), value(i))
					time.Sleep(time.Millisecond)
					since, began := asker.cfg.Boot()-bootOffset, time.Now()
					if outdated = asker.Outdated(since); len(outdated) != size-1 {
						t.Fatalf("among %d, only %d members have older evidence than a write", size, len(outdated))
					}
					for ; len(outdated) > 0 && time.Since(began) < limit; outdated = asker.Outdated(since) {
						time.Sleep(100 * time.Millisecond)
					}
					t.Logf("among %d, %d members are unproven after %s", size, len(outdated), time.Since(began))
					return outdated
				}
				if left := write(1, largeProofAge/3); len(left) > 0 {
					t.Errorf("among %d, these members stay unproven: %v", size, left)
				}
				far.replica.mu.Lock()
				far.failing = errors.New("refused")
				far.replica.mu.Unlock()
				if left := write(2, largeProofAge); len(left) != 1 || !strings.HasPrefix(slices.Collect(maps.Keys(left))[0], far.node+"-") {
					t.Errorf("among %d, %s has refused a write, and these members are unproven: %v", size, far.node, left)
				}
			})
		})
	}
}
