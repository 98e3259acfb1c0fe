package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestReplacedDivisions has the instructions that Linux 7.3 shows for divisions of the clock.
func TestReplacedDivisions(t *testing.T) {
	for unit, c := range map[uint64]struct {
		before, after int32
		reciprocal    int64
	}{
		1e9: {9, 11, 0x44b82fa09b5a53},
		1e6: {0, 18, 0x431bde82d7b634db},
	} {
		program := encode(t, asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.FnKtimeGetNs.Call(),
			asm.RSh.Imm(asm.R0, c.before), asm.LoadImm(asm.R2, c.reciprocal, asm.DWord), asm.Mul.Reg(asm.R0, asm.R2), asm.RSh.Imm(asm.R0, c.after),
			asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord), asm.Mov.Imm(asm.R0, 0), asm.Return()})
		program[6].Off = 1
		var r Reader
		r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 8}}})
		want := Use{Member: Member{Map: 7, Bytes: 8}, Does: StoresClock, Unit: Unit{By: unit}, InPlace: true}
		if uses := r.Uses(); !slices.Contains(uses, want) {
			t.Errorf("got %v, want %v", uses, want)
		}
	}
}
