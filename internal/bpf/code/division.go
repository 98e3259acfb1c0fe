package code

import (
	"math"
	"slices"

	"github.com/cilium/ebpf/asm"
)

// withDivisions returns the instructions with the divisions that the kernel has replaced. Linux 7.3
// multiplies by the reciprocal of a constant divisor, takes the upper half of the product, and shifts
// it. That would hide the unit of a time in seconds.
func withDivisions(all []Instruction) []Instruction {
	all = slices.Clone(all)
	for pc := 2; pc+1 < len(all); pc++ {
		low, high, product, shift := &all[pc-2], &all[pc-1], &all[pc], &all[pc+1]
		isProduct := product.Op == uint8(asm.Mul.Op(asm.RegSource)) && product.Off == upperHalf
		loadsFactor := low.Op == uint8(asm.LoadImmOp(asm.DWord)) && low.Dst == product.Src && low.Src == 0
		isShifted := shift.Op == uint8(asm.RSh.Op(asm.ImmSource)) && shift.Dst == product.Dst
		if !isProduct || !loadsFactor || !isShifted {
			continue
		}
		reciprocal := uint64(uint32(low.Imm)) | uint64(uint32(high.Imm))<<32
		exact := math.Ldexp(1, 64+int(shift.Imm)) / float64(reciprocal)
		divisor := math.Round(exact)
		if divisor < 1 || divisor > 1<<52 || math.Abs(exact-divisor) > divisor/1e9 {
			continue
		}
		low.Imm = int32(uint64(divisor))
		high.Imm = int32(uint64(divisor) >> 32)
		*product = Instruction{Op: uint8(asm.Div.Op(asm.RegSource)), Dst: product.Dst, Src: product.Src}
		*shift = Instruction{Op: uint8(asm.Mov.Op(asm.RegSource)), Dst: shift.Dst, Src: shift.Dst}
	}
	return all
}
