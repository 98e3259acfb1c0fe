package code

import (
	"context"
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestReadEnds: a reader gives up at the end of its context.
func TestReadEnds(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	end()
	program := make([]Instruction, 10000)
	for i := range program {
		program[i] = Instruction{Op: uint8(asm.Mov.Op(asm.ImmSource)), Dst: 7}
	}
	var r Reader
	if r.Read(ctx, Program{Instructions: program}) == nil {
		t.Error("it read on")
	}
}

// TestAdd: programs that were read one by one say the same together.
func TestAdd(t *testing.T) {
	var whole Reader
	var parts [2]Reader
	for i := range parts {
		p := Program{Instructions: encode(t, asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.FnKtimeGetNs.Call(), asm.StoreMem(asm.R6, int16(8*i), asm.R0, asm.DWord), asm.Return()}),
			Call: call, Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 16}}}
		whole.Read(t.Context(), p)
		parts[i].Read(t.Context(), p)
	}
	var all Reader
	all.Add(&parts[0])
	all.Add(&parts[1])
	if got, want := all.Uses(), whole.Uses(); len(want) != 3 || !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
