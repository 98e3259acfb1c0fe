//go:build linux

package mapwatch

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/cilium/ebpf"
)

// pinRoot is where systems mount the BPF file system.
const pinRoot = "/sys/fs/bpf"

// MapsOf returns the Listed.Target of each map that a loaded program uses. program is the kernel's
// number or name. If several programs have the name, MapsOf returns the maps of all of them. That takes
// CAP_SYS_ADMIN. Errors: ErrNotFound, ErrPermission.
func (h *Host) MapsOf(program string) (targets []string, err error) {
	all, err := h.List()
	if err != nil {
		return nil, err
	}
	number, notNumber := strconv.ParseUint(program, 10, 32)
	isMeant := func(p User) bool { return uint64(p.ID) == number || (notNumber != nil && isNamed(p.Name, program)) }
	for _, m := range all {
		if slices.ContainsFunc(m.Programs, isMeant) {
			targets = append(targets, m.Target)
		}
	}
	if len(targets) == 0 {
		return nil, fmt.Errorf("find the maps of program %s: %w: no such program uses a map; 'mapgossip suggest' lists the maps and their programs", program, ErrNotFound)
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
