//go:build guest

package capture_test

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

// TestFloodWakeUps counts the wake-ups that records cause while they fill the ring of a polling
// reader. Only a ring that can overflow between two polls may cause any.
func TestFloodWakeUps(t *testing.T) {
	const valueBytes = 8 << 10
	for name, test := range map[string]struct {
		options mapwatch.Options
		wakes   bool
	}{
		"defaults":   {},
		"small ring": {mapwatch.Options{RingBytes: 1 << 20}, true},
	} {
		t.Run(name, func(t *testing.T) {
			h := openTestHost(t)
			m, opened := newTestMap(t, h, 4, valueBytes, 1)
			test.options.Mode = mapwatch.ModeFexit
			w, err := h.Watch([]mapwatch.Map{opened}, test.options)
			must(t, err)
			defer w.Close()

			// The callback stalls the reader, as a flood does that leaves the agent no CPU.
			stalled, resume := make(chan struct{}, 1), make(chan struct{})
			defer close(resume)
			internals(w).TakeAtOnce(func(mapwatch.Batch) bool {
				internals(w).TakeAtOnce(func(mapwatch.Batch) bool { return false })
				stalled <- struct{}{}
				<-resume
				return false
			})
			value := make([]byte, valueBytes)
			for len(stalled) == 0 {
				select {
				case batch := <-w.Batches():
					batch.Release()
				case <-time.After(capture.IdleWait):
					must(t, m.Put(key32(0), value))
				}
			}
			must(t, internals(w).SetReaderIdle(false))

			epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
			must(t, err)
			defer unix.Close(epoll)
			events := []unix.EpollEvent{{Events: unix.EPOLLIN | unix.EPOLLET}}
			ring := internals(w).Collection().Maps[capture.CaptureMapRing]
			must(t, unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, ring.FD(), &events[0]))
			records, wakeUps := int(ring.MaxEntries())/valueBytes, 0
			for i := range records {
				must(t, m.Put(key32(0), value))
				n, err := unix.EpollWait(epoll, events, 0)
				must(t, err)
				if i > records/4 { // An earlier event can belong to a record from before the stall.
					wakeUps += n
				}
			}
			if w.Counts(0).Dropped == 0 {
				t.Fatalf("%d records did not fill the ring", records)
			}
			if (wakeUps > 0) != test.wakes {
				t.Errorf("%d records caused %d wake-ups", records, wakeUps)
			}
		})
	}
}
