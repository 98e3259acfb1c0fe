package code

import "github.com/cilium/ebpf/asm"

// A counter that programs lower needs another kind of field than one that only rises. The amount is
// rarely a constant, and the instruction set has no atomic subtraction, so the reader follows the
// sign of the part of a number that it does not know.

// sign describes the unknown part of a loose number. The zero sign is that of a plain amount, which
// counts as positive. The end of the packet outweighs an amount, because compilers reorder the terms
// of a packet's length: n + (end - start) can become (n - start) + end.
type sign uint8

const (
	positive sign = iota
	negative
	plusEnd
	minusEnd
	either // It is negative on some paths only.
)

func (s sign) negated() sign {
	return [...]sign{positive: negative, negative: positive, plusEnd: minusEnd, minusEnd: plusEnd, either: either}[s]
}

// plus returns the sign of a sum. The difference of two amounts is an amount, such as a length.
func (s sign) plus(o sign) sign {
	switch {
	case s == either, o == either:
		return either
	case s == o.negated():
		return positive
	case s == positive && o == minusEnd, s == minusEnd && o == positive:
		return negative
	case s == negative && o == plusEnd, s == plusEnd && o == negative:
		return positive
	}
	return max(s, o)
}

// withSign returns v with another sign, if v has an unknown part.
func (v value) withSign(s sign) value {
	if v.loose {
		v.sign = s
	}
	return v
}

// isNegative reports whether v is below zero on some path. The clock minus anything is an age.
func (v value) isNegative() bool {
	switch {
	case v.kind != number, v.clock != 0:
		return false
	case v.loose:
		return v.sign != positive && v.sign != plusEnd
	case v.isConstant():
		return int32(v.n) < 0 && v.n != some
	}
	return v.terms[0].sign+v.terms[1].sign < 0
}

// signAfter returns the sign of the result of an instruction that calculates.
func signAfter(dst, src value, ins Instruction) sign {
	switch op := asm.ALUOp(ins.Op & opMask); op {
	case asm.Mov:
		return src.sign
	case asm.Add, asm.Sub:
		added := src.sign
		if op == asm.Sub {
			added = added.negated()
		}
		switch {
		case !src.loose:
			return dst.sign
		case !dst.loose:
			return added
		}
		return dst.sign.plus(added)
	case asm.Neg:
		if dst.loose {
			return dst.sign.negated()
		}
	case asm.LSh, asm.ArSh:
		return dst.sign
	case asm.RSh:
		if src == constant(32) { // Compilers widen a number of 4 bytes with two shifts.
			return dst.sign
		}
	case asm.Mul:
		switch {
		case dst.sign == either, src.sign == either:
			return either
		case dst.isNegative() != src.isNegative() && src.n == int64(int16(src.n)): // A large factor makes a hash.
			return negative
		}
	}
	return positive
}

// signOfPaths returns the sign of a number that is v on some paths, and o on others.
func signOfPaths(v, o value) sign {
	switch zero := (value{}); {
	case v.sign == either, o.sign == either:
		return either
	case v.sign == o.sign && v.sign != positive:
		return v.sign
	case !v.isNegative() && !o.isNegative():
		return positive
	case v.isNegative() == o.isNegative(), v == zero, o == zero:
		return negative
	}
	return either
}
