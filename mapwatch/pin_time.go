//go:build linux

package mapwatch

import (
	"time"

	"golang.org/x/sys/unix"
)

// PinnedAt returns a Kernel.Now since when the target has been this pin, or 0 if the target is no pin. It reads the ctime of the pin,
// and of a symbolic link to it. A rename advances that time, too.
//
// HAZARD: the wall clock was set since the pin was made, or a directory above the pin was renamed. The result is then wrong by that step,
// or is the time at which the pin was made.
func (m *hostMap) PinnedAt() int64 {
	var pin, link unix.Stat_t
	if path := m.target.Path; path == "" || unix.Stat(path, &pin) != nil || unix.Lstat(path, &link) != nil {
		return 0
	}
	age := time.Since(time.Unix(0, max(pin.Ctim.Nano(), link.Ctim.Nano())))
	return max(m.host.Now()-int64(max(age, 0)), 1)
}
