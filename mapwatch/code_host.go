//go:build linux

package mapwatch

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// programInfo is the start of struct bpf_prog_info.
type programInfo struct {
	programType  uint32
	_            uint32 // id
	tag          [unix.BPF_TAG_SIZE]byte
	_            uint32 // jited_prog_len
	codeBytes    uint32
	_            unsafe.Pointer // jited_prog_insns
	instructions unsafe.Pointer
	_            uint64 // load_time
	_            uint32 // created_by_uid
	maps         uint32
	mapIDs       unsafe.Pointer
	name         [unix.BPF_OBJ_NAME_LEN]byte
}

// loadedProgram is a program as the kernel shows it.
type loadedProgram struct {
	programInfo
	uses map[uint32]code.Map
	code []byte
}

// readProgram returns a program that uses one of these maps, or nil.
func readProgram(id ebpf.ProgramID, of []uint32) (*loadedProgram, error) {
	program, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return nil, err
	}
	defer program.Close()
	var size programInfo
	if err := bpfObjectInfo(program.FD(), &size); err != nil {
		return nil, err
	}
	ids := make([]uint32, size.maps)
	p := loadedProgram{uses: make(map[uint32]code.Map)}
	p.programInfo = programInfo{maps: size.maps, mapIDs: unsafe.Pointer(unsafe.SliceData(ids))}
	if err := bpfObjectInfo(program.FD(), &p.programInfo); err != nil {
		return nil, err
	}
	ours := isOwnProgram(ebpf.ProgramType(p.programType), unix.ByteSliceToString(p.name[:]))
	if ours || !slices.ContainsFunc(ids, func(id uint32) bool { return slices.Contains(of, id) }) {
		return nil, nil
	}
	for _, id := range ids {
		p.uses[id], err = codeMap(id)
		if err != nil {
			return nil, err
		}
	}
	p.code = make([]byte, size.codeBytes)
	p.programInfo = programInfo{codeBytes: size.codeBytes, instructions: unsafe.Pointer(unsafe.SliceData(p.code))}
	if err := bpfObjectInfo(program.FD(), &p.programInfo); err != nil {
		return nil, err
	}
	if p.instructions == nil || len(p.code) == 0 || code.IsBlinded(code.Decode(p.code)) {
		return nil, fmt.Errorf("%w: the kernel hides its instructions: load it with sysctl net.core.bpf_jit_harden=0", ErrPermission)
	}
	return &p, nil
}

// ownOperations are the programs with which agents read and write maps, by their names in the kernel.
var ownOperations = []string{"write_in_place", "write_in_place_", "exchange", lookupProgLookUp, timersProgSetTimer, "add_in_window", typereaderProgReadTypes}

// isOwnProgram reports whether agents load a program.
func isOwnProgram(kind ebpf.ProgramType, name string) bool {
	return kind == ebpf.CGroupSKB && slices.Contains(ownOperations, name) || kind == ebpf.Syscall && name == armedProgListArmed
}

// Uses implements Kernel.
func (h *Host) Uses(ctx context.Context, maps []uint32) ([]code.Use, error) {
	h.codes.mu.Lock()
	defer h.codes.mu.Unlock()
	if h.codes.loaded == nil {
		h.codes.loaded = make(map[ebpf.ProgramID]readCode)
	}
	var all code.Reader
	alike := make(map[string]*code.Reader)
	loaded := make(map[ebpf.ProgramID]readCode)
	for id := ebpf.ProgramID(0); ; {
		var err error
		id, err = ebpf.ProgramGetNextID(id)
		if errors.Is(err, fs.ErrNotExist) {
			h.codes.loaded = loaded // forget those that have ended
			return all.Uses(), nil
		} else if err != nil {
			return nil, fmt.Errorf("read the programs of this host: %w", err)
		}
		p, known := h.codes.loaded[id]
		if !known {
			p, err = h.codes.read(ctx, id, maps, alike)
			if errors.Is(err, fs.ErrNotExist) { // it has just ended
				continue
			} else if err != nil {
				return nil, fmt.Errorf("read program %d: %w", id, err)
			}
		}
		if p.does == nil {
			continue
		}
		h.codes.loaded[id] = p // the next call goes on from here if this one ends early
		loaded[id] = p
		if slices.ContainsFunc(p.maps, func(id uint32) bool { return slices.Contains(maps, id) }) {
			all.Add(p.does)
		}
	}
}

// readCode is what a program does with the elements of its maps.
type readCode struct {
	maps []uint32
	does *code.Reader
}

// codeReader remembers what it has read, because a program never changes.
type codeReader struct {
	mu     sync.Mutex
	facts  *codeFacts
	loaded map[ebpf.ProgramID]readCode
}

// read reads a program if it uses one of these maps. alike has those that were read before, by
// their code and maps: many are loaded once for each interface.
func (r *codeReader) read(ctx context.Context, id ebpf.ProgramID, of []uint32, alike map[string]*code.Reader) (readCode, error) {
	p, err := readProgram(id, of)
	if err != nil || p == nil {
		return readCode{}, err
	}
	same := fmt.Sprint(p.tag, p.uses)
	if alike[same] == nil {
		if r.facts == nil {
			r.facts, err = readCodeFacts()
			if err != nil {
				return readCode{}, err
			}
		}
		does := new(code.Reader)
		if whole := does.Read(ctx, r.facts.program(p)); ctx.Err() != nil {
			return readCode{}, context.Cause(ctx)
		} else if !whole {
			return readCode{}, fmt.Errorf("%w: it is too large", ErrUnsupported)
		}
		alike[same] = does
	}
	return readCode{slices.Collect(maps.Keys(p.uses)), alike[same]}, nil
}

// codeFacts is what must be known of a kernel to read programs.
type codeFacts struct {
	names      map[uint64]string // of its functions that have to do with BPF
	callBase   uint64            // calls are relative to it
	pointers   map[code.Pointer]string
	interfaces map[code.Pointer]bool
}

func readCodeFacts() (*codeFacts, error) {
	f := &codeFacts{names: make(map[uint64]string)}
	file, err := os.Open(sys.KallsymsPath)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		has := func(part string) bool { return bytes.Contains(lines.Bytes(), []byte(part)) }
		if !has("bpf") && !has("_elem") && !has("map_redirect") { // most of 100,000
			continue
		}
		fields := strings.Fields(lines.Text()) // address, type, name, perhaps a module
		if len(fields) < 3 {
			continue
		}
		if address, err := strconv.ParseUint(fields[0], 16, 64); err == nil && address != 0 {
			f.names[address] = fields[2]
			if fields[2] == "__bpf_call_base" {
				f.callBase = address
			}
		}
	}
	if f.callBase == 0 {
		return nil, fmt.Errorf("%w: %s hides the addresses of functions from this process: %s", ErrPermission, sys.KallsymsPath, sys.KallsymsRemedy())
	}
	f.findInterfaces()
	return f, nil
}

// findInterfaces finds out how programs get the index of an interface, and a packet's metadata.
// Without the kernel's types, it finds nothing.
func (f *codeFacts) findInterfaces() {
	f.pointers = make(map[code.Pointer]string)
	f.interfaces = make(map[code.Pointer]bool)
	kernel, err := sys.BTFCache().Kernel()
	if err != nil {
		return
	}
	find := func(name, member string) (at int, found bool) {
		var in *btf.Struct
		if kernel.TypeByName(name, &in) != nil {
			return 0, false
		}
		bits, found := sys.OffsetOf(in, member)
		return bits / 8, found
	}
	for _, p := range []struct{ in, member, to string }{
		{"xdp_buff", "rxq", "xdp_rxq_info"}, {"xdp_rxq_info", "dev", "net_device"}, {"sk_buff", "dev", "net_device"},
		{"net_device", "ifindex", ""}, {"sk_buff", "skb_iif", ""}, {"xdp_buff", "data_meta", code.Metadata},
	} {
		switch at, found := find(p.in, p.member); {
		case !found:
		case p.to == "":
			f.interfaces[code.Pointer{In: p.in, At: at}] = true
		default:
			f.pointers[code.Pointer{In: p.in, At: at}] = p.to
		}
	}
	if at, found := find("bpf_skb_data_end", "data_meta"); found { // that struct is in the control buffer
		buffer, _ := find("sk_buff", "cb")
		f.pointers[code.Pointer{In: "sk_buff", At: buffer + at}] = code.Metadata
	}
}

// program returns what package code wants to know of a program.
func (f *codeFacts) program(p *loadedProgram) code.Program {
	to := code.Program{
		Instructions: code.Decode(p.code),
		Call:         func(imm int32) string { return f.names[f.callBase+uint64(int64(imm))] },
		Pointers:     f.pointers, Interfaces: f.interfaces,
		Maps: p.uses,
	}
	switch ebpf.ProgramType(p.programType) {
	case ebpf.XDP:
		to.Context = "xdp_buff"
	case ebpf.SchedCLS, ebpf.SchedACT, ebpf.CGroupSKB, ebpf.SocketFilter, ebpf.SkSKB, ebpf.LWTIn, ebpf.LWTOut, ebpf.LWTXmit:
		to.Context = "sk_buff"
	}
	return to
}

// constantsIn returns the only value of an array if the array is frozen, or else "".
func constantsIn(fd, valueBytes int) string {
	about, _ := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(fd))
	value := make([]byte, valueBytes)
	if !bytes.Contains(about, []byte("\nfrozen:\t1\n")) || bpfLookup(fd, make([]byte, 4), value, 0) != nil {
		return ""
	}
	return string(value)
}

// codeMap returns what package code wants to know of a map.
func codeMap(id uint32) (code.Map, error) {
	fd, err := bpfMapByID(id)
	if err != nil {
		return code.Map{}, err
	}
	defer unix.Close(fd)
	info, err := bpfMapInfo(fd)
	m := code.Map{ID: id, KeyBytes: int(info.keyBytes), ValueBytes: int(info.valueBytes)}
	switch ebpf.MapType(info.mapType) {
	case ebpf.Array:
		m.Slots = int(info.maxEntries)
		if info.flags&unix.BPF_F_RDONLY_PROG != 0 && info.maxEntries == 1 {
			m.Constants = constantsIn(fd, m.ValueBytes)
		}
	case ebpf.PerCPUArray:
		m.PerCPU = true
		m.Slots = int(info.maxEntries)
	case ebpf.PerCPUHash, ebpf.LRUCPUHash:
		m.PerCPU = true
	case ebpf.ArrayOfMaps, ebpf.HashOfMaps:
		m.Outer = true
		m.KeyBytes = 0
		m.ValueBytes = 0
		if inner, err := innerIDs(Target{ID: id}); err == nil && len(inner) > 0 {
			if first, err := codeMap(inner[0]); err == nil {
				m.KeyBytes = first.KeyBytes
				m.ValueBytes = first.ValueBytes
			}
		}
	}
	return m, err
}
