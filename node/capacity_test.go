package node

import (
	"strings"
	"testing"
	"testing/synctest"
)

// TestTakeoverIntoSmallCache: a takeover reports the elements that the LRU map has kept. Evictions are an error only if
// the map is smaller than that of another member.
func TestTakeoverIntoSmallCache(t *testing.T) {
	for name, c := range map[string]struct {
		activeSize int
		fault      string
	}{"the same size": {lruEntries, ""}, "half the size": {2 * lruEntries, "make the map larger"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newCaches(t)
				active, standby := r.join(c.activeSize), r.host(lruEntries)
				standby.config.Maps[0].Apply = ApplyTakeover
				standby.up()
				r.see(active, lruEntries*3/2)
				reports, err := standby.SetRole(t.Context(), RoleActive)
				if err != nil {
					t.Fatal(err)
				}
				got := reports[0]
				if got.Written != standby.m.Len() || !strings.Contains(got.Error, c.fault) || (got.Error == "") != (c.fault == "") {
					t.Errorf("the map has %d elements: %+v", standby.m.Len(), got)
				}
			})
		})
	}
}
