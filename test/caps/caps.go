//go:build linux

// Package caps runs parts of a test with reduced capabilities.
package caps

import (
	"runtime"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"
)

// With runs fn on its own thread with only these capabilities.
func With(t testing.TB, fn func() error, capabilities ...int) error {
	t.Helper()
	probeHelpers()
	done := make(chan error, 1)
	go func() {
		defer close(done)      // also after t.FailNow
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		var sets [2]unix.CapUserData
		for _, c := range capabilities {
			sets[c/32].Effective |= 1 << (c % 32)
			sets[c/32].Permitted |= 1 << (c % 32)
		}
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		if err := unix.Capset(&header, &sets[0]); err != nil {
			done <- err
			return
		}
		done <- fn()
	}()
	return <-done
}

// probeHelpers loads a program that calls a helper. At the first such load, cilium/ebpf probes for
// bpf_probe_read_kernel, and keeps the answer until the process ends. A probe without CAP_PERFMON
// would make later tests load their programs with an older helper.
func probeHelpers() {
	calls := asm.Instructions{asm.FnKtimeGetNs.Call(), asm.Return()}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, Instructions: calls})
	if err == nil { // A process that may not load programs has no such tests.
		program.Close()
	}
}

// OfOlderKernels returns the capabilities that kernels before 5.12 need in
// addition: to see addresses of the kernel's variables, and for memory.
func OfOlderKernels(t testing.TB) []int {
	t.Helper()
	version, err := features.LinuxVersionCode()
	if err != nil {
		t.Fatal(err)
	}
	if version >= 5<<16|12<<8 {
		return nil
	}
	return []int{unix.CAP_SYSLOG, unix.CAP_SYS_RESOURCE}
}
