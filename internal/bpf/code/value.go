package code

import (
	"cmp"
	"encoding/binary"
	"math"
)

// kind says what a register or stack slot holds.
type kind uint8

const (
	number        kind = iota // a sum, see value
	stackPointer              // into the stack of a function
	mapPointer                // to a map
	elementOf                 // to an element of a hash map, before its key; the next constant leads to its value
	slotOf                    // to the pointer to the value of this CPU
	valuePointer              // into the value of an element
	keyPointer                // into its key
	kernelPointer             // into a struct of the kernel
	function                  // of this program
)

// value is what is known of a register or stack slot. The zero value is the number 0.
//
// A number is the sum of the clock, members and a constant. If loose, anything may come on top.
// In a pointer to a positive constant of 8 bytes, n, least and most describe that constant.
type value struct {
	kind  kind
	at    int    // of a pointer: how far behind the beginning
	of    tables // the map, or one of these
	inner bool   // one of the maps in that map
	in    string // the struct of the kernel
	frame int    // whose stack

	clock int // how often it is in the sum: 1, 0 or -1
	unit  Unit
	terms [2]term
	n     int64
	least int64 // if n is some: the least of these constants but 0; 0: not known
	most  int64 // likewise, the greatest
	loose bool
	sign  sign // of what comes on top
	shift uint // by how many bits all of that is shifted to the left

	restart restart // on some paths, a constant instead of all that
	orZero  bool    // of a member that is counted up: on some paths, 0 instead
}

// tables is a set of maps, by their places in Reader.tables: compilers join what programs do with
// two of them.
type tables uint64

// member is a Member of one of several maps.
type member struct {
	of        tables
	key       bool
	at, bytes int
}

// term is a member that is added or, with sign -1, subtracted.
type term struct {
	member
	sign int
}

// nowhere is the offset of a pointer if it depends on a number that is not known.
const nowhere = math.MinInt32

// some is a constant of several: all of them are positive, or 0.
const some = math.MaxInt64

var unknown = value{loose: true}

func constant(n int64) value { return value{n: n} }

// constantIn returns the number in 1, 2, 4 or 8 bytes. All supported machines are little-endian.
func constantIn(b []byte) value {
	var all [8]byte
	copy(all[:], b)
	return constant(int64(binary.LittleEndian.Uint64(all[:])))
}

func loaded(m member) value { return value{terms: [2]term{{m, 1}}} }

// isConstant reports whether v is a number without anything that changes.
func (v value) isConstant() bool { return v == value{n: v.n, least: v.least, most: v.most} }

// isNever reports whether programs mean "never" by it.
func (v value) isNever() bool {
	isAllOnes := v.n == -1 || v.n == math.MaxUint32
	return v.isConstant() && (v.n == 0 || isAllOnes)
}

// isOneConstant reports whether v is a constant, and the same one on all paths.
func (v value) isOneConstant() bool { return v.isConstant() && v.n != some }

// member returns the member that v is a copy of, or a zero one.
func (v value) member() member {
	if m := v.terms[0]; m.sign == 1 && v == loaded(m.member) {
		return m.member
	}
	return member{}
}

// plus returns v + sign*o.
func (v value) plus(o value, sign int) value {
	if v.kind != number || o.kind != number || v.shift|o.shift != 0 {
		return unknown
	}
	sum := v
	if o.restart.to != 0 {
		sum.restart = o.restart
	}
	if o.clock != 0 {
		if v.clock != 0 && v.unit != o.unit {
			return unknown
		}
		sum.clock = v.clock + sign*o.clock
		sum.unit = o.unit
		if sum.clock == 0 {
			sum.unit = Unit{}
		}
	}
	switch {
	case o.n == 0:
	case v.n == some || o.n == some:
		sum.n = some
		mayBeNegative := sign < 0 || v.n < 0 || o.n < 0
		sum.loose = sum.loose || mayBeNegative
		sum.least, sum.most = max(v.least, o.least), 0
		if v.n == 0 {
			sum.most = o.most
		}
	default:
		sum.n += int64(sign) * o.n
	}
	sum.loose = sum.loose || o.loose
	for _, t := range o.terms {
		if t.sign != 0 {
			t.sign *= sign
			sum = sum.with(t)
		}
	}
	hasClockTwice := sum.clock < -1 || sum.clock > 1
	hasNothingKnown := sum.loose && sum.clock == 0 && sum.terms == [2]term{}
	if hasClockTwice || hasNothingKnown {
		return unknown
	}
	return sum
}

func (v value) with(t term) value {
	for i, o := range v.terms {
		if o.member == t.member && o.sign == -t.sign {
			v.terms[i] = term{}
			if i == 0 {
				v.terms[0], v.terms[1] = v.terms[1], term{}
			}
			return v
		}
	}
	for i, o := range v.terms {
		if o.sign == 0 {
			v.terms[i] = t
			return v
		}
	}
	v.loose = true
	return v
}

// moved returns a pointer that is n bytes further.
func (v value) moved(n value) value {
	v.n = 0
	v.least = 0
	v.most = 0
	switch {
	case v.kind == elementOf:
		v.kind = valuePointer
		v.at = 0
	case v.kind == mapPointer:
	case n.isOneConstant() && v.at != nowhere:
		v.at += int(n.n)
	default:
		v.at = nowhere
	}
	return v
}

// divided returns v / n.
func (v value) divided(n uint64) value {
	hasOtherAddends := v.terms != [2]term{} || v.loose
	isClockAndConstant := v.clock == 1 && !hasOtherAddends && v.shift == 0
	switch {
	case v.isOneConstant() && v.n >= 0 && n > 0:
		return constant(v.n / int64(n))
	case !isClockAndConstant || n == 0:
		return unknown
	}
	v.unit.By *= n
	v.least = 0
	v.most = 0
	if v.n != some {
		v.n /= int64(n)
	}
	return v
}

// or returns what is known if it is v or o. 0 can become anything: programs begin with it.
func (v value) or(o value) value {
	a, b := max(v.atLeast().n, 0), max(o.atLeast().n, 0)
	most := max(v.atMost().n, o.atMost().n)
	sign := signOfPaths(v, o)
	isZeroOnOnePath := v == value{} || o == value{}
	orZero := v.orZero || o.orZero || isZeroOnOnePath
	v.least = 0
	v.most = 0
	v.orZero = false
	o.least = 0
	o.most = 0
	o.orZero = false
	joined := v.withSign(positive).orAny(o.withSign(positive)).withSign(sign)
	joined.orZero = orZero && joined.isOneMember() && joined.n > 0
	if joined.n == some && most != some {
		joined.most = most
	}
	if least := min(cmp.Or(a, b), cmp.Or(b, a)); joined.n == some && least != some {
		joined.least = least
	}
	return joined
}

// atLeast returns v with the least of several constants.
func (v value) atLeast() value {
	if v.least != 0 {
		v.n = v.least
		v.least = 0
		v.most = 0
	}
	return v
}

// atMost returns v with the greatest of several constants.
func (v value) atMost() value {
	if v.most != 0 {
		v.n = v.most
		v.least = 0
		v.most = 0
	}
	return v
}

// yieldsTo reports whether a join of v and o is just o: 0 can become anything, and "never" a time.
func (v value) yieldsTo(o value) bool { return v == value{} || (v.isNever() && o.clock == 1) }

// orAny is or without regard to which constant is the least.
func (v value) orAny(o value) value {
	switch {
	case v == o || o.yieldsTo(v):
		return v
	case v.yieldsTo(o):
		return o
	case v.kind != o.kind:
		return unknown
	case v.kind != number:
		if v.at != o.at {
			v.at = nowhere
			o.at = nowhere
		}
		if min(v.n, o.n) == 0 {
			v.n = 0
			o.n = 0
		} else if v.n != o.n {
			v.n = some
			o.n = some
		}
		v.of, o.of = v.of|o.of, v.of|o.of
		v.inner, o.inner = v.inner || o.inner, v.inner || o.inner // an inner map, or a plain one in its place
		if v == o {
			return v
		}
		return unknown
	}
	for i, t := range o.terms { // Compilers join what programs do with the same member of two maps.
		if t.of = v.terms[i].of; t == v.terms[i] {
			v.terms[i].of |= o.terms[i].of
			o.terms[i].of = v.terms[i].of
		}
	}
	if v == o {
		return v
	}
	if joined, is := v.orRestart(o); is {
		return joined
	}
	n := min(v.n, o.n)
	v.n = o.n
	if v == o && n >= 0 {
		v.n = some
		return v
	}
	v.loose = true
	o.loose = true
	v.n = 0
	o.n = 0
	if v == o && v.clock != 0 {
		return v
	}
	return unknown
}

// shifted returns v << n.
func (v value) shifted(n uint) value {
	if v.kind != number || v.shift+n >= 64 {
		return unknown
	}
	if v != constant(0) {
		v.shift += n
	}
	return v
}

// beside returns v | o: compilers load a number byte by byte if it may be at an odd address.
func (v value) beside(o value) value {
	if v.shift > o.shift {
		v, o = o, v
	}
	low, high := v, o
	low.shift = 0
	high.shift = 0
	a, b := low.member(), high.member()
	areMembers := a.bytes != 0 && b.bytes != 0
	areAdjacent := a.of == b.of && a.key == b.key && b.at == a.at+a.bytes
	isShiftedIntoPlace := o.shift == v.shift+uint(8*a.bytes)
	if !areMembers || !areAdjacent || !isShiftedIntoPlace {
		return unknown
	}
	a.bytes += b.bytes
	return loaded(a).shifted(v.shift)
}

// shiftedBack returns v >> n.
func (v value) shiftedBack(n uint) value {
	m := v.member()
	switch {
	case v.shift >= n:
		v.shift -= n
		return v
	case m.of != 0 && n%8 == 0 && int(n/8) < m.bytes:
		m.at += int(n / 8)
		m.bytes -= int(n / 8)
		return loaded(m)
	}
	return v.divided(1 << n)
}
