package code

import (
	"math/bits"
	"slices"
)

// Counters and moments both show in sums: a counter is an addend of its own next value, and a moment
// is weighed against the clock. So each byte of a sum lists its addends among its sources, with the
// origin inSum. Unlike the exact value, that list survives any number of addends, units and paths.

// inClock stands for the clock as if it were a map.
const inClock = inContext - 1

// addend is the part of a source that only the origin inSum has.
type addend struct {
	negated bool
	wrapped bool  // the sum has become a remainder
	digit   uint8 // which byte of its number the source is, the lowest first
	step          // the rest of the sum
}

// step is what is added to a number. The zero step is nothing.
type step struct {
	exists, varies bool
	sign           sign
	evenBits       uint8 // how many of its lowest bits are known to be 0
}

// stepOf returns v as a step.
func stepOf(v value) step {
	switch {
	case v == constant(0):
		return step{}
	case v.isOneConstant():
		s := step{exists: true, evenBits: uint8(bits.TrailingZeros64(uint64(v.n)))}
		if v.n < 0 || v.n>>16 == 0xffff { // A small negative number of 4 bytes has no upper half.
			s.sign = negative
		}
		return s
	case v.isConstant():
		return step{exists: true}
	case v.clock == 1 && v.terms == [2]term{} && !v.loose: // Like the end of a packet, it outweighs what is subtracted.
		return step{exists: true, varies: true, sign: plusEnd}
	case v.loose && v.clock == 0:
		return step{exists: true, varies: true, sign: v.sign}
	case v.isNegative():
		return step{exists: true, varies: true, sign: negative}
	}
	return step{exists: true, varies: true}
}

// plus returns the sum of two steps. An amount that varies outweighs a constant.
func (s step) plus(o step) step {
	if !s.exists {
		return o
	}
	if !o.exists {
		return s
	}
	sum := step{exists: true, varies: s.varies || o.varies, evenBits: min(s.evenBits, o.evenBits)}
	switch {
	case s.varies && !o.varies:
		sum.sign = s.sign
	case o.varies && !s.varies:
		sum.sign = o.sign
	case s.sign <= negative && s.sign == o.sign.negated():
		sum.sign = either
	default:
		sum.sign = s.sign.plus(o.sign)
	}
	return sum
}

// addends returns the addends of one byte of a number. A number that is no sum is its only addend.
func (t *sets) addends(number lanes, digit int) (all []source) {
	for _, s := range t.in(number[digit], nil) {
		own := source{origin: inSum, place: s.place, jiffies: s.jiffies, by: s.by, addend: addend{digit: uint8(digit)}}
		switch {
		case s.origin == inSum:
			all = append(all, s)
		case s.summed, s.lost:
		case s.origin == fromClock:
			own.place = place{of: inClock}
			all = append(all, own)
		case s.carried():
			all = append(all, own)
		}
	}
	return all
}

// withAddends returns the lanes of a result with the addends of a + b, or else of a - b.
func (t *sets) withAddends(result lanes, a, b operand, subtracts bool) lanes {
	first, second := stepOf(a.value), stepOf(b.value)
	if subtracts {
		second.sign = second.sign.negated()
	}
	for i := range result {
		left, right := t.addends(a.from, i), t.addends(b.from, i)
		for j := range left {
			left[j].step = left[j].step.plus(second)
		}
		for j := range right {
			right[j].negated = right[j].negated != subtracts
			right[j].step = right[j].step.plus(first)
		}
		if all := slices.Concat(left, right); len(all) > 0 {
			result[i] = t.union(result[i], t.of(all...))
		}
	}
	return result
}

// withRemainder returns the lanes of a result with the addends of a dividend, so that a position
// which goes round still counts.
func (t *sets) withRemainder(result, dividend lanes) lanes {
	for i := range result {
		all := t.in(dividend[i], func(s source) bool { return s.origin == inSum })
		for j := range all {
			all[j].wrapped = true
		}
		result[i] = t.union(result[i], t.of(all...))
	}
	return result
}
