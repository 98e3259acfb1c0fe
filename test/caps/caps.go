//go:build linux

// Package caps runs parts of a test with reduced capabilities.
package caps

import (
	"runtime"
	"testing"

	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"
)

// With runs fn on its own thread with only these capabilities.
func With(t testing.TB, fn func() error, capabilities ...int) error {
	t.Helper()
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
