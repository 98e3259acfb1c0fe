package code

import (
	"math/bits"
	"slices"
	"time"

	"github.com/cilium/ebpf/asm"
)

// table returns the map that a pointer has to do with. If it is one of several, they are alike.
func (r *Reader) table(p value) Map {
	if at := bits.TrailingZeros64(uint64(p.of)); at < len(r.tables) {
		return r.tables[at]
	}
	return Map{}
}

// number returns which one a map is of those that the program uses. Of more than 64, the others are
// not known.
func (r *Reader) number(of uint32) tables {
	m := r.Maps[of]
	at := slices.Index(r.tables, m)
	if at < 0 {
		at = len(r.tables)
		r.tables = append(r.tables, m)
	}
	return 1 << at
}

// note adds a Use for each of the maps.
func (r *Reader) note(m member, does Doing, unit Unit, inPlace bool) {
	for _, m := range r.members(m) {
		r.uses[Use{Member: m, Does: does, Unit: unit, InPlace: inPlace}] = true
	}
}

// noteTimeout notes that a time ends after so many ticks.
func (r *Reader) noteTimeout(m member, ticks int64, unit Unit) {
	const longest = 365 * 24 * time.Hour
	hasKnownUnit := !unit.Jiffies && unit.By != 0
	if ticks <= 0 || !hasKnownUnit || uint64(ticks) > uint64(longest)/unit.By {
		return
	}
	for _, m := range r.members(m) {
		r.uses[Use{Member: m, Does: TimesOut, After: time.Duration(uint64(ticks) * unit.By)}] = true
	}
}

// noteTimer notes after how long the bpf_timer in an element fires, at the latest.
func (r *Reader) noteTimer(timer, nanoseconds, flags value) {
	var after time.Duration
	nanoseconds = nanoseconds.atMost()
	isRelative := flags.isConstant() && flags.n == 0 // Otherwise it may be a moment (BPF_F_TIMER_ABS).
	if nanoseconds.isOneConstant() && isRelative {
		after = time.Duration(nanoseconds.n)
		if after <= 0 { // the program ends the element at once
			return
		}
	}
	for _, m := range r.members(member{of: timer.of, key: true, bytes: r.table(timer).KeyBytes}) {
		r.uses[Use{Member: m, Does: TimesOut, After: after}] = true
	}
}

// members returns what a member is in each of the maps.
func (r *Reader) members(m member) (all []Member) {
	for i, t := range r.tables {
		if m.of&(1<<i) != 0 {
			all = append(all, Member{t.ID, m.key, m.at, m.bytes})
		}
	}
	return all
}

// linked returns the pairs of two members. If both are of the same maps, they are so of the same
// element.
func (r *Reader) linked(from, to member) (all []link) {
	for _, f := range r.members(from) {
		for _, t := range r.members(to) {
			if from.of != to.of || f.Map == t.Map {
				all = append(all, link{f, t})
			}
		}
	}
	return all
}

// put notes that a program stores v in m, and where its bytes come from.
func (r *Reader) put(m member, v value, sources []set, inPlace bool) {
	from := v.member()
	noted := false
	if from.bytes > m.bytes {
		from.bytes = m.bytes
	}
	if port := v.port(); port != 0 {
		r.mark(m, mark{restart: restart{port, some}})
	}
	isClockSum := v.clock == 1 && !v.loose && v.shift == 0
	subtractsMember := v.terms[0].sign < 0 || v.terms[1].sign < 0
	switch {
	case v.restart.to != 0:
		if v.isOneMember() && v.terms[0].member == m {
			r.mark(m, mark{restart: v.restart})
		}
		r.read(v)
	case v.isNever():
		r.note(m, StoresNever, Unit{}, inPlace)
		noted = true
	case from == m: // as it was
		noted = true
	case from.of != 0:
		r.read(v)
		for _, l := range r.linked(from, m) {
			r.links[l] = true
		}
	case slices.Contains(v.terms[:], term{m, 1}) && v.shift == 0: // A sum with the old value reads nothing of it.
		r.read(v.with(term{m, -1}))
		if v.orZero && inPlace {
			r.note(m, StoresNever, Unit{}, inPlace)
		}
		if v.clock == 1 { // A sum of moments is no moment.
			sources = slices.Clone(sources)
			for i, s := range sources {
				sources[i] = r.sets.changed(change{does: leavesClock}, s)
			}
		}
	case !isClockSum || subtractsMember:
		r.read(v)
	case v.terms[0].sign == 0:
		r.noteTimeout(m, v.atLeast().n, v.unit)
		r.noteTimeout(m, v.atMost().n, v.unit)
	default:
		for _, t := range v.terms {
			r.note(t.member, IsDuration, Unit{}, false)
		}
	}
	for _, to := range r.members(m) {
		r.fill(store{to, inPlace, noted}, r.ofMap(sources, m.of, to.Map))
	}
}

// ofMap returns sources without those in the other maps of a set: what programs do with one of
// several maps stays in that map.
func (r *Reader) ofMap(sources []set, of tables, id uint32) []set {
	if of&(of-1) == 0 {
		return sources
	}
	others := slices.DeleteFunc(r.members(member{of: of}), func(m Member) bool { return m.Map == id })
	own := make([]set, len(sources))
	for i, s := range sources {
		own[i] = r.sets.of(r.sets.in(s, func(s source) bool { return !slices.Contains(others, Member{Map: s.of}) })...)
	}
	return own
}

// read notes that a program needs the members in v.
func (r *Reader) read(v value) {
	for _, t := range v.terms {
		r.note(t.member, Reads, Unit{}, false)
	}
}

// compare notes what a jump compares with the clock.
func (r *Reader) compare(s *state, ins Instruction) {
	first, second := s.operand(ins.Dst), r.second(s, ins)
	both := append(first.from[:], second.from[:]...)
	r.use(decides, both...)
	r.meet(first.from, second.from, true)
	r.weigh(first.from, second.from)
	r.reach(r.sets.union(both...), target{use: fact{does: compared}})
	s.branch = r.sets.changed(change{does: touches}, both...)
	a, o := first.value, second.value
	r.read(a)
	r.read(o)
	if asm.JumpOp(ins.Op&opMask) == asm.JSet {
		r.noteMask(a, o)
	}
	a.shift, o.shift = 0, 0 // both are, or the constant is 0
	r.markCompared(a, o, asm.JumpOp(ins.Op&opMask))
	r.noteDifference(a.atLeast().plus(o.atLeast(), -1))
	if a.most != 0 || o.most != 0 {
		r.noteDifference(a.atMost().plus(o.atMost(), -1))
	}
}

// noteDifference notes the timeout, if the two sides of a comparison differ by an age and a constant.
func (r *Reader) noteDifference(d value) {
	if d.clock == -1 {
		d = constant(0).plus(d, -1)
	}
	isAge := d.clock == 1 && d.terms[0].sign == -1 && d.terms[1].sign == 0
	if isAge && !d.loose && d.restart.to == 0 {
		r.noteTimeout(d.terms[0].member, -d.n, d.unit)
	}
}

// pass notes what is in a key or value that a program hands to the kernel.
func (r *Reader) pass(s *state, from operand, to member) {
	sources := r.sources(s, from, 0, to.bytes)
	end := 0
	put := func(upTo int, v value) {
		if upTo > end {
			r.put(member{to.of, to.key, end, upTo - end}, v, sources[end:upTo], false)
			end = upTo
		}
	}
	switch {
	case from.at == nowhere:
	case from.kind == valuePointer, from.kind == keyPointer: // such as scratch space
		whole := member{from.of, from.kind == keyPointer, from.at, to.bytes}
		for _, l := range r.linked(whole, to) {
			r.links[l] = true
		}
		if whole == to {
			put(to.bytes, loaded(to))
		}
	case from.kind == stackPointer && from.frame < len(s.stacks):
		for _, has := range s.stacks[from.frame] {
			if at := has.at - from.at; at+has.bytes > 0 && at < to.bytes {
				put(at, unknown)
				upTo := min(at+has.bytes, to.bytes)
				put(upTo, has.value.part(end-at, upTo-end, has.bytes))
			}
		}
	}
	put(to.bytes, unknown)
}
