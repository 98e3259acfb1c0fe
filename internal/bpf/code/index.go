package code

import (
	"slices"

	"github.com/cilium/ebpf/asm"
)

// Programs add two kinds of varying numbers to a pointer into an element. A compiler merges the
// branches of an if that differ in a member, and then adds one of a few offsets: each of these counts.
// Or the number is an index: then the first element of the array stands for all, see Use.Stride.

// few has the constants of which a register holds one. The zero few says nothing.
type few struct {
	len       int
	constants [4]int16
}

func fewOf(all ...int64) (f few) {
	slices.Sort(all)
	for _, n := range slices.Compact(all) {
		if f.len == len(f.constants) || n != int64(int16(n)) {
			return few{}
		}
		f.constants[f.len] = int16(n)
		f.len++
	}
	return f
}

func (f few) all() (all []int64) {
	for _, n := range f.constants[:f.len] {
		all = append(all, int64(n))
	}
	return all
}

func (f few) or(o few) few {
	if f == o {
		return f
	}
	if f.len == 0 || o.len == 0 {
		return few{}
	}
	return fewOf(append(f.all(), o.all()...)...)
}

// fewAfter returns the constants of an instruction's result. A sum has none, because the counter of
// a loop would then seem to pass its bound.
func fewAfter(dst, src few, op asm.ALUOp) few {
	if op == asm.Mov {
		return src
	}
	if src.len != 1 {
		return few{}
	}
	all := dst.all()
	for i := range all {
		switch n := int64(src.constants[0]); {
		case op == asm.Mul:
			all[i] *= n
		case op == asm.LSh && n >= 0 && n < 16:
			all[i] <<= n
		default:
			return few{}
		}
	}
	return fewOf(all...)
}

// advanced returns the sum of a and b, with the places to which it leads if one of them is a pointer
// and the other one varies.
func (r *Reader) advanced(sum, a, b operand) operand {
	if a.kind == number && (b.kind != number || len(r.leadsTo(a)) == 0) {
		a, b = b, a
	}
	isIntoData := a.kind == number || a.kind == stackPointer || a.kind == valuePointer || a.kind == keyPointer
	isFixed := b.isOneConstant() && b.few.len <= 1
	places := r.leadsTo(a)
	if !isIntoData || isFixed || len(places) == 0 {
		return sum
	}
	if sum.kind != number {
		sum.at = nowhere
	}
	if b.few.len == 0 {
		sum.from[0] = r.sets.union(sum.from[0], r.sets.of(places...))
		return sum
	}
	var moved []source
	for _, n := range b.few.all() {
		for _, to := range places {
			to, _ = to.after(change{does: moves, by: float64(n)})
			moved = append(moved, to)
		}
	}
	sum.from = lanes{r.sets.of(moved...)}
	return sum
}

// noteIndex notes the bytes of first elements that an access through a pointer with an index reaches.
func (r *Reader) noteIndex(places []source, off, bytes int) {
	for _, to := range places {
		hasIndex := slices.ContainsFunc(places, func(o source) bool { return o.lost && o.place == to.place })
		if to.origin != toElement || to.lost || !hasIndex {
			continue
		}
		for i := range bytes {
			r.indexed[place{to.of, to.key, to.off + off + i}] = true
		}
	}
}

// stride returns the Stride of a use of m.
func (r *Reader) stride(m Member) int {
	isIndexed := func(at int) bool { return r.indexed[place{m.Map, m.Key, at}] }
	if !isIndexed(m.At) || !isIndexed(m.At+m.Bytes-1) {
		return 0
	}
	from, to := m.At, m.At
	for isIndexed(from - 1) {
		from--
	}
	for isIndexed(to) {
		to++
	}
	return (to - from + m.Bytes - 1) / m.Bytes * m.Bytes
}
