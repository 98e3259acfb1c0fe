//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/privilege"
)

// pinRoot is where systems mount the BPF file system.
const pinRoot = "/sys/fs/bpf"

// MapsOf returns the maps that a loaded program uses, as targets: a pin below /sys/fs/bpf, or
// name:NAME if no other map has that name, else id:NUMBER, which means nothing after a boot.
// program is the kernel's number or name. If several programs have the name, it returns the maps of
// all of them. That takes CAP_SYS_ADMIN. Errors: ErrNotFound, ErrPermission.
func (h *Host) MapsOf(program string) (targets []string, err error) {
	fail := func(err error) ([]string, error) {
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w: run %s, or name the maps", ErrPermission, privilege.As(privilege.SysAdmin))
		}
		return nil, fmt.Errorf("find the maps of program %s: %w", program, err)
	}
	number, err := strconv.ParseUint(program, 10, 32)
	byID := err == nil
	var ids []ebpf.MapID
	found := false
	for id := ebpf.ProgramID(0); ; {
		id, err = ebpf.ProgramGetNextID(id)
		if errors.Is(err, fs.ErrNotExist) {
			break
		} else if err != nil {
			return fail(err)
		}
		if byID && uint64(id) != number {
			continue
		}
		name, uses, err := mapsOfProgram(id)
		switch {
		case errors.Is(err, fs.ErrNotExist): // it has just ended
		case err != nil:
			return fail(err)
		case byID || isNamed(name, program):
			found = true
			ids = append(ids, uses...)
		}
	}
	if found && len(ids) == 0 {
		return fail(fmt.Errorf("%w: it uses none", ErrNotFound))
	}
	if !found {
		return fail(fmt.Errorf("%w: 'bpftool prog list' shows those that are loaded", ErrNotFound))
	}
	pins := pinsBelow(pinRoot)
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if pin := pins[uint32(id)]; pin != "" {
			targets = append(targets, pin)
			continue
		}
		target := Target{ID: uint32(id)}
		fd, err := bpfMapByID(uint32(id))
		if err != nil {
			continue // it has just ended
		}
		info, err := bpfMapInfo(fd)
		unix.Close(fd)
		if err != nil {
			return fail(err)
		}
		if name := unix.ByteSliceToString(info.name[:]); name != "" {
			if only, err := (Target{Name: name}).describe(); err == nil && only.ID == uint32(id) {
				target = Target{Name: name}
			}
		}
		targets = append(targets, target.String())
	}
	return targets, nil
}

// isNamed reports whether a program has the name that was asked for. Either may be cut to what the
// kernel keeps.
func isNamed(name, asked string) bool {
	return name == asked || name == asked[:min(len(asked), NameBytes)] || asked == name[:min(len(name), NameBytes)]
}

func mapsOfProgram(id ebpf.ProgramID) (name string, maps []ebpf.MapID, err error) {
	info, err := programInfo(id)
	if err != nil {
		return "", nil, err
	}
	maps, _ = info.MapIDs()
	return info.Name, maps, nil
}

func programInfo(id ebpf.ProgramID) (*ebpf.ProgramInfo, error) {
	p, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	return p.Info()
}

// pinsBelow returns the first pin of each map in a directory and those below, by the number of the map.
func pinsBelow(dir string) map[uint32]string {
	pins := make(map[uint32]string)
	_ = filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		if err != nil || !file.Type().IsRegular() {
			return nil // what cannot be read has no pin that the agent could use
		}
		if d, err := (Target{Path: path}).describe(); err == nil && pins[d.ID] == "" {
			pins[d.ID] = path
		}
		return nil
	})
	return pins
}
