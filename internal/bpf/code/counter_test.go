package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// readUses returns the uses of a program that begins with pointers into map 1 in r6, and into map 2 in r7.
func readUses(t *testing.T, body ...asm.Instruction) []Use {
	t.Helper()
	program := slices.Concat(asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.LoadMapValue(asm.R7, 2, 0)}, body, asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()})
	var r Reader
	if r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: map[uint32]Map{1: {ID: 1, KeyBytes: 4, ValueBytes: 16}, 2: {ID: 2, KeyBytes: 4, ValueBytes: 16}}}) != nil {
		t.Fatal("the program was not read whole")
	}
	return r.Uses()
}

func TestFlagsBelowACounter(t *testing.T) {
	load := asm.LoadMem(asm.R1, asm.R6, 0, asm.DWord)
	mask := func(n int32) asm.Instructions { return asm.Instructions{load, asm.And.Imm(asm.R1, n)} }
	add := func(n int32) asm.Instructions {
		return asm.Instructions{load, asm.Add.Imm(asm.R1, n), asm.StoreMem(asm.R6, 0, asm.R1, asm.DWord)}
	}
	addAtOnce := asm.Instructions{asm.Mov.Imm(asm.R1, 256), asm.AddAtomic.Mem(asm.R6, asm.R1, asm.DWord, 0)}
	addLength := asm.Instructions{load, asm.Add.Reg(asm.R1, asm.R9), asm.StoreMem(asm.R6, 0, asm.R1, asm.DWord)}
	for name, test := range map[string]struct {
		program  asm.Instructions
		flagBits int
	}{
		"xdp-filter":            {slices.Concat(mask(5), add(64)), 6},
		"an atomic addition":    {slices.Concat(mask(1), addAtOnce), 8},
		"a test of one byte":    {slices.Concat(asm.Instructions{asm.LoadMem(asm.R1, asm.R6, 0, asm.Byte), {OpCode: asm.JSet.Op(asm.ImmSource), Dst: asm.R1, Constant: 2}}, add(64)), 6},
		"the smaller step":      {slices.Concat(mask(1), add(64), add(4)), 2},
		"blocks of 64 bytes":    {add(64), 0},
		"every 64th block":      {slices.Concat(mask(4095), add(64)), 0},
		"every other packet":    {slices.Concat(mask(1), add(1)), 0},
		"also a varying step":   {slices.Concat(mask(1), add(64), addLength), 0},
		"flags of another word": {slices.Concat(asm.Instructions{asm.LoadMem(asm.R1, asm.R6, 8, asm.DWord), asm.And.Imm(asm.R1, 1)}, add(64)), 0},
	} {
		want := Use{Member: Member{Map: 1, Bytes: 8}, Does: Adds, InPlace: true, FlagBits: test.flagBits}
		if uses := readUses(t, test.program...); !slices.Contains(uses, want) {
			t.Errorf("%s: got %v, want %v", name, uses, want)
		}
	}
}

// TestOneAdditionForTwoMaps: the compiler has moved the addition behind the place where two paths meet.
func TestOneAdditionForTwoMaps(t *testing.T) {
	uses := readUses(t, asm.LoadMem(asm.R1, asm.R6, 0, asm.DWord), asm.JEq.Imm(asm.R9, 1, "add"),
		asm.Mov.Reg(asm.R6, asm.R7), asm.LoadMem(asm.R1, asm.R6, 0, asm.DWord),
		asm.Add.Imm(asm.R1, 1).WithSymbol("add"), asm.StoreMem(asm.R6, 0, asm.R1, asm.DWord))
	for id := uint32(1); id <= 2; id++ {
		counter := Member{Map: id, Bytes: 8}
		if !slices.Contains(uses, Use{Member: counter, Does: Adds, InPlace: true}) || slices.Contains(uses, Use{Member: counter, Does: StoresOther, InPlace: true}) {
			t.Errorf("map %d is not only counted up: %v", id, uses)
		}
	}
}

// TestFormsOfCounters wants the same counter in map 1, however the program gets there. The counter is
// in r1, and a number of the packet in r2.
func TestFormsOfCounters(t *testing.T) {
	skip := asm.Instruction{OpCode: asm.JEq.Op(asm.ImmSource), Dst: asm.R2, Offset: 1}
	load := func(from asm.Register) asm.Instruction { return asm.LoadMem(asm.R1, from, 8, asm.DWord) }
	store := func(to asm.Register) asm.Instruction { return asm.StoreMem(to, 8, asm.R1, asm.DWord) }
	add := asm.Add.Imm(asm.R1, 1)
	for name, test := range map[string]struct {
		program asm.Instructions
		stride  int
	}{
		"saturating":          {program: asm.Instructions{add, skip, asm.Mov.Imm(asm.R1, -1), store(asm.R6)}},
		"a remainder":         {program: asm.Instructions{add, asm.Mod.Reg(asm.R1, asm.R2), store(asm.R6)}},
		"raised in a copy":    {program: asm.Instructions{store(asm.R7), load(asm.R7), add, store(asm.R7), load(asm.R7), store(asm.R6)}},
		"raised into a copy":  {program: asm.Instructions{add, store(asm.R7), load(asm.R7), store(asm.R6)}},
		"one of two members":  {program: asm.Instructions{asm.Mov.Imm(asm.R3, 0), skip, asm.Mov.Imm(asm.R3, -8), asm.Add.Reg(asm.R6, asm.R3), load(asm.R6), add, store(asm.R6)}},
		"an array's elements": {asm.Instructions{asm.LSh.Imm(asm.R2, 3), asm.Add.Reg(asm.R6, asm.R2), load(asm.R6), add, store(asm.R6)}, 8},
	} {
		uses := readUses(t, slices.Concat(asm.Instructions{load(asm.R6), asm.LoadMem(asm.R2, asm.R9, 0, asm.Byte)}, test.program)...)
		if want := (Use{Member: Member{Map: 1, At: 8, Bytes: 8}, Does: Adds, InPlace: true, Stride: test.stride}); !slices.Contains(uses, want) {
			t.Errorf("%s: got %v, want %v", name, uses, want)
		}
	}
}
