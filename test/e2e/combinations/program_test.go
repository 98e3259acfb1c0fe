//go:build e2e

package combinations

import (
	"encoding/binary"
	"errors"
	"runtime"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// These are the sizes of a cell's value, before and after its struct has changed.
const smallValue, grownValue = 32, 64

// member is a number in a value.
type member struct {
	name      string
	at, width int
}

func (m member) load(value []byte) uint64 {
	var word [8]byte
	copy(word[:], value[m.at:][:m.width])
	return binary.LittleEndian.Uint64(word[:])
}

func (m member) store(value []byte, n uint64) {
	copy(value[m.at:][:m.width], binary.LittleEndian.AppendUint64(nil, n))
}

// cut returns the part of n that fits the member.
func (m member) cut(n uint64) uint64 { return n << (64 - 8*m.width) >> (64 - 8*m.width) }

// layout is the struct of a cell's values. Each member has a word of its own.
type layout struct {
	valueBytes                   int
	field, state, start, packets member
	added                        []member // Only the grown struct has these. They stay zero.
}

func (c cell) layout() layout {
	word := func(i int) int { return (c.sample + i) % 4 * 8 }
	field := member{"field", word(0), c.kind.widths[c.sample/4%len(c.kind.widths)]}
	if c.sample%2 == 1 && field.width != 6 {
		field.at += 8 - field.width
	}
	return layout{smallValue, field, member{"state", word(1), 4}, member{"start", word(2), 8}, member{"packets", word(3), 8}, nil}
}

// grownLayout returns the second version of the struct. It has a further member, and the old ones
// have other places and another order. A field that the configuration names by its bytes stays.
func (c cell) grownLayout() layout {
	l := c.layout()
	l.valueBytes = grownValue
	l.added = []member{{"added", l.state.at, 8}}
	moved := []*member{&l.state, &l.start, &l.packets}
	if !c.namesBytes() {
		moved = append(moved, &l.field)
	}
	for _, m := range moved {
		m.at = smallValue + (m.at+8)%smallValue
	}
	return l
}

func unsigned(width int) btf.Type {
	if width == 6 {
		return &btf.Array{Index: unsigned(4), Type: unsigned(1), Nelems: 6}
	}
	return &btf.Int{Name: map[int]string{1: "u8", 2: "u16", 4: "u32", 8: "u64"}[width], Size: uint32(width)}
}

// spec describes a kernel map of the cell, with its types.
func (c cell) spec(l layout) *ebpf.MapSpec {
	members := append([]member{l.field, l.state, l.start, l.packets}, l.added...)
	valueBytes := uint32(l.valueBytes)
	slices.SortFunc(members, func(a, b member) int { return a.at - b.at })
	value, section := &btf.Struct{Name: "value", Size: valueBytes}, &btf.Datasec{Name: ".bss", Size: valueBytes}
	for _, m := range members {
		value.Members = append(value.Members, btf.Member{Name: m.name, Type: unsigned(m.width), Offset: btf.Bits(8 * m.at)})
		variable := &btf.Var{Name: m.name, Type: unsigned(m.width), Linkage: btf.GlobalVar}
		section.Vars = append(section.Vars, btf.VarSecinfo{Type: variable, Offset: uint32(m.at), Size: uint32(m.width)})
	}
	spec := &ebpf.MapSpec{Name: "cell", KeySize: 4, ValueSize: valueBytes, MaxEntries: 16, Key: unsigned(4), Value: value}
	spec.Type = map[string]ebpf.MapType{
		mapwatch.TypeHash: ebpf.Hash, mapwatch.TypeRHash: typeRHash, mapwatch.TypeLRUHash: ebpf.LRUHash,
		mapwatch.TypeArray: ebpf.Array, mapwatch.TypeLPMTrie: ebpf.LPMTrie, mapwatch.TypePerCPUHash: ebpf.PerCPUHash,
		mapwatch.TypeLRUPerCPUHash: ebpf.LRUCPUHash, mapwatch.TypePerCPUArray: ebpf.PerCPUArray,
	}[c.mapType]
	switch {
	case c.form == global:
		spec.Name, spec.MaxEntries, spec.Flags = ".bss", 1, unix.BPF_F_MMAPABLE
		spec.Key, spec.Value = new(btf.Void), section
	case c.isTrie():
		spec.KeySize, spec.Flags = 8, unix.BPF_F_NO_PREALLOC
		spec.Key = &btf.Struct{Name: "key", Size: 8, Members: []btf.Member{
			{Name: "prefixlen", Type: unsigned(4)}, {Name: "address", Type: unsigned(4), Offset: 32}}}
	case c.isLRU(): // A smaller map could evict at any time, so no delete would count.
		spec.MaxEntries = uint32(256 * ebpf.MustPossibleCPU())
	case spec.Type == typeRHash:
		spec.Flags = unix.BPF_F_NO_PREALLOC
	}
	return spec
}

const typeRHash = ebpf.MapType(35) // BPF_MAP_TYPE_RHASH

// An operation is what a packet makes the program do. A store adds its width.
const (
	opUpdate = 0
	opDelete = 16
	opStore  = 32
	opAdd    = 48
)

// These are the offsets in a packet, which begins with the operation.
const (
	packetOffset = 4 // of the member, in the value
	packetKey    = 8
	packetValue  = 16
	packetBytes  = packetValue + grownValue
)

// newProgram loads an XDP program that changes m as each packet says. It returns 0 after a success.
// It can add only to the given counters, because the agent holds a map back in which programs count
// without a field.
func newProgram(m *ebpf.Map, counters []member) (*ebpf.Program, error) {
	const packet, op, offset = asm.R6, asm.R7, asm.R8
	code := asm.Instructions{
		asm.LoadMem(packet, asm.R1, 0, asm.Word),
		asm.LoadMem(asm.R2, asm.R1, 4, asm.Word),
		asm.Mov.Reg(asm.R3, packet),
		asm.Add.Imm(asm.R3, packetBytes),
		asm.JGT.Reg(asm.R3, asm.R2, "fail"),
		asm.LoadMem(op, packet, 0, asm.Word),
		asm.LoadMem(offset, packet, packetOffset, asm.Word),
		asm.LoadMapPtr(asm.R1, m.FD()),
		asm.Mov.Reg(asm.R2, packet),
		asm.Add.Imm(asm.R2, packetKey),
		asm.JNE.Imm(op, opUpdate, "delete"),
		asm.Mov.Reg(asm.R3, packet),
		asm.Add.Imm(asm.R3, packetValue),
		asm.Mov.Imm(asm.R4, 0),
		asm.FnMapUpdateElem.Call(),
		asm.Return(),
		asm.JNE.Imm(op, opDelete, "lookup").WithSymbol("delete"),
		asm.FnMapDeleteElem.Call(),
		asm.Return(),
		asm.FnMapLookupElem.Call().WithSymbol("lookup"),
		asm.JEq.Imm(asm.R0, 0, "fail"),
		asm.LoadMem(asm.R1, packet, packetValue, asm.DWord),
	}
	inPlace := func(operation int, writes ...asm.Instruction) {
		body := append(writes, asm.Mov.Imm(asm.R0, 0), asm.Return())
		skip := asm.Instruction{OpCode: asm.JNE.Op(asm.ImmSource), Dst: op, Constant: int64(operation), Offset: int16(len(body))}
		code = append(append(code, skip), body...)
	}
	sizes := map[int]asm.Size{1: asm.Byte, 2: asm.Half, 4: asm.Word, 8: asm.DWord}
	for _, width := range []int{1, 2, 4, 8} {
		bound := asm.And.Imm(offset, int32(m.ValueSize())-int32(width))
		inPlace(opStore+width, bound, asm.Add.Reg(asm.R0, offset), asm.StoreMem(asm.R0, 0, asm.R1, sizes[width]))
	}
	for _, c := range counters {
		inPlace(opAdd, asm.Add.Imm(asm.R0, int32(c.at)), asm.StoreXAdd(asm.R0, asm.R1, sizes[c.width]))
	}
	code = append(code, asm.Mov.Imm(asm.R0, 1).WithSymbol("fail"), asm.Return())
	return ebpf.NewProgram(&ebpf.ProgramSpec{Name: "cell", Type: ebpf.XDP, License: "GPL", Instructions: code})
}

var errRefused = errors.New("the program's operation failed")

// send passes one packet through a program, on one CPU.
func send(program *ebpf.Program, cpu, op, offset int, key, value []byte) error {
	packet := make([]byte, packetBytes)
	packet[0], packet[packetOffset] = byte(op), byte(offset)
	copy(packet[packetKey:], key)
	copy(packet[packetValue:], value)

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, one unix.CPUSet
	one.Set(cpu)
	if err := errors.Join(unix.SchedGetaffinity(0, &before), unix.SchedSetaffinity(0, &one)); err != nil {
		return err
	}
	result, err := program.Run(&ebpf.RunOptions{Data: packet})
	if err == nil && result != 0 {
		err = errRefused
	}
	return errors.Join(err, unix.SchedSetaffinity(0, &before))
}
