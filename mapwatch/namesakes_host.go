//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Namesakes implements Kernel.
func (h *Host) Namesakes(name string) ([]Namesake, error) {
	ids, err := mapsNamed(name)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	used, err := h.usedMaps()
	if err != nil {
		return nil, fmt.Errorf("list the maps of this host's programs: %w", explainID(err))
	}
	namesakes := make([]Namesake, len(ids))
	for i, id := range ids {
		namesakes[i] = Namesake{ID: id, Used: used[id]}
	}
	return namesakes, nil
}

// usedMaps returns the IDs of the maps that programs use, apart from the programs of agents.
func (h *Host) usedMaps() (map[uint32]bool, error) {
	programs, err := h.Programs()
	if err != nil { // The iterator needs the kernel's types.
		return usedMapsByWalk()
	}
	used := make(map[uint32]bool)
	for _, p := range programs {
		for _, m := range p.Maps {
			used[m.ID] = true
		}
	}
	return used, nil
}

// usedMapsByWalk is usedMaps by several system calls for each program, which need CAP_SYS_ADMIN.
func usedMapsByWalk() (map[uint32]bool, error) {
	used := make(map[uint32]bool)
	for id := ebpf.ProgramID(0); ; {
		var err error
		id, err = ebpf.ProgramGetNextID(id)
		if errors.Is(err, fs.ErrNotExist) {
			return used, nil
		}
		if err != nil {
			return nil, err
		}
		info, err := programInfo(id)
		if errors.Is(err, fs.ErrNotExist) { // The program has just ended.
			continue
		}
		if err != nil {
			return nil, err
		}
		if isOwnProgram(info.Type, info.Name[:min(len(info.Name), NameBytes)]) {
			continue
		}
		maps, _ := info.MapIDs()
		for _, m := range maps {
			used[uint32(m)] = true
		}
	}
}

// openName opens the only map that a name: or dev: target fits.
func (t Target) openName() (int, error) {
	if t.Device != "" {
		return t.openOnDevice()
	}
	ids, err := mapsNamed(t.Name)
	switch {
	case err != nil:
		return -1, err
	case len(ids) == 0:
		return -1, fmt.Errorf("%w: the kernel has no map with this name ('mapgossip suggest' lists the maps)", ErrNotFound)
	case len(ids) > 1:
		return -1, Ambiguous(t.Name, ids)
	}
	return openID(ids[0])
}

func (t Target) openOnDevice() (int, error) {
	maps, err := mapsOnDevice(t.Device, t.Name)
	if err != nil {
		return -1, err
	}
	var others []string
	if t.Whole != "" {
		maps = slices.DeleteFunc(maps, func(m deviceMap) bool {
			names := m.wholeNames()
			others = append(others, names...)
			return len(names) > 0 && !slices.Contains(names, t.Whole)
		})
	}
	switch {
	case len(maps) == 0 && len(others) > 0:
		return -1, fmt.Errorf("%w: no program on %s uses a map with this name, but one uses %s: correct the target if you mean that map", ErrNotFound, t.Device, others[0])
	case len(maps) == 0:
		return -1, fmt.Errorf("%w: no program on %s uses a map with this name ('mapgossip suggest' lists the maps)", ErrNotFound, t.Device)
	case len(maps) > 1 && maps[0].program == maps[1].program:
		return -1, fmt.Errorf("%w: one program on %s uses several maps that the kernel calls %s, IDs %s; give the maps names that differ in their first %d bytes, or use a pin path",
			ErrAmbiguous, t.Device, t.Name, joinIDs(idsOnDevice(maps)), NameBytes)
	case len(maps) > 1:
		return -1, fmt.Errorf("%w: the programs on %s use %d maps with this name, IDs %s, because each load of an object creates its own maps, as at the ingress and the egress; "+
			"pin the map so that all loads share it (LIBBPF_PIN_BY_NAME), or detach a program if it is outdated", ErrAmbiguous, t.Device, len(maps), joinIDs(idsOnDevice(maps)))
	}
	return openID(maps[0].info.id)
}

// mapsNamed returns the IDs of all maps with that name.
func mapsNamed(name string) ([]uint32, error) {
	var ids []uint32
	for next := ebpf.MapID(0); ; {
		var err error
		next, err = ebpf.MapGetNextID(next)
		if errors.Is(err, unix.ENOENT) {
			return ids, nil
		}
		if err != nil {
			return nil, explainID(err)
		}
		id := uint32(next)
		fd, err := bpfMapByID(id)
		if errors.Is(err, unix.ENOENT) {
			continue // freed since
		}
		if err != nil {
			return nil, explainID(err)
		}
		info, err := bpfMapInfo(fd)
		unix.Close(fd)
		if err != nil {
			return nil, fmt.Errorf("read description of map %d: %w", id, err)
		}
		if unix.ByteSliceToString(info.name[:]) == name {
			ids = append(ids, id)
		}
	}
}
