//go:build linux

package drive

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	floodKeys = 1000
	// ringRuns is the number of runs of the program whose records fill the default ring.
	ringRuns = defaultRingBytes / (unix.BPF_RINGBUF_HDR_SZ + recordHeadBytes + drivenKeyBytes + drivenValueBytes) / runWrites
)

// BenchmarkFlood compares an agent's hooks with hooks that force a wake-up above half of the ring.
// It reports what an update costs in the upper half as a ratio to the lower half, and the share of
// records that are dropped while a Watch reads a flood.
func BenchmarkFlood(b *testing.B) {
	var sums [2]struct{ ratio, dropped float64 }
	for b.Loop() {
		for i, wakeBytes := range []int{0, defaultRingBytes / 2} {
			sums[i].ratio += upperHalfCost(b, wakeBytes)
			sums[i].dropped += droppedShare(b, wakeBytes)
		}
	}
	for i, name := range []string{"agent", "forced"} {
		b.ReportMetric(sums[i].ratio/float64(b.N), name+"-upper/lower")
		b.ReportMetric(sums[i].dropped/float64(b.N), name+"-dropped/write")
	}
}

// upperHalfCost fills the ring of a polling reader that has stalled.
func upperHalfCost(b *testing.B, wakeBytes int) float64 {
	d, m := openDriven(b, floodKeys)
	d.wakeBytes = wakeBytes
	if _, err := d.Ring(m, defaultRingBytes); err != nil {
		b.Fatal(err)
	}
	if err := d.collection.Variables[driveVarReaderIdle].Set(uint32(0)); err != nil {
		b.Fatal(err)
	}
	lower := flood(b, d, ringRuns/2)
	return float64(flood(b, d, ringRuns/2)) / float64(lower)
}

// droppedShare offers a Watch a million writes a second. The rate is fixed, because wake-ups slow
// an unpaced writer down, which would then offer fewer writes.
func droppedShare(b *testing.B, wakeBytes int) float64 {
	d, m := openDriven(b, floodKeys)
	d.wakeBytes = wakeBytes
	w := watchDriven(b, d, m, mapwatch.Options{})
	defer w.Close()
	go func() {
		for batch := range w.Batches() {
			batch.Release()
		}
	}()
	began := time.Now()
	for range 8 * ringRuns {
		flood(b, d, 1)
		time.Sleep(time.Duration(d.Written())*time.Microsecond - time.Since(began))
	}
	return float64(w.Counts(0).Dropped) / float64(d.Written())
}

// flood runs the program however full the ring is, and returns the writer's CPU time.
func flood(b *testing.B, d *Host, runs int) time.Duration {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var from, to unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &from)
	for i := 0; i < runs && err == nil; i++ {
		err = d.writeLocked(runWrites, floodKeys) // No other goroutine writes.
	}
	if err := errors.Join(err, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &to)); err != nil {
		b.Fatal(err)
	}
	return time.Duration(to.Nano() - from.Nano())
}
