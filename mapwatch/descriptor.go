//go:build linux

package mapwatch

import (
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// TargetOf returns the id: target of the map that fd refers to. While this process holds a writable
// descriptor of the map, a Host opens that target without CAP_SYS_ADMIN. Errors wrap ErrNotMap or
// ErrPermission.
func TargetOf(fd int) (Target, error) {
	what, err := pinnedObject(fd)
	if err != nil {
		return Target{}, fmt.Errorf("%w: descriptor %d is closed, or /proc is not mounted; pass an open map: %w", ErrNotMap, fd, err)
	}
	if what != "map" {
		return Target{}, fmt.Errorf("%w: descriptor %d refers to the %s; pass a map", ErrNotMap, fd, what)
	}
	if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0); err != nil || flags&unix.O_ACCMODE != unix.O_RDWR {
		return Target{}, fmt.Errorf("%w: descriptor %d is read-only or write-only; open the map for both", ErrPermission, fd)
	}
	info, err := bpfMapInfo(fd)
	if err != nil {
		return Target{}, fmt.Errorf("%w: read the ID of the map at descriptor %d: %w; run with CAP_BPF", ErrPermission, fd, err)
	}
	return Target{ID: info.id}, nil
}

// dupOwnMap duplicates a descriptor that this process holds of the map with that ID. The caller
// closes fd.
func dupOwnMap(id uint32) (fd int, found bool) {
	dir, err := os.Open("/proc/self/fd")
	if err != nil {
		return -1, false
	}
	defer dir.Close()
	for {
		// A server opens its maps before its many sockets, so the search seldom needs the whole
		// directory.
		names, err := dir.Readdirnames(256)
		if err != nil {
			return -1, false
		}
		for _, name := range names {
			own, err := strconv.Atoi(name)
			if err != nil || !refersTo(own, id) {
				continue
			}
			dup, err := unix.FcntlInt(uintptr(own), unix.F_DUPFD_CLOEXEC, 3)
			if err != nil {
				continue
			}
			if refersTo(dup, id) { // Another goroutine may have closed the descriptor and reused its number.
				return dup, true
			}
			unix.Close(dup)
		}
	}
}

func refersTo(fd int, id uint32) bool {
	target, err := TargetOf(fd)
	return err == nil && target.ID == id
}
