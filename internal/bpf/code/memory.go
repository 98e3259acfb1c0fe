package code

// mostPassed is how many bytes a function of the kernel is taken to use, if their number is not known.
const mostPassed = 64

// operand is all that is known of a register.
type operand struct {
	value
	from lanes
	few  few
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
				for _, of := range all {
					r.meetings[meeting{of: of, with: with, compares: compares}] = true
				}
			}
		}
	}
}

// pointer returns a pointer with its lanes. These still know where it leads when it has become one
// of several.
func (r *Reader) pointer(p value) operand {
	if p.kind == stackPointer {
		return operand{value: p, from: lanes{r.sets.of(source{origin: toStack, frame: p.frame, off: p.at})}}
	}
	var all []source
	for _, m := range r.members(member{of: p.of}) {
		all = append(all, source{origin: toElement, place: place{m.Map, p.kind == keyPointer, presence}, off: p.at})
	}
	return operand{value: p, from: lanes{r.sets.of(all...)}}
}

// isExact reports whether v is a pointer into a stack or an element, and its offset is known.
func (v value) isExact() bool {
	isInElement := v.kind == valuePointer || v.kind == keyPointer
	return v.at != nowhere && (v.kind == stackPointer || isInElement)
}

// leadsTo returns the places in stacks and maps to which a pointer can lead. If to none, it leads
// into the packet or the kernel.
func (r *Reader) leadsTo(p operand) []source {
	if p.isExact() {
		p = r.pointer(p.value)
	}
	return r.sets.in(p.from[0], func(s source) bool { return s.origin >= toElement && p.kind != elementOf })
}

// through notes that the number decides where a pointer leads.
func (r *Reader) through(p operand) {
	r.use(decides, r.sets.changed(change{does: touches}, p.from[:]...))
}

// sources returns the sources of bytes in memory.
func (r *Reader) sources(s *state, p operand, off, bytes int) []set {
	r.through(p)
	all := make([]set, bytes)
	places := r.leadsTo(p)
	r.noteIndex(places, off, bytes)
	some := set(0)
	byteOf := func(of uint32, key bool, at int) set {
		return r.sets.of(source{origin: fromMap, place: place{of, key, at}, by: 1})
	}
	switch at := p.at + off; {
	case p.kind == kernelPointer && r.Interfaces[Pointer{p.in, at}]:
		index := r.sets.number(source{origin: fromInterface}, 4)
		copy(all, index[:])
	case p.kind == kernelPointer && p.in == r.Context && at >= 0:
		for i := range all {
			all[i] = byteOf(inContext, false, at+i)
		}
	case len(places) > 0:
	case p.isConstant() && p.n != 0, len(r.sets.in(p.from[0], func(s source) bool { return s.origin == fromHost })) > 0: // such as a socket
		some = r.sets.of(source{origin: fromHost})
	default:
		for i := range all {
			all[i] = r.sets.packetByte(off + i)
		}
	}
	for _, to := range places {
		switch at := to.off + off; {
		case to.origin == toStack && to.lost:
			some = r.sets.union(some, r.sets.changed(change{does: loses}, s.bytes(to.frame, -stackBytes, stackBytes)...))
		case to.origin == toStack:
			for i, from := range s.bytes(to.frame, at, bytes) {
				all[i] = r.sets.union(all[i], from)
			}
		case to.lost || at < 0:
			some = r.sets.union(some, byteOf(to.of, false, anyRead))
		default:
			for i := range all {
				all[i] = r.sets.union(all[i], byteOf(to.of, to.key, at+i))
			}
		}
	}
	for i := range all {
		all[i] = r.sets.union(all[i], some)
	}
	return all
}

// store follows a store of bytes with these sources, of which v is what is known exactly.
func (r *Reader) store(s *state, p operand, off int, v value, from []set) {
	r.through(p)
	switch at := p.at + off; {
	case p.isExact() && p.kind == stackPointer:
		s.store(p.frame, at, len(from), v)
		copy(s.bytes(p.frame, at, len(from)), from)
		return
	case p.isExact() && at >= 0 && r.holdsData(p.value):
		r.put(member{p.of, false, at, len(from)}, v, from, true)
		return
	case p.kind == kernelPointer && p.in != inEvent:
		r.fill(store{Member: Member{Map: inContext, At: max(at, 0), Bytes: len(from)}}, from)
		r.use(decides, from...)
	case p.kind == number && (len(r.leadsTo(p)) == 0 || len(r.sets.in(p.from[0], func(s source) bool { return s.of == inContext && !s.mixed })) > 0):
		r.read(v)
		r.use(Sends, from...)
	}
	some := r.sets.changed(change{does: loses}, from...)
	r.noteIndex(r.leadsTo(p), off, len(from))
	for _, to := range r.leadsTo(p) { // each may keep what it has
		switch at := to.off + off; {
		case to.origin == toStack && to.lost:
			all := s.bytes(to.frame, -stackBytes, stackBytes)
			for i := range all {
				all[i] = r.sets.union(all[i], some)
			}
		case to.origin == toStack:
			s.store(to.frame, at, len(from), unknown)
			all := s.bytes(to.frame, at, len(from))
			for i := range all {
				all[i] = r.sets.union(all[i], from[i])
			}
		case to.lost || at < 0:
			r.fill(store{Member{Map: to.of, At: anyWritten, Bytes: 1}, true, true}, []set{some})
		default:
			r.fill(store{Member{to.of, false, at, len(from)}, true, v.isNever()}, from)
		}
	}
}

// holdsData reports whether a pointer belongs to a map whose values are data, and not inner maps.
func (r *Reader) holdsData(p value) bool { return p.inner || !r.table(p).Outer }
