//go:build linux

package mapwatch

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel takes the elements of a per-CPU map with BPF_F_NO_PREALLOC from a small reserve, which a
// worker refills (mm/percpu.c). A burst of inserts that outruns the worker gets ENOMEM, as an insert
// at a memory limit does. Only time tells the two apart, so Apply waits for 2 s, as the kernel's
// own tests do.
const (
	memoryPause  = time.Millisecond
	memoryPauses = 2000 // for one run of writes, which has at most applyBytes

	// A shortage that has outlasted the pauses is over after this long without ENOMEM.
	shortageEnd = time.Minute
)

// shortage decides how long the writes of one map wait for memory. A wait holds up all maps of the
// Host, so a lasting shortage gets only one. The mutex of the Host's writer guards a shortage.
type shortage struct {
	pauses  int       // pauses counts those of the current run.
	lasting time.Time // lasting is the time of the latest ENOMEM of a lasting shortage.
}

// mayPass takes note of an ENOMEM, and reports whether a pause is worth it.
func (s *shortage) mayPass(now time.Time) bool {
	if s.pauses == memoryPauses || now.Sub(s.lasting) < shortageEnd {
		s.lasting = now
		return false
	}
	s.pauses++
	return true
}

// awaitRetry pauses and returns true if a write that got err is worth another try. busy counts the
// tries of that write that found the bucket locked.
func (m *hostMap) awaitRetry(err error, busy *int) bool {
	switch {
	case transient(err) && *busy < busyTries:
		pauseBusy(*busy)
		*busy++
		return true
	case errors.Is(err, unix.ENOMEM) && m.shape.IsPerCPU() && m.allocatesOnInsert() && m.shortage.mayPass(time.Now()):
		time.Sleep(memoryPause)
		return true
	}
	return false
}
