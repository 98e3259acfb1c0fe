//go:build linux

package sys

import (
	"fmt"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// BootTime returns CLOCK_BOOTTIME in nanoseconds, the clock of bpf_ktime_get_boot_ns.
func BootTime() int64 {
	var ts unix.Timespec
	// RawElement explains why the call is raw.
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); err != 0 {
		// Linux has this clock since 2.6.39. Only a seccomp filter can forbid
		// the call, and the agent cannot work then.
		panic(fmt.Sprintf("clock_gettime(CLOCK_BOOTTIME): %v", err))
	}
	return ts.Nano()
}

// BootID returns the kernel's boot_id, or "" if it cannot be read.
func BootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}
