package gossip

import (
	"testing"
	"time"
)

// What waits for a member that takes nothing grows old, and differences count by map.
func TestStatsTellAgeAndDifferences(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		if s := a.Stats(); len(s.Differences) != 1 || s.Differences["flows"] != 0 || s.RumorsOldestMS != 0 {
			t.Errorf("%+v", s)
		}
		a.fill("flows", 100, 1)
		b := w.start("b", addrB, seeds(addrA))
		within(t, 3*time.Second, "two members", w.sees(2))
		within(t, 3*time.Second, "equal", same("flows", a, b))
		within(t, 3*time.Second, "ready", ready(a, b))
		if a.Stats().Differences["flows"]+b.Stats().Differences["flows"] == 0 {
			t.Error("no difference was counted")
		}
		w.net.Stall(addrB)
		oldest := 0.0
		for i := range 80 {
			for j := range 2000 {
				a.put("flows", key(i*2000+j), value(i))
			}
			<-time.After(100 * time.Millisecond)
			oldest = max(oldest, a.Stats().RumorsOldestMS)
		}
		if oldest < 1000 || oldest > 9000 {
			t.Errorf("the oldest rumor is told to have waited %v ms", oldest)
		}
		w.net.Resume(addrB)
		within(t, time.Minute, "equal", same("flows", a, b))
		within(t, time.Second, "nothing waits", func() bool { return a.Stats().RumorsOldestMS == 0 })
	})
}
