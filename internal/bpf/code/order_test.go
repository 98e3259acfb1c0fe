package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestOrderOfAKey looks up the number in r0. The packet is at r9.
func TestOrderOfAKey(t *testing.T) {
	word := asm.LoadMem(asm.R0, asm.R9, 26, asm.Word)
	swap := asm.HostTo(asm.BE, asm.R0, asm.Word)
	bytewise := asm.Instructions{asm.Mov.Imm(asm.R0, 0)}
	for at := range int16(4) {
		bytewise = append(bytewise, asm.LSh.Imm(asm.R0, 8), asm.LoadMem(asm.R1, asm.R9, 26+at, asm.Byte), asm.Or.Reg(asm.R0, asm.R1))
	}
	for name, test := range map[string]struct {
		program asm.Instructions
		want    []Doing
	}{
		"as it is":      {asm.Instructions{word}, []Doing{InPacketOrder}},
		"ntohl":         {asm.Instructions{word, swap}, []Doing{InHostOrder}},
		"and back":      {asm.Instructions{word, swap, asm.And.Imm(asm.R0, -256), swap}, []Doing{InPacketOrder}},
		"byte by byte":  {bytewise, []Doing{InHostOrder}},
		"an old filter": {asm.Instructions{asm.LoadAbs(26, asm.Word)}, []Doing{InHostOrder}},
		"a port":        {asm.Instructions{asm.LoadMem(asm.R0, asm.R9, 34, asm.Half), asm.HostTo(asm.BE, asm.R0, asm.Half)}, nil},
	} {
		lookup := asm.Instructions{asm.StoreMem(asm.RFP, -4, asm.R0, asm.Word), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, -4), asm.LoadMapPtr(asm.R1, 1), asm.FnMapLookupElem.Call()}
		var got []Doing
		for _, u := range readUses(t, slices.Concat(test.program, lookup)...) {
			if u.Does == InHostOrder || u.Does == InPacketOrder {
				got = append(got, u.Does)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
