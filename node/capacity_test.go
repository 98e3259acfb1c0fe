package node

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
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

// TestTakeoverKeepsLatest: a takeover writes more entries than the LRU map holds. The agent does not take the evictions
// for deletes on standby: to write the oldest entries again would evict connections that the other host had.
func TestTakeoverKeepsLatest(t *testing.T) {
	for _, capture := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(capture), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newCaches(t)
				active, standby := r.join(lruEntries), r.host(lruEntries)
				standby.config.Maps[0].Apply, standby.config.Capture = ApplyTakeover, capture
				standby.up()
				r.see(active, lruEntries*7/5)
				if _, err := standby.SetRole(t.Context(), RoleActive); err != nil {
					t.Fatal(err)
				}
				r.wantLatest(standby, lruEntries)
				pass(time.Minute)
				r.wantLatest(standby, lruEntries)

				// Again. The elements from the first time keep their place in the order, so the oldest fifth is uncertain.
				if _, err := standby.SetRole(t.Context(), RoleStandby); err != nil {
					t.Fatal(err)
				}
				r.see(active, lruEntries*2/5)
				if _, err := standby.SetRole(t.Context(), RoleActive); err != nil {
					t.Fatal(err)
				}
				r.wantLatest(standby, lruEntries*4/5)
			})
		})
	}
}

// TestTakeoverAfterCleanupOfFullCache: a cleanup empties a full LRU map on standby, and no scan sees that before the
// takeover. The oldest elements are restored, too.
func TestTakeoverAfterCleanupOfFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCaches(t)
		l := r.host(lruEntries)
		l.config.Maps[0].Apply, l.config.Capture = ApplyTakeover, mapwatch.ModeScan
		l.up()
		become := func(role Role) {
			if _, err := l.SetRole(t.Context(), role); err != nil {
				t.Fatal(err)
			}
		}
		pass(3 * time.Second)
		become(RoleActive)
		r.see(l, lruEntries, func() { pass(time.Second) })
		become(RoleStandby)
		pass(time.Minute + 300*time.Millisecond)
		for key := range r.flows {
			if err := l.m.Remove(number(key), 0); err != nil {
				t.Fatal(err)
			}
		}
		become(RoleActive)
		r.wantLatest(l, lruEntries)
	})
}
