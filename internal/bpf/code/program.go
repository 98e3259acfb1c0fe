package code

import (
	"encoding/binary"

	"github.com/cilium/ebpf/asm"
)

// Program is a program, and what must be known to read it.
type Program struct {
	Instructions []Instruction
	Context      string                    // the struct of the kernel that its first argument points to
	Call         func(imm int32) string    // the name of a function of the kernel
	Pointers     map[Pointer]string        // which struct a pointer in a struct leads to
	Interfaces   map[Pointer]bool          // where structs have the index of an interface
	Maps         map[uint32]Map            // that it uses, by what its instructions call them
	Jiffies      func(address uint64) bool // whether the kernel counts them there
}

// Metadata, in Program.Pointers, is the bytes before a packet in which programs leave numbers for
// later programs.
const Metadata = "metadata"

// PacketEnd, in Program.Pointers, is the address behind the last byte of a packet.
const PacketEnd = "packet end"

// Pointer is a place in a struct of the kernel.
type Pointer struct {
	In string
	At int
}

// Map is what must be known of a map.
type Map struct {
	ID                   uint32
	KeyBytes, ValueBytes int // of the inner maps, if it is a map in a map
	Slots                int // of an array, which always has all its keys; else 0
	PerCPU, Outer        bool
	Constants            string // the value of a map that neither programs nor user space can write, such as .rodata

	isFrozen bool // it has Constants, which a Reader does not keep
}

// Instruction is a struct bpf_insn. One with a constant of 8 bytes takes two. The call of a program's
// own function has the distance in Imm, as a compiler writes it.
type Instruction struct {
	Op, Dst, Src uint8
	Off          int16
	Imm          int32
}

// IsBlinded reports whether the kernel has hidden the constants of a program, and with them which
// maps it uses: it makes them with a register that only the kernel has (bpf_jit_blind_insn). That
// is 11, or 12 since Linux 7.3.
func IsBlinded(all []Instruction) bool {
	const hidden, move, xor = 11, uint8(asm.Mov), uint8(asm.Xor)
	for i := 1; i < len(all); i++ {
		a, b := all[i-1], all[i]
		setsHidden := a.Dst >= hidden && a.Op&^7 == move
		unblinds := b.Dst == a.Dst && b.Op&^7 == xor
		if setsHidden && unblinds {
			return true
		}
	}
	return false
}

const instructionBytes = 8

// Decode reads instructions as the kernel has them on this machine.
func Decode(b []byte) []Instruction {
	all := make([]Instruction, len(b)/instructionBytes)
	little := binary.NativeEndian.Uint16([]byte{1, 0}) == 1
	for i := range all {
		b := b[i*instructionBytes:]
		all[i] = Instruction{Op: b[0], Dst: b[1] & 15, Src: b[1] >> 4, Off: int16(binary.NativeEndian.Uint16(b[2:])), Imm: int32(binary.NativeEndian.Uint32(b[4:]))}
		if !little {
			all[i].Dst, all[i].Src = all[i].Src, all[i].Dst
		}
	}
	return all
}
