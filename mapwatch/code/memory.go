package code

import "slices"

// mostPassed is how many bytes a function of the kernel is taken to use, if their number is not known.
const mostPassed = 64

// operand is all that is known of a register.
type operand struct {
	value
	from lanes
}

// reach notes that the sources of a byte reach a target.
func (r *Reader) reach(from set, to target) {
	if from != 0 {
		r.reached[reached{from, to}] = true
	}
}

// reached is a flow for each source in a set.
type reached struct {
	from set
	to   target
}

// use notes what a number is used for.
func (r *Reader) use(does Doing, number ...set) {
	if does != IsInterface {
		r.reach(r.sets.union(number...), target{use: fact{does: does}})
		return
	}
	for i, from := range number[:4] {
		r.reach(from, target{use: fact{does: does, by: weight(i)}})
	}
}

// fill notes that programs store bytes in a member.
func (r *Reader) fill(to store, from []set) {
	r.stored[to] = true
	for i := range to.Bytes {
		r.reach(from[i], target{store: to, at: i})
	}
	if to.Key {
		r.use(decides, from...)
	}
}

// meet notes that programs compare two numbers, or else subtract one from the other.
func (r *Reader) meet(a, b lanes, compares bool) {
	for i := range a {
		for _, pair := range [][2]set{{a[i], b[i]}, {b[i], a[i]}} {
			if pair[0] == 0 || pair[1] == 0 {
				continue
			}
			all := r.sets.in(pair[0], source.carried)
			for _, with := range r.sets.in(pair[1], func(s source) bool { return s.origin == fromClock || s.origin == fromInterface || s.carried() }) {
				for j, of := range all {
					m := meeting{of: of, with: with, compares: compares}
					if other := all[(j+1)%len(all)]; of.summed && other.place != of.place {
						m.beside = other.place
					}
					r.meetings[m] = true
				}
			}
		}
	}
}

// pointer returns the lanes of a pointer into maps.
func (r *Reader) pointer(to tables) lanes {
	var all []source
	for _, m := range r.members(member{of: to}) {
		all = append(all, source{origin: toElement, place: place{of: m.Map, at: presence}})
	}
	return lanes{r.sets.of(all...)}
}

// leadsTo returns where a pointer may lead that is not known exactly. If to none of these, it leads into the packet.
func (r *Reader) leadsTo(p operand) (maps []uint32, stack, kernel bool) {
	for _, s := range r.sets.in(p.from[0], nil) {
		if s.origin == toElement {
			maps = append(maps, s.of)
		}
		stack, kernel = stack || s.origin == toStack, kernel || s.origin == fromHost && p.kind == number
	}
	return maps, stack, kernel
}

// through notes that the number decides where a pointer leads.
func (r *Reader) through(p operand) {
	r.use(decides, r.sets.changed(change{does: touches}, p.from[:]...))
}

// sources returns the sources of bytes in memory.
func (r *Reader) sources(s *state, p operand, off, bytes int) []set {
	r.through(p)
	all, at := make([]set, bytes), p.at+off
	switch exact := p.at != nowhere && at >= 0; {
	case p.at != nowhere && p.kind == stackPointer:
		copy(all, s.bytes(p.frame, at, bytes))
	case exact && (p.kind == valuePointer || p.kind == keyPointer):
		for _, m := range r.members(member{of: p.of}) {
			for i := range all {
				all[i] = r.sets.union(all[i], r.sets.of(source{origin: fromMap, place: place{m.Map, p.kind == keyPointer, at + i}, by: 1}))
			}
		}
	case exact && p.kind == kernelPointer && r.Interfaces[Pointer{p.in, at}]:
		index := r.sets.number(source{origin: fromInterface}, 4)
		copy(all, index[:])
	case exact && p.kind == kernelPointer && p.in == r.Context:
		for i := range all {
			all[i] = r.sets.of(source{origin: fromMap, place: place{of: inContext, at: at + i}, by: 1})
		}
	default:
		maps, stack, kernel := r.leadsTo(p)
		some := r.sets.of(source{})
		if kernel || p.isConstant() && p.n != 0 { // such as the number of this CPU
			some = r.sets.of(source{origin: fromHost})
		}
		for _, id := range maps {
			some = r.sets.union(some, r.sets.of(source{origin: fromMap, place: place{of: id, at: anyRead}, by: 1}))
		}
		for i := 0; stack && i < len(s.sources); i++ {
			if p.kind != stackPointer || p.frame == i {
				some = r.sets.union(some, r.sets.changed(change{does: loses}, s.sources[i][:]...))
			}
		}
		return slices.Repeat([]set{some}, bytes)
	}
	return all
}

// store follows a store of bytes with these sources, of which v is what is known exactly.
func (r *Reader) store(s *state, p operand, off int, v value, from []set) {
	r.through(p)
	switch at, exact := p.at+off, p.at != nowhere; {
	case exact && p.kind == stackPointer:
		s.store(p.frame, at, len(from), v)
		copy(s.bytes(p.frame, at, len(from)), from)
	case exact && at >= 0 && p.kind == valuePointer && (p.inner || !r.table(p.value).Outer):
		r.put(member{p.of, false, at, len(from)}, v, from, true)
	case p.kind == kernelPointer && p.in == inEvent:
	case exact && at >= 0 && p.kind == kernelPointer:
		r.fill(store{Member: Member{Map: inContext, At: at, Bytes: len(from)}}, from)
		r.use(decides, from...)
	default:
		maps, stack, _ := r.leadsTo(p)
		some := r.sets.changed(change{does: loses}, from...)
		for _, id := range maps {
			r.fill(store{Member: Member{Map: id, At: anyWritten, Bytes: 1}, inPlace: true, noted: true}, []set{some})
		}
		for i := 0; stack && i < len(s.sources); i++ {
			for j, before := range s.sources[i] {
				if p.kind != stackPointer || p.frame == i {
					s.sources[i][j] = r.sets.union(before, some)
				}
			}
		}
		if p.kind == number {
			r.read(v)
			r.use(Sends, from...)
		}
	}
}
