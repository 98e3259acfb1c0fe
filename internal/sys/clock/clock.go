// Package clock reads the kernel's clocks without waking another thread.
//
// The first ordinary system call of an idle process wakes the runtime's monitor thread, which then
// wakes up every 20 µs until the process is idle again (sysmon in runtime/proc.go). Each change of a
// map needs the time, so this package makes raw calls, of which the runtime does not learn.
package clock

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Read returns the time on a clock such as unix.CLOCK_MONOTONIC. It panics if the call fails: only a
// seccomp filter can forbid it, and the agent cannot work then.
func Read(id uintptr) time.Duration {
	var now unix.Timespec
	if _, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&now)), 0); errno != 0 {
		panic(fmt.Sprintf("read clock %d with clock_gettime: %v", id, errno))
	}
	return time.Duration(now.Nano())
}
