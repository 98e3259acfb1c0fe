package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestRetireRemovesPinnedHooks checks that pinned hooks outlive a stop, but not Retire. The last
// write is handed over either way, and a member that returns finds what was written meanwhile.
func TestRetireRemovesPinnedHooks(t *testing.T) {
	for _, retire := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: 10 * time.Millisecond})
			a, b := r.Add(), r.PrepareHost(1)
			b.Config.CapturePins = rigCapture
			b.Up()
			nodetest.Pass(5 * time.Second)
			b.Write(t, 1, 1)
			if retire {
				b.Retire()
			}
			b.Down(false)
			b.Write(t, 2, 2)
			nodetest.Pass(time.Second)
			wantValueAt(t, a, 1, 1)

			m, err := b.Kernel.Open(b.Config.Maps[0].Target)
			if err != nil {
				t.Fatal(err)
			}
			w, err := b.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{Pins: rigCapture})
			if err != nil {
				t.Fatal(err)
			}
			if records := w.Counts(0).Captured; (records == 0) != retire {
				t.Errorf("retired %t: pinned hooks have made %d records", retire, records)
			}
			w.Close()
			m.Close()

			b.Up()
			nodetest.Pass(5 * time.Second)
			r.Converge(t, time.Minute)
			wantValueAt(t, a, 2, 2)
		})
	}
}

// TestRetireOutlastsSlowDetach checks that a kernel that is slow to detach pinned hooks does not
// make Run fail. A service manager would answer that failure by starting the member again.
func TestRetireOutlastsSlowDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := nodetest.New(t, 1, simnet.Link{}).PrepareHost(0)
		kernel := &moody{Kernel: l.Kernel}
		l.Config.Kernel, l.Config.CapturePins = kernel, rigCapture
		l.Up()
		nodetest.Pass(5 * time.Second)
		kernel.making.Store(int64(time.Minute))
		l.Retire()
		l.Down(false)
		nodetest.Pass(time.Minute)
	})
}
