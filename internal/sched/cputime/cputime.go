// Package cputime measures work by the CPU time that it takes.
//
// Elapsed time includes the waits for a CPU. Work that rests in proportion to its elapsed time
// would all but stop on a loaded host, just when its results matter most.
package cputime

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/sys/clock"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Stopwatch begins to measure the work of the calling goroutine. That goroutine must call stop
// once, and should not block before. Measurements may nest.
type Stopwatch func() (stop func() time.Duration)

// For returns the Stopwatch for work on the maps of a kernel. Any other kernel than this host's may
// be a simulation, in which only its own clock may show how long work takes.
func For(kernel mapwatch.Kernel) Stopwatch {
	if mapwatch.IsHost(kernel) {
		return OnThread
	}
	return Elapsed(kernel.Now)
}

// OnThread is the Stopwatch that reads the CPU clock of a thread. Linux has no clock for a
// goroutine, so the goroutine stays on its thread meanwhile.
func OnThread() (stop func() time.Duration) {
	runtime.LockOSThread()
	began := clock.Read(unix.CLOCK_THREAD_CPUTIME_ID)
	return func() time.Duration {
		work := clock.Read(unix.CLOCK_THREAD_CPUTIME_ID) - began
		runtime.UnlockOSThread()
		return work
	}
}

// Elapsed returns the Stopwatch that reads a clock of nanoseconds.
func Elapsed(now func() int64) Stopwatch {
	return func() func() time.Duration {
		began := now()
		return func() time.Duration { return time.Duration(now() - began) }
	}
}

// Measure runs f, and returns its work.
func (s Stopwatch) Measure(f func()) time.Duration {
	stop := s()
	f()
	return stop()
}
