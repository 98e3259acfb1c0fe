package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestAccumulates checks that a sum of ages differs from the latest age.
func TestAccumulates(t *testing.T) {
	for op, want := range map[asm.ALUOp]bool{asm.Add: true, asm.Mov: false} {
		program := asm.Instructions{
			asm.LoadMapValue(asm.R6, 1, 0),
			asm.FnKtimeGetNs.Call(),
			asm.LoadMem(asm.R1, asm.R6, 8, asm.DWord),
			asm.Sub.Reg(asm.R0, asm.R1),
			asm.LoadMem(asm.R2, asm.R6, 0, asm.DWord),
			op.Reg(asm.R2, asm.R0),
			asm.StoreMem(asm.R6, 0, asm.R2, asm.DWord),
			asm.Return(),
		}
		var r Reader
		r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 16}}})
		if got := slices.ContainsFunc(r.Uses(), func(u Use) bool { return u.Does == Adds }); got != want {
			t.Errorf("%v: got %v", op, r.Uses())
		}
	}
}
