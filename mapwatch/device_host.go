//go:build linux

package mapwatch

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"runtime"
	"slices"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// deviceMap is a map, and the first program on an interface that was found to use it.
type deviceMap struct {
	program uint32
	info    mapInfo
}

// mapsOnDevice returns the maps with that name which the programs on a network interface use, sorted
// by ID. A missing interface is ErrNotFound.
func mapsOnDevice(device, name string) ([]deviceMap, error) {
	extensions, err := extensionsByProgram() // This call comes first, because its error names a missing capability.
	if err != nil {
		return nil, explainID(err)
	}
	maps, err := walkDevice(device, extensions)
	return slices.DeleteFunc(maps, func(m deviceMap) bool { return m.name() != name }), err
}

func (m deviceMap) name() string { return unix.ByteSliceToString(m.info.name[:]) }

// wholeNames returns the names that the map can have in the source of its program. It returns none
// if the program's BTF does not declare the map, as with loaders other than libbpf.
func (m deviceMap) wholeNames() []string {
	program, err := programInfo(ebpf.ProgramID(m.program))
	if err != nil {
		return nil
	}
	id, _ := program.BTFID()
	types, err := typesByID(uint32(id))
	if err != nil {
		return nil
	}
	return declaredNames(types, uint32(id) == m.info.btfID, m.info)
}

// declaredNames returns the names in the section .maps that the kernel cuts to the name of a map. If
// the map has its types from the same BTF, they tell such declarations apart.
func declaredNames(types *btf.Spec, hasTheseTypes bool, info mapInfo) (names []string) {
	var section *btf.Datasec
	if err := types.TypeByName(".maps", &section); err != nil {
		return nil
	}
	typeIDs := map[string]uint32{"key": info.keyType, "value": info.valueType}
	differs := func(member btf.Member) bool {
		pointer, isPointer := btf.As[*btf.Pointer](member.Type)
		if !hasTheseTypes || !isPointer || typeIDs[member.Name] == 0 {
			return false
		}
		id, err := types.TypeID(pointer.Target)
		return err == nil && uint32(id) != typeIDs[member.Name]
	}
	for _, item := range section.Vars {
		v, isVar := item.Type.(*btf.Var)
		if !isVar || cutName(v.Name) != unix.ByteSliceToString(info.name[:]) {
			continue
		}
		if definition, isStruct := btf.As[*btf.Struct](v.Type); isStruct && !slices.ContainsFunc(definition.Members, differs) {
			names = append(names, v.Name)
		}
	}
	return names
}

func idsOnDevice(maps []deviceMap) (ids []uint32) {
	for _, m := range maps {
		ids = append(ids, m.info.id)
	}
	return ids
}

// walkDevice is mapsOnDevice for all names. It follows tail calls, and the replaced functions of
// extensionsByProgram.
func walkDevice(device string, extensions map[uint32][]uint32) ([]deviceMap, error) {
	pending, err := attachedTo(device)
	if err != nil {
		return nil, err
	}
	var found []deviceMap
	seenPrograms := make(map[uint32]bool)
	seenMaps := make(map[ebpf.MapID]bool)
	for len(pending) > 0 {
		program := pending[0]
		pending = pending[1:]
		if seenPrograms[program] {
			continue
		}
		seenPrograms[program] = true
		pending = append(pending, extensions[program]...)
		_, maps, err := mapsOfProgram(ebpf.ProgramID(program))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // The program may have just ended.
			return nil, explainID(err)
		}
		for _, id := range maps {
			if seenMaps[id] {
				continue
			}
			seenMaps[id] = true
			info, callees, err := infoAndCallees(uint32(id))
			if errors.Is(err, ErrNotFound) { // The map has just been freed.
				continue
			}
			if err != nil {
				return nil, err
			}
			pending = append(pending, callees...)
			found = append(found, deviceMap{program, info})
		}
	}
	slices.SortFunc(found, func(a, b deviceMap) int { return cmp.Compare(a.info.id, b.info.id) })
	return found, nil
}

// infoAndCallees returns the description of a map, and the programs in it if it is a prog_array.
func infoAndCallees(id uint32) (info mapInfo, callees []uint32, err error) {
	f, err := Target{ID: id}.openHandle()
	if err != nil {
		return info, nil, err
	}
	defer unix.Close(f.fd)
	if f.info.mapType == unix.BPF_MAP_TYPE_PROG_ARRAY {
		callees, err = readOuter(f.fd, int(f.info.keyBytes), int(f.info.maxEntries))
	}
	return f.info, callees, err
}

// attachedTo returns the IDs of the XDP, tc, tcx and netkit programs on an interface of this network
// namespace.
func attachedTo(device string) ([]uint32, error) {
	iface, err := netlink.LinkByName(device)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, fmt.Errorf("%w: there is no interface %s (ip link)", ErrNotFound, device)
	}
	if err != nil {
		return nil, fmt.Errorf("look up interface %s: %w", device, err)
	}
	filters, err := filterPrograms(iface)
	if err != nil {
		return nil, fmt.Errorf("list the tc filters of %s: %w", device, err)
	}
	queried, err := queryPrograms(iface)
	if err != nil {
		return nil, fmt.Errorf("list the tcx programs of %s: %w", device, err)
	}
	programs := append(filters, queried...)
	if xdp := iface.Attrs().Xdp; xdp != nil && xdp.ProgId != 0 {
		programs = append(programs, xdp.ProgId)
	}
	return programs, nil
}

// filterPrograms returns the programs of the tc filters at the ingress and the egress of an interface.
func filterPrograms(iface netlink.Link) (programs []uint32, err error) {
	for _, side := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		filters, err := netlink.FilterList(iface, side)
		for try := 0; errors.Is(err, netlink.ErrDumpInterrupted) && try < busyTries; try++ {
			pauseBusy(try)
			filters, err = netlink.FilterList(iface, side)
		}
		if err != nil {
			return nil, err
		}
		for _, filter := range filters {
			if f, isBPF := filter.(*netlink.BpfFilter); isBPF && f.Id != 0 {
				programs = append(programs, uint32(f.Id))
			}
		}
	}
	return programs, nil
}

// queryPrograms returns the tcx and netkit programs of an interface. The kernel shows the programs
// of both ends of a netkit pair at its primary end only.
func queryPrograms(iface netlink.Link) (programs []uint32, err error) {
	hooks := []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress}
	if kit, isNetkit := iface.(*netlink.Netkit); isNetkit && kit.IsPrimary() {
		hooks = append(hooks, ebpf.AttachNetkitPrimary, ebpf.AttachNetkitPeer)
	}
	for _, hook := range hooks {
		result, err := link.QueryPrograms(link.QueryOptions{Target: iface.Attrs().Index, Attach: hook})
		isDenied := err != nil && isQueryDenied() // The library reports a denial as ErrNotSupported.
		switch {
		case isDenied && hasTCX():
			return nil, fmt.Errorf("%w: this kernel shows them to CAP_NET_ADMIN only; use a pin path, or run with that capability, too", ErrPermission)
		case isDenied: // The kernel checks the capability before it finds that it has no tcx.
		case errors.Is(err, unix.EINVAL), errors.Is(err, ebpf.ErrNotSupported): // The kernel has no tcx.
		case errors.Is(err, unix.ENODEV): // The interface has just been removed.
		case err != nil:
			return nil, explainID(err)
		default:
			for _, p := range result.Programs {
				programs = append(programs, uint32(p.ID))
			}
		}
	}
	return programs, nil
}

// isQueryDenied reports whether this thread may not use BPF_PROG_QUERY.
func isQueryDenied() bool {
	noTarget := struct{ fd uint32 }{math.MaxUint32}
	_, err := sys.BPF(unix.BPF_PROG_QUERY, unsafe.Pointer(&noTarget), unsafe.Sizeof(noTarget))
	return errors.Is(err, unix.EPERM)
}

// hasTCX reports whether the kernel has tcx. Linux 6.6 added it, and so did some vendors' older kernels.
func hasTCX() bool {
	kernel, err := sys.BTFCache().Kernel()
	if err != nil {
		return !kernelIsBefore(6, 6)
	}
	var entry *btf.Struct
	return kernel.TypeByName("tcx_entry", &entry) == nil
}

// DeviceNeedsNetAdmin reports whether a dev: target needs CAP_NET_ADMIN beside CAP_SYS_ADMIN, as on
// Linux 6.6 to 6.8. It asks the kernel if the process has CAP_SYS_ADMIN, and else goes by the version.
func DeviceNeedsNetAdmin() bool {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var had [2]unix.CapUserData
	err := unix.Capget(&header, &had[0])
	without := had
	without[0].Effective &^= 1 << unix.CAP_NET_ADMIN
	if err != nil || had[0].Effective&(1<<unix.CAP_SYS_ADMIN) == 0 || unix.Capset(&header, &without[0]) != nil {
		return !kernelIsBefore(6, 6) && kernelIsBefore(6, 9)
	}
	defer unix.Capset(&header, &had[0]) // The capability is still permitted, so this cannot fail.
	return isQueryDenied() && hasTCX()
}

// kernelIsBefore reports whether the kernel's release is older than major.minor. An unknown release is not.
func kernelIsBefore(major, minor int) bool {
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil {
		return false
	}
	release := make([]int, 2)
	_, err := fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &release[0], &release[1])
	return err == nil && slices.Compare(release, []int{major, minor}) < 0
}

// extensionsByProgram returns, by program ID, the programs that replace its functions, as libxdp's
// components do in its dispatcher. Links name their target since Linux 5.13.
func extensionsByProgram() (map[uint32][]uint32, error) {
	extensions := make(map[uint32][]uint32)
	for id := uint32(0); ; {
		var err error
		id, err = bpfNextLinkID(id)
		if errors.Is(err, unix.ENOENT) {
			return extensions, nil
		}
		if err != nil {
			return nil, err
		}
		info, err := bpfLinkInfo(id)
		if errors.Is(err, fs.ErrPermission) {
			return nil, err
		}
		// Any other error is about one link, which has just ended or is still being attached.
		if err == nil && info.linkType == unix.BPF_LINK_TYPE_TRACING && isExtension(info.program) {
			extensions[info.target] = append(extensions[info.target], info.program)
		}
	}
}

// isExtension reports whether a program replaces a function. A program that has ended does not.
func isExtension(id uint32) bool {
	p, err := ebpf.NewProgramFromID(ebpf.ProgramID(id))
	if err != nil {
		return false
	}
	defer p.Close()
	return p.Type() == ebpf.Extension
}
