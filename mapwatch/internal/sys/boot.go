//go:build linux

package sys

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/sys/clock"
)

// BootTime returns CLOCK_BOOTTIME in nanoseconds, the clock of bpf_ktime_get_boot_ns.
func BootTime() int64 { return int64(clock.Read(unix.CLOCK_BOOTTIME)) }

// BootID returns the kernel's boot_id, or "" if it cannot be read.
func BootID() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}
