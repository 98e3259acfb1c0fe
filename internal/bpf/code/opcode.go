package code

import (
	"fmt"
	"slices"

	"github.com/cilium/ebpf/asm"
)

// Masks of an opcode that package asm does not export.
const (
	opMask   = 0xf0
	modeMask = 0xe0
	sizeMask = 0x18
	register = 0x08 // whether the operand is one
)

// speculationBarrier is BPF_ST | BPF_NOSPEC, which stores nothing. The verifier inserts it if the
// loader lacks CAP_PERFMON.
const speculationBarrier = 0xc2

// mayGoto is BPF_JMP32 | BPF_JCOND, which only the kernel has. It may jump by its operand.
const mayGoto = 0xe6

// Pseudo registers in the source of a constant of 8 bytes, and of a call (linux/bpf.h).
const (
	pseudoMap      = 1
	pseudoMapValue = 2
	pseudoFunction = 4
	pseudoCall     = 1
	pseudoKfunc    = 2
)

// What an atomic instruction does, beside the operations of ALU instructions (linux/bpf.h).
const (
	fetches = 1
	xchg    = 0xe1
	cmpxchg = 0xf1
	acquire = 0x100
	release = 0x110
)

// upperHalf is the offset of a multiplication that yields the upper half of the product. It exists
// only inside the kernel.
const upperHalf = 1

// framePointer is the last register that compilers have.
const framePointer = 10

// checkInstructions returns an error that wraps ErrUnknown unless the reader knows what each
// instruction means. Kernels add instructions, and give new meanings to unused fields of old ones.
func checkInstructions(all []Instruction) error {
	var isSet [registers]bool
	for pc := 0; pc < len(all); pc++ {
		ins := all[pc]
		if !isKnown(ins, &isSet) || (isOwnCall(ins) && !beginsFunction(all, pc+1+int(ins.Imm))) {
			return fmt.Errorf("%w: number %d, with the opcode %#02x", ErrUnknown, pc, ins.Op)
		}
		if class := asm.Class(ins.Op & 7); class.IsALU() || class.IsLoad() {
			isSet[ins.Dst%registers] = true
		}
		if ins.Op == uint8(asm.LoadImmOp(asm.DWord)) {
			pc++
		}
	}
	return nil
}

func isOwnCall(ins Instruction) bool {
	return ins.Op == uint8(asm.Call.Op(asm.ImmSource)) && ins.Src == pseudoCall
}

// beginsFunction reports whether no path runs into an instruction from the one before.
func beginsFunction(all []Instruction, pc int) bool {
	if pc <= 0 || pc >= len(all) {
		return false
	}
	before := all[pc-1]
	op := asm.JumpOp(before.Op & opMask)
	return asm.Class(before.Op&7).IsJump() && (op == asm.Exit || op == asm.Ja)
}

// isKnown is checkInstructions for one instruction. isSet has the registers that earlier ones write.
func isKnown(ins Instruction, isSet *[registers]bool) bool {
	// A register of the kernel that nothing has written points to arguments on the stack.
	isBase := func(r uint8) bool { return r <= framePointer || isSet[r%registers] }
	switch class, mode := asm.Class(ins.Op&7), asm.Mode(ins.Op&modeMask); {
	case class.IsALU():
		op := asm.ALUOp(ins.Op & opMask)
		hasVariants := op == asm.Mov || op == asm.Div || op == asm.Mod || (op == asm.Mul && ins.Off == upperHalf)
		return op <= asm.Swap && (ins.Off == 0 || hasVariants)
	case ins.Op == mayGoto:
		return ins.Off == 0
	case class.IsJump():
		op := asm.JumpOp(ins.Op & opMask)
		isIndirect := (op == asm.Ja || op == asm.Call) && ins.Op&register != 0 // such as gotox, for a large switch
		return op <= asm.JSLE && !isIndirect && (op != asm.Call || ins.Src <= pseudoKfunc)
	case class == asm.LdClass:
		return ins.Op == uint8(asm.LoadImmOp(asm.DWord)) || mode == asm.AbsMode || mode == asm.IndMode
	case class == asm.LdXClass:
		return isBase(ins.Src)
	case class == asm.StXClass && mode == asm.AtomicMode:
		calculates := slices.Contains([]asm.ALUOp{asm.Add, asm.Or, asm.And, asm.Xor}, asm.ALUOp(ins.Imm&^fetches))
		return calculates || slices.Contains([]int32{xchg, cmpxchg, acquire, release}, ins.Imm)
	}
	return isBase(ins.Dst)
}
