//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	memoryPinPrefix = "state_tail_"      // The file name of each pin of PinnedMemory begins with this.
	memoryMapName   = ownPrefix + "tail" // Each map of PinnedMemory has this name.
)

// PinnedMemory maps memory that lasts as long as its pin in a BPF file system, and that only this
// user can open. If the pin is missing, PinnedMemory creates it and its directory, and the memory has
// zeros. The pin's name must begin with "state_tail_". It takes Linux 5.5.
//
// Call release once, after the last access. It unmaps the memory, and can also remove the pin.
func PinnedMemory(pin string, size int) (memory []byte, release func(unpin bool) error, err error) {
	spec := &ebpf.MapSpec{Name: memoryMapName, Type: ebpf.Array, KeySize: 4, ValueSize: uint32(size), MaxEntries: 1, Flags: unix.BPF_F_MMAPABLE}
	m, err := openPrivateMap(pin, spec)
	if err != nil {
		return nil, nil, fmt.Errorf("open memory %s: %w", pin, err)
	}
	defer m.Close() // The mapping keeps the map.
	memory, err = unix.Mmap(m.FD(), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, nil, fmt.Errorf("map memory %s: %w", pin, err)
	}
	return memory, func(unpin bool) error {
		if unpin {
			if err := os.Remove(pin); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return errors.Join(err, unix.Munmap(memory))
			}
		}
		return unix.Munmap(memory)
	}, nil
}

// openPrivateMap opens a pinned map, or creates and pins it. The kernel gives a new pin mode 0600.
func openPrivateMap(pin string, spec *ebpf.MapSpec) (*ebpf.Map, error) {
	var stat unix.Stat_t
	if unix.Lstat(pin, &stat) == nil {
		if int(stat.Uid) != os.Geteuid() || stat.Mode&0o077 != 0 {
			return nil, fmt.Errorf("%w: the pin is open to another user", ErrPermission)
		}
		return ebpf.LoadPinnedMap(pin, nil) // Mmap refuses a map that is too small.
	}
	m, err := ebpf.NewMap(spec)
	if err != nil {
		return nil, err
	}
	_ = os.Mkdir(filepath.Dir(pin), 0o700) // Pin reports a missing directory.
	if err := m.Pin(pin); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}
