//go:build linux

package mapwatch

import (
	"path"
	"time"

	"golang.org/x/sys/unix"
)

// PinnedAt returns a Kernel.Now since when the target has been this pin, or 0 if the target is no
// pin. It reads the ctime of the pin, and of each symbolic link in its path. A rename advances that
// time, too.
//
// HAZARD: the wall clock was set since the pin was made, or a directory above the pin was renamed.
// The result is then wrong by that step, or is the time at which the pin was made.
func (m *hostMap) PinnedAt() int64 {
	var stat unix.Stat_t
	if m.target.Path == "" || unix.Stat(m.target.Path, &stat) != nil {
		return 0
	}
	changed := stat.Ctim.Nano()
	for name := m.target.Path; name != path.Dir(name); name = path.Dir(name) {
		if unix.Lstat(name, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFLNK {
			changed = max(changed, stat.Ctim.Nano())
		}
	}
	age := max(time.Since(time.Unix(0, changed)), 0) // before Now: a stall must not make the pin older
	return max(m.host.Now()-int64(age), 1)
}
