//go:build linux

package mapwatch

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"
)

// Host is the kernel of this machine. It is safe for concurrent use.
type Host struct {
	writer writer

	// Trial is for a process that only finds out what would work: a Tally then leaves no notes. Set it
	// before Open.
	Trial bool
	// Log gets warnings about what this kernel or these privileges leave undone; nil: none. Set it before Open.
	Log *slog.Logger

	// kernelBTF is nil outside tests, so that the megabytes of the kernel's types are freed after each load.
	kernelBTF *btf.Cache

	inner innerLists
	types typeReader
	codes codeReader
	uses  useLister
	notes notesSweeper

	warned sync.Map // the messages of warnOnce

	lruScales func() bool // lruScales, asked once
	listsOnce sync.Once   // see openListCounter
}

var _ Kernel = (*Host)(nil)

// OpenHost does not ask the kernel for anything: Open and Watch show what the
// kernel allows.
func OpenHost() (*Host, error) {
	h := new(Host)
	h.notes.host = h
	h.lruScales = sync.OnceValue(func() bool {
		scales, err := lruScales()
		if err != nil {
			h.warn("cannot test when this kernel's LRU maps evict, so a delete in a small LRU map can count as an eviction and stay on the other hosts; "+
				"allow sched_setaffinity (systemd: SystemCallFilter=sched_setaffinity) and the creation of maps (CAP_BPF)", "error", err)
		}
		return scales
	})
	return h, nil
}

func (h *Host) warn(message string, attributes ...any) {
	if h.Log != nil {
		h.Log.Warn(message, attributes...)
	}
}

// warnOnce is warn for a cause that is the same for all maps.
func (h *Host) warnOnce(message string, attributes ...any) {
	if _, again := h.warned.LoadOrStore(message, true); !again {
		h.warn(message, attributes...)
	}
}

// Now returns CLOCK_BOOTTIME in nanoseconds, the clock of
// bpf_ktime_get_boot_ns.
func (h *Host) Now() int64 { return bootTime() }

func bootTime() int64 {
	var ts unix.Timespec
	// Raw, see bpfWrite.
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); err != 0 {
		// Linux has this clock since 2.6.39. Only a seccomp filter can forbid
		// the call, and the agent cannot work then.
		panic(fmt.Sprintf("clock_gettime(CLOCK_BOOTTIME): %v", err))
	}
	return ts.Nano()
}

// Boot returns the kernel's boot_id.
func (h *Host) Boot() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}

// Close waits for an Apply in progress. Open maps can still be read; a later
// Apply returns ErrGone. Further calls do nothing.
func (h *Host) Close() error {
	h.writer.close()
	h.notes.close()
	h.uses.close()
	return nil
}
