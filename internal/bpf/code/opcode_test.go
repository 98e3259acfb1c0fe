package code

import (
	"errors"
	"testing"

	"github.com/cilium/ebpf/asm"
)

func TestUnknownInstructions(t *testing.T) {
	for name, ins := range map[string]Instruction{
		"gotox":                       {Op: 0x0d, Dst: 1},
		"an indirect call":            {Op: 0x8d, Dst: 1},
		"a call into a function":      {Op: 0x85, Src: pseudoCall},
		"a new operation":             {Op: 0xe7, Dst: 1},
		"a new variant of a sum":      {Op: 0x07, Dst: 1, Off: 1},
		"a new atomic operation":      {Op: 0xdb, Dst: 10, Off: -8, Imm: 0x200},
		"an argument on the stack":    {Op: 0x7b, Dst: 11, Off: -8},
		"an argument from the caller": {Op: 0x79, Src: 11, Off: 8},
	} {
		program := encode(t, asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Mov.Imm(asm.R0, 0), asm.Return()})
		program[0] = ins
		if err := new(Reader).Read(t.Context(), Program{Instructions: program, Call: call}); !errors.Is(err, ErrUnknown) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// TestMayGoto: only the jump leads to the store.
func TestMayGoto(t *testing.T) {
	program := encode(t, asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.FnKtimeGetNs.Call(), asm.Mov.Imm(asm.R1, 0), asm.Return(),
		asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord), asm.Return()})
	program[3] = Instruction{Op: mayGoto, Imm: 1}
	var r Reader
	err := r.Read(t.Context(), Program{Instructions: program, Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 8}}})
	if uses := r.Uses(); err != nil || !Writes(uses, 7) {
		t.Errorf("got %v and %v", uses, err)
	}
}
