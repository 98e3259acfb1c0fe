//go:build linux

package capture

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestMayPinFileLinks mounts what containers have at /sys/fs/bpf.
func TestMayPinFileLinks(t *testing.T) {
	need.BPFFS(t)
	const dir = "/sys/fs/bpf"
	runtime.LockOSThread() // The thread stays locked, so that its mounts end with the test.
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err != nil {
		t.Fatal(err)
	}
	err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		fileSystem string
		flags      uintptr
		want       bool
	}{
		{"bpf", 0, true},
		{"bpf", unix.MS_RDONLY, false},
		{"tmpfs", 0, false},
	} {
		err = unix.Mount("none", dir, test.fileSystem, test.flags, "")
		if err != nil {
			t.Fatal(err)
		}
		before, _ := os.ReadDir(dir)
		got := mayPinFileLinks()
		if got != test.want {
			t.Errorf("%s with flags %#x: got %v", test.fileSystem, test.flags, got)
		}
		after, err := os.ReadDir(dir)
		if err != nil || len(after) != len(before) {
			t.Errorf("%s with flags %#x: the directory has %v: %v", test.fileSystem, test.flags, after, err)
		}
	}
}
