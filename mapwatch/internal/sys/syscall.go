//go:build linux

package sys

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// TypeRHash is BPF_MAP_TYPE_RHASH (Linux 7.2), which golang.org/x/sys does not define.
const TypeRHash = 35

// BPF calls bpf(2), and retries after EINTR.
func BPF(command uintptr, attr unsafe.Pointer, size uintptr) (uintptr, error) {
	for {
		r, _, errno := unix.Syscall(unix.SYS_BPF, command, uintptr(attr), size)
		if errno == 0 {
			return r, nil
		}
		if errno != unix.EINTR {
			return r, errno
		}
	}
}

// elementAttr is the part of union bpf_attr for element commands, as 64-bit machines lay it out.
type elementAttr struct {
	fd    uint32
	_     uint32
	key   unsafe.Pointer
	value unsafe.Pointer
	flags uint64
}

// Element runs a bpf(2) command on one element of the map fd.
func Element(command uintptr, fd int, key, value []byte, flags uint64) error {
	attr := elementAttr{
		fd:    uint32(fd),
		key:   unsafe.Pointer(unsafe.SliceData(key)), // nil for a nil slice
		value: unsafe.Pointer(unsafe.SliceData(value)),
		flags: flags,
	}
	_, err := BPF(command, unsafe.Pointer(&attr), unsafe.Sizeof(attr))
	runtime.KeepAlive(key)
	runtime.KeepAlive(value)
	return err
}

// RawElement is Element for calls that never block.
//
// The call is raw: the Go runtime does not learn of it. The first ordinary call
// of an idle process wakes the runtime's monitor thread, which then wakes up
// every 20 µs until the process is idle again (sysmon in runtime/proc.go). So
// all calls on the way of a single change are raw. They are short and never wait.
func RawElement(command uintptr, fd int, key, value []byte, flags uint64) error {
	attr := elementAttr{fd: uint32(fd), key: unsafe.Pointer(unsafe.SliceData(key)), value: unsafe.Pointer(unsafe.SliceData(value)), flags: flags}
	for {
		switch _, _, errno := unix.RawSyscall(unix.SYS_BPF, command, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr)); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return errno
		}
	}
}
