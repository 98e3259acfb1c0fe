package code

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/cilium/ebpf/asm"
)

// Some programs count a number up to give out ports, and begin again after the last one. Their
// instructions have both ends: the constant that takes the place of the number, and the one that
// they compare it with.

// restart is a constant that takes the place of a member. The zero restart is none.
type restart struct {
	to    uint16
	above int64 // by how much the number that it replaces is above the member; some: not known
}

// mark is a constant that programs store in a member, or compare the member with.
type mark struct {
	Member
	restart
	last, step int64 // of a comparison: the last number on one side of it, and by how much what is compared is above the member
}

// isOneMember reports whether v is a member and a constant.
func (v value) isOneMember() bool {
	return v.terms[0].sign == 1 && v == value{terms: [2]term{v.terms[0]}, n: v.n, restart: v.restart, orZero: v.orZero}
}

// port returns the number that v is, or 0 if that can be no port.
func (v value) port() uint16 {
	if !v.isConstant() || v.n < 0 || v.n >= math.MaxUint16 {
		return 0
	}
	return uint16(v.n)
}

// orRestart is or for a member and a constant that can take its place.
func (v value) orRestart(o value) (_ value, is bool) {
	if v.port() != 0 {
		v, o = o, v
	}
	isSameSum := o.terms == v.terms && o.isOneMember() && o.n == v.n
	switch {
	case !v.isOneMember():
	case o.port() != 0 && v.restart.to == 0:
		v.restart = restart{o.port(), v.n}
		return v, true
	case o.port() != 0:
		return v, o.port() == v.restart.to
	case isSameSum && (v.restart.to == 0 || o.restart.to == 0):
		if v.restart.to == 0 {
			return o, true
		}
		return v, true
	}
	return v, false
}

func (r *Reader) mark(of member, m mark) {
	for _, m.Member = range r.members(of) {
		r.marks[m] = true
	}
}

// markCompared notes between which numbers of a member a jump decides.
func (r *Reader) markCompared(a, b value, op asm.JumpOp) {
	if x, y := a.terms[0].member, b.terms[0].member; a.isOneMember() && b.isOneMember() && x.of == y.of {
		for _, l := range append(r.linked(x, y), r.linked(y, x)...) {
			if l.to.Bytes == portBytes {
				r.ends[l] = true
			}
		}
	}
	swapped := a.isConstant()
	if swapped {
		a, b = b, a
	}
	hasKnownStep := a.isOneMember() && a.n != some
	if !hasKnownStep || !b.isOneConstant() {
		return
	}
	below := b.n // the last number on the lower side
	switch op {
	case asm.JGT, asm.JSGT, asm.JLE, asm.JSLE:
		if swapped {
			below--
		}
	case asm.JGE, asm.JSGE, asm.JLT, asm.JSLT:
		if !swapped {
			below--
		}
	case asm.JEq, asm.JNE:
		below--
	default:
		return
	}
	m := a.terms[0].member
	for _, last := range []int64{below - a.n, -1 - a.n} { // compilers check both ends of a range at once, by an overflow
		if m.bytes < 8 {
			last &= 1<<(8*m.bytes) - 1
		}
		if last > 0 && last <= math.MaxUint16 {
			r.mark(m, mark{last: last, step: a.n})
		}
	}
}

// rounds returns a Use for each number that programs count up, if it has one first and one last port.
func (r *Reader) rounds(uses []Use) (all []Use) {
	of := make(map[Member][]mark)
	for m := range r.marks {
		of[m.Member] = append(of[m.Member], m)
	}
	for member, marks := range of {
		firsts := slices.DeleteFunc(slices.Clone(marks), func(m mark) bool { return m.to == 0 })
		if len(firsts) == 0 || !addsTo(uses, member) {
			continue
		}
		first := slices.MinFunc(firsts, func(a, b mark) int { return cmp.Or(cmp.Compare(a.to, b.to), cmp.Compare(a.above, b.above)) })
		if slices.ContainsFunc(firsts, func(m mark) bool { return m.to > first.to+1 }) { // one may give out the first port, and store the second one
			continue
		}
		lasts := make(map[int64]bool)
		for _, m := range marks {
			above := first.above
			if above == some {
				above = m.step
			}
			if m.last > int64(first.to) {
				lasts[min(m.last+min(max(above, 0), 1), math.MaxUint16)] = true
			}
		}
		if len(lasts) > 1 { // each number of two bytes ends there
			delete(lasts, math.MaxUint16)
		}
		if ends := slices.Sorted(maps.Keys(lasts)); len(ends) > 0 && ends[len(ends)-1] <= ends[0]+1 {
			all = append(all, Use{Member: member, Does: GoesRound, First: first.to, Last: uint16(ends[0])})
		}
	}
	return all
}

func addsTo(uses []Use, m Member) bool {
	return slices.ContainsFunc(uses, func(u Use) bool { return u.Member == m && u.Does == Adds })
}

const portBytes = 2

// blocks returns a Use for each number that programs count up, compare with one port of its
// element, and set back to another one.
func (r *Reader) blocks(uses []Use) (all []Use) {
	for l := range r.links {
		copiesOwnPort := l.from.Map == l.to.Map && !l.from.Key && l.from.Bytes == portBytes
		if !copiesOwnPort || !addsTo(uses, l.to) {
			continue
		}
		var lasts []Member
		for end := range r.ends {
			comparesWithOtherPort := end.from.within(l.to) && !end.to.Key && end.to != l.from
			if comparesWithOtherPort && !slices.Contains(lasts, end.to) {
				lasts = append(lasts, end.to)
			}
		}
		if len(lasts) == 1 {
			all = append(all, Use{Member: l.to, Does: GoesBetween, From: l.from, To: lasts[0]})
		}
	}
	return all
}

// ports returns where keys have both bytes of a queue's element.
func (r *Reader) ports() (all []Use) {
	copied := make(map[[2]place]bool)
	for f := range r.flows {
		s, queue := f.from, r.shapes[f.from.of]
		isUnchanged := s.carried() && s.by == 1 && !s.summed
		isPortQueue := queue.KeyBytes == 0 && queue.ValueBytes == 2
		if isUnchanged && isPortQueue && f.to.Key {
			copied[[2]place{s.place, f.to.place()}] = true
		}
	}
	for c := range copied {
		for _, step := range []int{1, -1} {
			if from, to := c[0], c[1]; from.at == 0 && copied[[2]place{{of: from.of, at: 1}, {to.of, true, to.at + step}}] {
				all = append(all, Use{Member: Member{to.of, true, min(to.at, to.at+step), 2}, Does: TakesPort, From: Member{Map: from.of, Bytes: 2}, Swapped: step < 0})
			}
		}
	}
	return all
}
