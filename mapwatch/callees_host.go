//go:build linux

package mapwatch

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Callees returns the IDs of the programs in a prog_array. It needs CAP_SYS_ADMIN. Errors: ErrNotFound,
// ErrPermission, ErrType.
func (h *Host) Callees(array uint32) ([]uint32, error) {
	f, err := Target{ID: array}.openHandle()
	if err != nil {
		return nil, fmt.Errorf("open program array %d: %w", array, err)
	}
	defer unix.Close(f.fd)
	if f.info.mapType != unix.BPF_MAP_TYPE_PROG_ARRAY {
		return nil, fmt.Errorf("open program array %d: %w", array, ErrType)
	}
	return readOuter(f.fd, int(f.info.keyBytes), int(f.info.maxEntries))
}
