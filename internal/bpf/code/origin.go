package code

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/cilium/ebpf/asm"
)

// A value is exact, and is soon lost. Beside it, each byte of a register or stack has the set of
// its sources, which no operation loses.

// origin says where a byte comes from.
type origin uint8

const (
	fromPacket    origin = iota // or a constant, or chance: the same on all hosts
	fromClock                   // this host's monotonic clock
	fromInterface               // the index of one of its interfaces
	fromHost                    // anything else that the kernel knows
	fromMap                     // a byte of an element
	inSum                       // the clock or a byte of an element as an addend, see sum.go
	toElement                   // a pointer into a map, or whether the map has a key
	toStack                     // a pointer into a stack
)

// place is a byte in the elements of a map.
type place struct {
	of  uint32
	key bool
	at  int
}

// Places that are no byte.
const (
	anyRead    = -1 - iota // a load at an offset that is not known
	anyWritten             // such a store
	presence               // whether the map has a key
)

// inContext stands for the context of a packet as if it were a map: programs pass numbers in it to
// tail calls.
const inContext = math.MaxUint32

// metadataAt is where the metadata of a packet counts as a part of its context, behind all members
// of that struct.
const metadataAt = 1 << 12

// source is one origin of a byte, and what was done on the way.
type source struct {
	origin
	place
	jiffies    bool
	inPacket   bool    // it was loaded from the packet, so it is no constant
	by         float64 // what it was divided by; 0: not known. In the clock and an interface, byte i starts with 256^i
	scalings   uint8   // how often by or off has changed
	summed     bool    // something was added
	shifted    bool    // a setting was added, see shift.go
	mixed      bool    // it only has an influence, as on a hash
	lost       bool    // it came through a pointer that may lead elsewhere
	less       place   // was subtracted from it
	frame, off int     // of a pointer that is not lost: where it leads
	addend
}

// carried reports whether s is a byte of a map that still is what it was, but for its unit and what
// was added.
func (s source) carried() bool { return s.origin == fromMap && !s.mixed }

// change is what an operation does to each source of a byte.
type change struct {
	does uint8
	by   float64
	less place
}

const (
	sums        = iota // adds change.by, or something unknown, or subtracts change.less
	scales             // divides by change.by
	mixes              // leaves nothing of the number
	touches            // carries into another byte
	loses              // may or may not be what a load returns
	shifts             // has added what may turn the clock into another one
	leavesClock        // has turned the clock into a number that is the same on all hosts
	moves              // adds change.by to a pointer
)

// mostScalings ends the scalings of a loop.
const mostScalings = 4

// after returns what a change makes of s, if anything.
func (s source) after(c change) (_ source, stays bool) {
	addsConstant := c.does == moves || (c.does == sums && c.by != 0)
	isFollowed := !s.lost && s.scalings < mostScalings
	onlyInfluences := s.mixed || c.does == mixes || c.does == touches
	switch {
	case c.does == shifts:
		s.shifted = s.origin == fromClock || s.carried()
	case c.does == leavesClock:
		return s, s.origin != fromClock && s.of != inClock
	case s.origin == inSum && c.does != scales: // Only withAddends knows the rest of a new sum.
		return s, false
	case s.origin >= toElement && addsConstant && isFollowed:
		s.off += int(c.by)
		s.scalings++
	case s.origin >= toElement:
		return source{origin: s.origin, place: s.place, frame: s.frame, lost: true}, c.does != touches
	case s.origin == fromMap && onlyInfluences:
		return source{origin: fromMap, place: s.place, mixed: true}, true
	case c.does == touches, s.origin == fromPacket && c.does != scales:
		return s, false
	case s.origin == fromClock && c.does == mixes: // as good as a random number
		return s, false
	case s.origin == fromInterface && c.does != scales, s.origin == fromHost:
		return source{origin: fromHost}, true
	case s.origin == fromPacket:
	case c.does == sums && c.less != place{}:
		s.summed = true
		s.less = c.less
	case c.does == sums:
		s.summed = true
	case c.does == loses, s.by == 0, c.by == 0, s.scalings == mostScalings:
		s.by = 0
		s.scalings = 0
		s.lost = s.lost || c.does == loses
	default:
		s.by *= c.by
		s.scalings++
	}
	return s, true
}

// set is a set of sources, by its number in sets. 0 is the empty set: the byte is 0.
type set uint32

// lanes are the sets of the bytes of a register, the lowest first.
type lanes [8]set

// sets gives each set of sources a number, so that states are small, and compared quickly.
type sets struct {
	sources []source
	numbers map[source]uint32
	members [][]uint32 // of each set: sorted numbers of sources
	known   map[string]set
	unions  map[[2]set]set
	changes map[change]map[set]set
}

func newSets() *sets {
	return &sets{numbers: make(map[source]uint32), members: [][]uint32{nil}, known: map[string]set{"": 0},
		unions: make(map[[2]set]set), changes: make(map[change]map[set]set)}
}

func (t *sets) intern(members []uint32) set {
	slices.Sort(members)
	members = slices.Compact(members)
	key := make([]byte, 0, 4*len(members))
	for _, n := range members {
		key = binary.LittleEndian.AppendUint32(key, n)
	}
	s, known := t.known[string(key)]
	if !known {
		s = set(len(t.members))
		t.members = append(t.members, members)
		t.known[string(key)] = s
	}
	return s
}

// of returns the set of these sources.
func (t *sets) of(all ...source) set {
	var members []uint32
	for _, s := range all {
		n, known := t.numbers[s]
		if !known {
			n = uint32(len(t.sources))
			t.sources = append(t.sources, s)
			t.numbers[s] = n
		}
		members = append(members, n)
	}
	return t.intern(members)
}

// in returns the sources in a set that pass a test.
func (t *sets) in(s set, test func(source) bool) (all []source) {
	for _, n := range t.members[s] {
		if test == nil || test(t.sources[n]) {
			all = append(all, t.sources[n])
		}
	}
	return all
}

func (t *sets) union(all ...set) (u set) {
	for _, s := range all {
		if s == u || s == 0 || u == 0 {
			u = max(u, s)
			continue
		}
		pair := [2]set{min(u, s), max(u, s)}
		u = t.unions[pair]
		if u == 0 {
			u = t.intern(slices.Concat(t.members[pair[0]], t.members[pair[1]]))
			t.unions[pair] = u
		}
	}
	return u
}

// changed returns what a change makes of some sets.
func (t *sets) changed(c change, all ...set) set {
	s := t.union(all...)
	if s == 0 || c.does == scales && c.by == 1 {
		return s
	}
	if t.changes[c] == nil {
		t.changes[c] = make(map[set]set)
	}
	result, known := t.changes[c][s]
	if !known {
		var after []source
		for _, from := range t.in(s, nil) {
			if to, stays := from.after(c); stays {
				after = append(after, to)
			}
		}
		result = t.of(after...)
		t.changes[c][s] = result
	}
	return result
}

// doubted returns the sources of a byte that may have been overwritten. Compilers reuse stack slots, so
// the clock or an interface that was there is no proof any more.
func (t *sets) doubted(s set) set {
	ofHost := func(s source) bool { return s.origin == fromClock || s.origin == fromInterface }
	others := t.in(s, func(s source) bool { return !ofHost(s) })
	return t.union(t.of(others...), t.changed(change{does: loses}, t.of(t.in(s, ofHost)...)))
}

// number returns the lanes of a number of so many bytes.
func (t *sets) number(s source, bytes int) (l lanes) {
	for i := range bytes {
		if s.origin == fromClock || s.origin == fromInterface {
			s.by = weight(i)
		}
		l[i] = t.of(s)
	}
	return l
}

// weight returns what 1 in a byte of a number is worth.
func weight(i int) float64 { return math.Ldexp(1, 8*i) }

func (t *sets) constant(n int64) (l lanes) {
	if !constant(n).isNever() {
		l[0] = t.of(source{})
	}
	return l
}

// mix returns a number on which others only have an influence.
func (t *sets) mix(all ...set) lanes {
	s := t.union(t.changed(change{does: mixes}, all...), t.of(source{}))
	return lanes{s, s, s, s, s, s, s, s}
}

// calculate returns the lanes of a result. operand is what is known exactly of b.
func (t *sets) calculate(a, b lanes, operand value, ins Instruction) (l lanes) {
	op := asm.ALUOp(ins.Op & opMask)
	n := operand.n
	fixed := operand.isOneConstant()
	each, shift := change{does: scales}, 0 // what becomes of the bytes of a, and how far they move down
	multipliesOrDivides := op == asm.Div || op == asm.Mul
	isShiftWidth := fixed && n >= 0 && n < 64
	switch {
	case op == asm.Mov:
		return b
	case op == asm.Mul && ins.Off == upperHalf:
	case op == asm.Swap:
		bytes := min(max(int(ins.Imm)/8, 0), len(l))
		copy(l[:bytes], a[:])
		if ins.Op&register != 0 || asm.Class(ins.Op&7) == asm.ALU64Class {
			slices.Reverse(l[:bytes])
		}
		return l
	case op == asm.Or, op == asm.And, op == asm.Add && fixed && n == 0:
		for i := range l {
			if op != asm.And || !fixed {
				l[i] = t.union(a[i], b[i])
			} else if byte(n>>(8*i)) != 0 {
				l[i] = t.union(a[i], t.changed(change{does: touches}, b[i]))
			}
		}
		return l
	case op == asm.Add:
		each.does = sums
		if fixed && n == int64(int16(n)) { // it may move a pointer
			each.by = float64(n)
		}
	case op == asm.Sub:
		each.does = sums
		switch less := t.in(b[0], func(s source) bool { return s.origin == fromClock || s.carried() }); {
		case len(less) == 1 && less[0].origin == fromMap:
			each.less = less[0].place
		case len(less) > 0: // an age
			return t.mix(append(a[:], b[:]...)...)
		}
	case multipliesOrDivides && (!fixed || n <= 0):
	case op == asm.Div:
		each.by = float64(n)
	case op == asm.Mul:
		each.by = 1 / float64(n)
	case (op == asm.RSh || op == asm.ArSh) && isShiftWidth:
		each.by = float64(int(1) << (n % 8))
		shift = int(n / 8)
	case op == asm.LSh && isShiftWidth:
		each.by = 1 / float64(int(1)<<(n%8))
		shift = -int(n / 8)
	default:
		return t.mix(append(a[:], b[:]...)...)
	}
	carry := t.changed(change{does: touches}, b[:]...)
	if each.does == sums || each.by != 1 {
		carry = t.union(carry, t.changed(change{does: touches}, a[:]...))
	}
	for i := range l {
		l[i] = carry
		if op == asm.Add || op == asm.Mul && !fixed {
			l[i] = t.union(carry, t.changed(each, a[i], b[i]))
		} else if from := i + shift; from >= 0 && from < len(a) {
			l[i] = t.union(carry, t.changed(each, a[from]))
		}
	}
	return l
}
