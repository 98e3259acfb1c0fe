//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/sys/privilege"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// List returns the maps of this host in the order of their IDs, without the maps and programs of
// agents. It sees the pins, interfaces and processes of this process's namespaces, and needs
// CAP_SYS_ADMIN. Errors: ErrPermission, ErrUnsupported.
func (h *Host) List() ([]Listed, error) {
	all, err := listMaps()
	if errors.Is(err, unix.EPERM) && !sys.InUserNamespace() {
		return nil, fmt.Errorf("list the maps of this host: %w: run %s, or name the pins of the maps", ErrPermission, privilege.As(privilege.SysAdmin))
	}
	if err != nil {
		return nil, fmt.Errorf("list the maps of this host: %w", explainID(err))
	}
	return all, nil
}

func listMaps() ([]Listed, error) {
	all, err := describeAll()
	if err != nil {
		return nil, err
	}
	own, err := readOwnObjects()
	if err != nil {
		return nil, err
	}
	programs, ownPrograms, err := programsByMap(own)
	if err != nil {
		return nil, err
	}
	reached, err := mapsByInterface()
	if err != nil {
		return nil, err
	}
	processes, agents := processesByMap(ownPrograms)
	pins := pinsByMap()
	namesakes := make(map[string][]uint32)
	for _, m := range all {
		namesakes[m.Name] = append(namesakes[m.Name], m.ID)
	}
	var listed []Listed
	for _, m := range all {
		m.Programs = programs[m.ID]
		m.Processes = processes[m.ID]
		if own.hasMap(m, pins[m.ID], agents) {
			continue
		}
		for _, r := range reached {
			if slices.Contains(r.maps, m.ID) {
				m.Interfaces = append(m.Interfaces, r.name)
			}
		}
		m.Target = bestTarget(m, pins[m.ID], reached, namesakes[m.Name])
		listed = append(listed, m)
	}
	return listed, nil
}

// reachedMaps has the maps that the programs of one network interface use.
type reachedMaps struct {
	name string
	maps []uint32
}

// mapsByInterface returns the maps of each interface of this network namespace.
func mapsByInterface() (all []reachedMaps, err error) {
	extensions, err := extensionsByProgram()
	if err != nil {
		return nil, err
	}
	interfaces, err := netlink.LinkList()
	for try := 0; errors.Is(err, netlink.ErrDumpInterrupted) && try < busyTries; try++ {
		pauseBusy(try)
		interfaces, err = netlink.LinkList()
	}
	if err != nil {
		return nil, fmt.Errorf("list the interfaces: %w", err)
	}
	for _, i := range interfaces {
		name := i.Attrs().Name
		// A dev: target would fail where the walk does, so such an interface offers none.
		if maps, err := walkDevice(name, extensions); err == nil && len(maps) > 0 {
			all = append(all, reachedMaps{name, idsOnDevice(maps)})
		}
	}
	return all, nil
}

// bestTarget returns Listed.Target. namesakes has the IDs of all maps with the name of m.
func bestTarget(m Listed, pins []string, reached []reachedMaps, namesakes []uint32) string {
	candidates := slices.Clone(pins)
	isNamesake := func(id uint32) bool { return id != m.ID && slices.Contains(namesakes, id) }
	for _, r := range reached {
		if slices.Contains(r.maps, m.ID) && !slices.ContainsFunc(r.maps, isNamesake) {
			candidates = append(candidates, "dev:"+r.name+"/"+m.Name)
		}
	}
	if len(namesakes) == 1 {
		candidates = append(candidates, "name:"+m.Name)
	}
	for _, text := range candidates {
		// A map may have no name, and a pin's path may have wildcards.
		if t, err := ParseTarget(text); err == nil && !t.IsPattern() {
			return text
		}
	}
	return Target{ID: m.ID}.String()
}

// describeAll returns the ID, the name and the type of every map.
func describeAll() (all []Listed, err error) {
	for id := ebpf.MapID(0); ; {
		id, err = ebpf.MapGetNextID(id)
		if errors.Is(err, fs.ErrNotExist) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		info, err := Target{ID: uint32(id)}.info()
		if errors.Is(err, ErrNotFound) { // The map has just been freed.
			continue
		}
		if err != nil {
			return nil, err
		}
		mapType, _ := describeType(info.mapType)
		all = append(all, Listed{ID: info.id, Name: unix.ByteSliceToString(info.name[:]), Type: mapType})
	}
}

// KernelName returns the kernel's name of the map that t leads to, which may be empty. Any type of map
// will do. Errors are those of Kernel.Open.
func (t Target) KernelName() (string, error) {
	info, err := t.info()
	return unix.ByteSliceToString(info.name[:]), err
}

func (t Target) info() (mapInfo, error) {
	f, err := t.openHandle()
	if err != nil {
		return mapInfo{}, err
	}
	unix.Close(f.fd)
	return f.info, nil
}

// programsByMap returns the programs that use each map, and apart from them the IDs of agents' programs.
func programsByMap(own ownObjects) (users map[uint32][]User, ofAgents map[uint32]bool, err error) {
	users = make(map[uint32][]User)
	ofAgents = make(map[uint32]bool)
	for id := ebpf.ProgramID(0); ; {
		id, err = ebpf.ProgramGetNextID(id)
		if errors.Is(err, fs.ErrNotExist) {
			return users, ofAgents, nil
		}
		if err != nil {
			return nil, nil, err
		}
		info, err := programInfo(id)
		switch {
		case errors.Is(err, fs.ErrNotExist): // The program has just ended.
		case err != nil:
			return nil, nil, err
		case own.hasProgram(info.Type, info.Name):
			ofAgents[uint32(id)] = true
		default:
			maps, _ := info.MapIDs()
			for _, m := range maps {
				users[uint32(m)] = append(users[uint32(m)], User{uint32(id), info.Name})
			}
		}
	}
}

// mostDescriptors limits the search in one process, because a server can have a million sockets. A
// loader opens its maps early, so they have low numbers.
const mostDescriptors = 4096

// processesByMap returns the other processes that hold each map open, and the IDs of the processes that
// hold a program of an agent. It passes over whatever this process may not read.
func processesByMap(ownPrograms map[uint32]bool) (users map[uint32][]User, agents map[uint32]bool) {
	users = make(map[uint32][]User)
	agents = make(map[uint32]bool)
	dirs, _ := os.ReadDir("/proc")
	for _, dir := range dirs {
		pid, err := strconv.Atoi(dir.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		maps, programs := heldBy("/proc/" + dir.Name())
		if len(maps) == 0 {
			continue
		}
		name, _ := os.ReadFile("/proc/" + dir.Name() + "/comm")
		process := User{uint32(pid), strings.TrimSuffix(string(name), "\n")}
		agents[process.ID] = slices.ContainsFunc(programs, func(id uint32) bool { return ownPrograms[id] })
		slices.Sort(maps)
		for _, id := range slices.Compact(maps) {
			users[id] = append(users[id], process)
		}
	}
	return users, agents
}

// heldBy returns the IDs of the maps and programs that a process holds, the latter also by links.
func heldBy(process string) (maps, programs []uint32) {
	dir, err := os.Open(process + "/fd")
	if err != nil {
		return nil, nil
	}
	defer dir.Close()
	descriptors, _ := dir.Readdirnames(mostDescriptors)
	for _, fd := range descriptors {
		if kind, _ := os.Readlink(process + "/fd/" + fd); !strings.HasPrefix(kind, "anon_inode:bpf") {
			continue
		}
		about, _ := os.ReadFile(process + "/fdinfo/" + fd)
		for line := range strings.Lines(string(about)) {
			label, number, _ := strings.Cut(line, ":")
			id, _ := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
			switch label {
			case "map_id":
				maps = append(maps, uint32(id))
			case "prog_id":
				programs = append(programs, uint32(id))
			}
		}
	}
	return maps, programs
}

// pinsByMap returns the pins of each map in all BPF file systems. Those below pinRoot come first.
func pinsByMap() map[uint32][]string {
	pins := make(map[uint32][]string)
	for _, root := range pinRoots() {
		_ = filepath.WalkDir(root, func(path string, file fs.DirEntry, err error) error {
			if err != nil || !file.Type().IsRegular() {
				return nil // The agent could not use a pin that cannot be read.
			}
			if info, err := (Target{Path: path}).info(); err == nil {
				pins[info.id] = append(pins[info.id], path)
			}
			return nil
		})
	}
	return pins
}

// pinRoots returns pinRoot and the other mount points of BPF file systems.
func pinRoots() []string {
	roots := []string{pinRoot}
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	mounts, _ := os.ReadFile("/proc/self/mounts") // Without the file, the usual place is still searched.
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Split(line, " ")
		if len(fields) < 3 || fields[2] != "bpf" {
			continue
		}
		// Another file system may be mounted over this one.
		if root := unescape.Replace(fields[1]); !slices.Contains(roots, root) && sys.OnBPFFS(root) {
			roots = append(roots, root)
		}
	}
	return roots
}
