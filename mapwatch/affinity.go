//go:build linux

package mapwatch

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// pinnedThread moves the calling goroutine's thread between the CPUs that the thread is allowed to use.
// It never leaves them: an operator who sets an affinity keeps the agent off the other CPUs on purpose.
//
// The Go runtime starts no thread from a locked one, so no other thread inherits the affinity.
type pinnedThread struct {
	allowed unix.CPUSet // online CPUs only
	cpu     int         // -1: not pinned yet
}

// lock binds the goroutine to its thread. Unless lock fails, the goroutine must call release.
func (p *pinnedThread) lock() error {
	runtime.LockOSThread()
	p.cpu = -1
	if err := unix.SchedGetaffinity(0, &p.allowed); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("sched_getaffinity: %w", err)
	}
	return nil
}

// moveTo returns when the thread runs on cpu.
func (p *pinnedThread) moveTo(cpu int) error {
	if cpu == p.cpu {
		return nil
	}
	var one unix.CPUSet
	one.Set(cpu)
	if err := unix.SchedSetaffinity(0, &one); err != nil {
		return fmt.Errorf("sched_setaffinity: %w", err)
	}
	p.cpu = cpu
	return nil
}

// stay pins the thread to the CPU that it runs on, which costs no migration.
func (p *pinnedThread) stay() error {
	var cpu uint32
	if _, _, errno := unix.RawSyscall(unix.SYS_GETCPU, uintptr(unsafe.Pointer(&cpu)), 0, 0); errno != 0 {
		return fmt.Errorf("getcpu: %w", errno)
	}
	return p.moveTo(int(cpu))
}

// release undoes lock and moveTo.
func (p *pinnedThread) release() {
	defer runtime.UnlockOSThread()
	if p.cpu < 0 {
		return
	}
	// Since Linux 6.2 the kernel remembers the mask that a thread asked for. A thread that had no
	// affinity of its own must get none, or it would miss the CPUs that its cpuset gains later.
	var all, got unix.CPUSet
	all.Fill()
	if unix.SchedSetaffinity(0, &all) != nil || unix.SchedGetaffinity(0, &got) != nil || got != p.allowed {
		_ = unix.SchedSetaffinity(0, &p.allowed) // it fails if these CPUs are gone, and then all others are allowed
	}
}

// CPUs returns how many CPUs this host has, and on how many of them Map.Apply can insert. Both can
// change at any time.
func (h *Host) CPUs() CPUs {
	possible, _ := ebpf.PossibleCPU() // Open refuses LRU maps if that fails
	c := CPUs{Possible: possible, Online: possible, Reachable: 1}
	if list, err := os.ReadFile("/sys/devices/system/cpu/online"); err == nil {
		c.Online = min(max(countCPUs(string(list)), 1), possible)
	}
	var thread pinnedThread
	c.Err = thread.lock()
	if c.Err != nil {
		return c
	}
	defer thread.release()
	c.Err = thread.stay()
	if c.Err == nil {
		c.Reachable = thread.allowed.Count()
		c.Online = max(c.Online, c.Reachable)
	}
	return c
}

// countCPUs returns how many CPUs a list such as "0-3,8" has.
func countCPUs(list string) (cpus int) {
	for part := range strings.SplitSeq(strings.TrimSpace(list), ",") {
		from, to, _ := strings.Cut(part, "-")
		first, _ := strconv.Atoi(from)
		last, _ := strconv.Atoi(to)
		cpus += max(last-first, 0) + 1
	}
	return cpus
}
