package code

import (
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestMoments compares the clock in r0 with numbers that no program writes. r1 and r2 are from an
// element, and r3 is a setting.
func TestMoments(t *testing.T) {
	const clock, first, second, setting = asm.R0, asm.R1, asm.R2, asm.R3
	jump := func(a, b asm.Register) asm.Instruction {
		return asm.Instruction{OpCode: asm.JGT.Op(asm.RegSource), Dst: a, Src: b}
	}
	for name, test := range map[string]struct {
		program asm.Instructions
		want    string
	}{
		"a start and a duration": {asm.Instructions{asm.Mul.Imm(second, 1e9), asm.Add.Reg(first, second), jump(clock, first)},
			"value[0:8]: may be a moment, or else value[8:16]; value[8:16]: may be a moment, or else value[0:8]"},
		"a start and a setting": {asm.Instructions{asm.Sub.Reg(clock, first), jump(clock, setting)},
			"value[0:8]: compares with the clock; value[0:8]: is a duration"},
		"an age in seconds": {asm.Instructions{asm.Sub.Reg(clock, first), asm.Div.Imm(clock, 1e9), asm.Mov.Imm(second, 60), jump(clock, second)},
			"value[0:8]: compares with the clock"},
		"what is left, in seconds": {asm.Instructions{asm.Sub.Reg(first, clock), asm.Div.Imm(first, 1e9), asm.Mov.Imm(second, 60), jump(first, second)},
			"value[0:8]: compares with the clock"},
		"a start that is also compared alone": {asm.Instructions{jump(clock, first), asm.Add.Reg(first, second), jump(clock, first)},
			"value[0:8]: compares with the clock; value[8:16]: is a duration"},
		"one of two ends": {asm.Instructions{{OpCode: asm.JEq.Op(asm.ImmSource), Dst: asm.R9, Offset: 1}, asm.Mov.Reg(first, second), jump(clock, first)},
			"value[0:8]: compares with the clock; value[8:16]: compares with the clock"},
		"the age of a packet": {asm.Instructions{asm.LoadMem(second, asm.R9, 0, asm.DWord), asm.Sub.Reg(clock, second), jump(clock, first)}, ""},
	} {
		program := slices.Concat(asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.LoadMapValue(asm.R7, 2, 0), asm.FnKtimeGetNs.Call(),
			asm.LoadMem(first, asm.R6, 0, asm.DWord), asm.LoadMem(second, asm.R6, 8, asm.DWord), asm.LoadMem(setting, asm.R7, 0, asm.DWord)},
			test.program, asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()})
		var r Reader
		err := r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Maps: map[uint32]Map{1: {ID: 1, KeyBytes: 4, ValueBytes: 16}, 2: {ID: 2, KeyBytes: 4, ValueBytes: 8, Slots: 1}}})
		var got []string
		for _, u := range r.Uses() {
			if u.Does == ComparesClock || u.Does == MayBeMoment || u.Does == IsDuration {
				got = append(got, u.String())
			}
		}
		if err != nil || strings.Join(got, "; ") != test.want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, test.want)
		}
	}
}
