//go:build linux

package capture

import (
	"crypto/rand"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf/features"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// fileLink is a link that is kept alive only by a deleted file on a BPF file
// system.
//
// Closing the last descriptor of a link blocks the process until the kernel has detached the program, even
// after SIGKILL (bpf_link_release in kernel/bpf/syscall.c). Detaching can take minutes, see detachWait. If
// the last reference is a file instead, a kernel worker detaches the program and no process waits
// (bpf_link_put). The file system cannot be unmounted while the file is open.
type fileLink struct {
	link.Link          // The link's own descriptor is already closed.
	file      *os.File // file is an O_PATH descriptor that keeps the deleted pin alive.
}

// Close returns before the program is detached.
func (l fileLink) Close() error { return l.file.Close() }

const (
	// fileLinkSince, Linux 6.5, is the first kernel on which a fileLink is useful and safe. In stable releases
	// of 5.15 and 6.1, closing the file blocks, too. In other releases before 6.5, an RCU callback detaches
	// the program, which PREEMPT_RT does not allow (Linux commit ab5d47bd41b1).
	fileLinkSince = 6<<16 | 5<<8
	// fileLinkPrefix begins the name of each temporary pin that holdByFile creates.
	fileLinkPrefix = "mapgossip_link_"
)

// fileLinkDirs returns the directories for temporary pins, in order of preference. The systemd unit may
// write only to the first directory.
func fileLinkDirs() []string { return []string{"/sys/fs/bpf/mapgossip", "/sys/fs/bpf"} }

// hasFileLinks reports whether a fileLink is useful and safe on this kernel.
func hasFileLinks() bool {
	version, err := features.LinuxVersionCode()
	return err == nil && version >= fileLinkSince
}

// holdByFile turns l into a fileLink. It returns l itself before Linux 6.5, and
// if this process cannot write to a BPF file system.
func holdByFile(l link.Link) link.Link {
	if !hasFileLinks() {
		return l
	}
	for _, dir := range fileLinkDirs() {
		path := filepath.Join(dir, fileLinkPrefix+rand.Text())
		if l.Pin(path) != nil {
			continue
		}
		file, err := os.OpenFile(path, unix.O_PATH, 0)
		_ = os.Remove(path) // removeFileLinks cleans up if the removal fails.
		if err != nil {     // Another process has removed the pin in removeFileLinks.
			return l
		}
		_ = l.Close() // The file still refers to the link, so the program stays attached.
		return fileLink{l, file}
	}
	return l
}

// removeFileLinks removes the temporary pins of processes that were killed during holdByFile. A concurrent
// holdByFile is unharmed: if its pin disappears, it keeps the link's descriptor instead.
func removeFileLinks() {
	for _, dir := range fileLinkDirs() {
		paths, _ := filepath.Glob(filepath.Join(dir, fileLinkPrefix+"*")) // Glob fails only for an invalid pattern.
		for _, path := range paths {
			_ = os.Remove(path) // The pin may belong to another user, or may already be removed.
		}
	}
}
