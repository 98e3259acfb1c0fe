package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestShifted reads programs that add r1 to the clock, and then store the sum or compare it.
func TestShifted(t *testing.T) {
	maps := map[uint32]Map{1: {ID: 1, KeyBytes: 4, ValueBytes: 8}, 2: {ID: 2, KeyBytes: 4, ValueBytes: 8, Slots: 1},
		3: {ID: 3, KeyBytes: 4, ValueBytes: 8, Slots: 1, Constants: string(make([]byte, 8))}}
	loadFrom := func(number int) asm.Instructions {
		return asm.Instructions{asm.LoadMapValue(asm.R1, number, 0), asm.LoadMem(asm.R1, asm.R1, 0, asm.DWord)}
	}
	for name, c := range map[string]struct {
		addend asm.Instructions
		want   []bool // Shifted of each use
	}{
		"a timeout":            {asm.Instructions{asm.LoadImm(asm.R1, 3600e9, asm.DWord)}, []bool{false}},
		"a constant that is 0": {loadFrom(3), []bool{false}},
		"the time of the boot": {asm.Instructions{asm.LoadImm(asm.R1, 1.7e18, asm.DWord)}, nil},
		"a setting":            {loadFrom(2), []bool{true}},
		"bytes of a packet":    {asm.Instructions{asm.LoadMem(asm.R1, asm.R7, 0, asm.DWord)}, []bool{false}},
	} {
		for does, use := range map[Doing]asm.Instructions{
			StoresEnd:     {asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord)},
			ComparesClock: {asm.LoadMem(asm.R2, asm.R6, 0, asm.DWord), {OpCode: asm.JGT.Op(asm.RegSource), Dst: asm.R0, Src: asm.R2}},
		} {
			program := slices.Concat(asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.FnKtimeGetNs.Call()}, c.addend,
				asm.Instructions{asm.Add.Reg(asm.R0, asm.R1)}, use, asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()})
			var r Reader
			r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: maps})
			uses := slices.DeleteFunc(r.Uses(), func(u Use) bool { return u.Map != 1 || u.Does != does })
			if !slices.EqualFunc(uses, c.want, func(u Use, shifted bool) bool { return u.Shifted == shifted }) {
				t.Errorf("%s: got %#v, want uses with Shifted: %v", name, uses, c.want)
			}
		}
	}
}
