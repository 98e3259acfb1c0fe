package code

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf/asm"
)

// TestDirectionOfCounters reads programs that change the counter at r6. They begin with the start of
// the packet in r7, its end in r8, a number of the kernel in r9, a setting in r2, and the counter in r3.
func TestDirectionOfCounters(t *testing.T) {
	const start, end, amount, setting, counter = asm.R7, asm.R8, asm.R9, asm.R2, asm.R3
	atomic := func(from asm.Register) asm.Instruction { return asm.AddAtomic.Mem(asm.R6, from, asm.DWord, 0) }
	negate := func(r asm.Register) asm.Instruction { return asm.Neg.Imm(r, 0) }
	skip := asm.Instruction{OpCode: asm.JEq.Op(asm.ImmSource), Dst: start, Offset: 1}
	store := asm.StoreMem(asm.R6, 0, counter, asm.DWord)
	rises, falls, both := []Doing{Adds}, []Doing{Subtracts}, []Doing{Adds, Subtracts}
	for name, test := range map[string]struct {
		program asm.Instructions
		want    []Doing
	}{
		"atomic plus":          {asm.Instructions{atomic(amount)}, rises},
		"atomic minus":         {asm.Instructions{negate(amount), atomic(amount)}, falls},
		"from zero":            {asm.Instructions{asm.Mov.Imm(asm.R4, 0), asm.Sub.Reg(asm.R4, amount), atomic(asm.R4)}, falls},
		"widened":              {asm.Instructions{negate(amount), asm.LSh.Imm(amount, 32), asm.ArSh.Imm(amount, 32), atomic(amount)}, falls},
		"a negative factor":    {asm.Instructions{asm.Mul.Imm(amount, -8), atomic(amount)}, falls},
		"by way of the stack":  {asm.Instructions{negate(amount), asm.StoreMem(asm.RFP, -8, amount, asm.DWord), asm.LoadMem(asm.R4, asm.RFP, -8, asm.DWord), atomic(asm.R4)}, falls},
		"on one path":          {asm.Instructions{skip, negate(amount), atomic(amount)}, both},
		"one up or down":       {asm.Instructions{asm.Mov.Imm(asm.R4, 1), skip, asm.Mov.Imm(asm.R4, -1), atomic(asm.R4)}, both},
		"one or two up":        {asm.Instructions{asm.Mov.Imm(asm.R4, 1), skip, asm.Mov.Imm(asm.R4, 2), atomic(asm.R4)}, rises},
		"atomic plus setting":  {asm.Instructions{atomic(setting)}, rises},
		"atomic minus setting": {asm.Instructions{negate(setting), atomic(setting)}, falls},
		"atomic plus length":   {asm.Instructions{asm.Sub.Reg(end, start), atomic(end)}, rises},
		"atomic minus length":  {asm.Instructions{asm.Sub.Reg(start, end), atomic(start)}, falls},
		"a negated length":     {asm.Instructions{asm.Sub.Reg(end, start), asm.LSh.Imm(end, 32), asm.RSh.Imm(end, 32), negate(end), atomic(end)}, falls},
		"the payload":          {asm.Instructions{asm.Add.Reg(start, amount), asm.Sub.Reg(end, start), atomic(end)}, rises},
		"an age":               {asm.Instructions{asm.FnKtimeGetNs.Call(), asm.Sub.Reg(asm.R0, amount), atomic(asm.R0)}, rises},
		"plus":                 {asm.Instructions{asm.Add.Reg(counter, amount), store}, rises},
		"minus":                {asm.Instructions{asm.Sub.Reg(counter, amount), store}, falls},
		"minus setting":        {asm.Instructions{asm.Sub.Reg(counter, setting), store}, falls},
		"minus, down to zero":  {asm.Instructions{asm.Sub.Reg(counter, amount), skip, asm.Mov.Imm(counter, 0), store}, falls},
		"plus length":          {asm.Instructions{asm.Sub.Reg(counter, start), asm.Add.Reg(counter, end), store}, rises},
		"minus length":         {asm.Instructions{asm.Add.Reg(counter, start), asm.Sub.Reg(counter, end), store}, falls},
	} {
		program := slices.Concat(asm.Instructions{asm.LoadMapValue(asm.R6, 1, 0), asm.LoadMem(start, asm.R1, 0, asm.DWord), asm.LoadMem(end, asm.R1, 8, asm.DWord),
			asm.LoadMem(amount, asm.R1, 16, asm.DWord), asm.LoadMem(setting, asm.R6, 8, asm.DWord), asm.LoadMem(counter, asm.R6, 0, asm.DWord)},
			test.program, asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()})
		var r Reader
		r.Read(t.Context(), Program{Instructions: encode(t, program), Call: call, Context: "xdp_buff", Pointers: map[Pointer]string{{"xdp_buff", 8}: PacketEnd},
			Maps: map[uint32]Map{1: {ID: 7, KeyBytes: 4, ValueBytes: 16}}})
		var got []Doing
		for _, u := range r.Uses() {
			if u.Does == Adds || u.Does == Subtracts {
				got = append(got, u.Does)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v", name, r.Uses())
		}
	}
}
