package fanout

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

func TestEachIsBoundedAndReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports []Progress
		var running atomic.Int32
		ctx := Observe(t.Context(), func(p Progress) { reports = append(reports, p) })
		items, got, began := []string{"a", "b", "c", "d", "e"}, make([]string, 5), time.Now()
		Each(ctx, items, 2, func(i int, item string) {
			if n := running.Add(1); n > 2 {
				t.Errorf("%d calls run at once", n)
			}
			time.Sleep(time.Second)
			got[i] = item
			running.Add(-1)
		})
		if took := time.Since(began); took != 3*time.Second || !slices.Equal(got, items) {
			t.Errorf("after %v, the work has seen %q", took, got)
		}
		if want := []Progress{{1, 5}, {2, 5}, {3, 5}, {4, 5}, {5, 5}}; !slices.Equal(reports, want) {
			t.Errorf("the reports are %v, want %v", reports, want)
		}
	})
}
