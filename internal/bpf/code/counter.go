package code

import "slices"

// A counter is a number that programs compute from its own old value by adding or subtracting, in
// place or in a copy that they write back.

// counting has the bytes of maps that are added to on their way into a map.
type counting struct {
	sums   map[hop][]addend
	copies map[hop]bool
}

// hop leads from one byte of a map to another one.
type hop struct{ from, to place }

func newCounting(flows []flow) counting {
	c := counting{sums: make(map[hop][]addend), copies: make(map[hop]bool)}
	for _, f := range flows {
		l := hop{f.from.place, f.to.place()}
		switch s := f.from; {
		case f.to.Bytes == 0 || s.by != 1:
		case s.origin == inSum && s.exists && !s.negated:
			c.sums[l] = append(c.sums[l], s.addend)
		case s.carried() && !s.summed:
			c.copies[l] = true
		}
	}
	return c
}

// steps returns how a flow changes the old value of the byte that it reaches. That value may have
// passed through another map, such as scratch space.
func (c counting) steps(f flow) []addend {
	from, to := f.from.place, f.to.place()
	switch {
	case f.to.Bytes == 0 || f.to.Key || to.at < 0:
	case from == to && f.from.origin == inSum && slices.Contains(c.sums[hop{to, to}], f.from.addend):
		return []addend{f.from.addend}
	case from == to || !f.from.carried() || !c.copies[hop{from, to}]:
	case c.copies[hop{to, from}] && from.of != to.of:
		return c.sums[hop{from, from}]
	default:
		return c.sums[hop{to, from}]
	}
	return nil
}

// facts returns steps as facts of the byte that a flow reaches.
func (c counting) facts(f flow) (all []fact) {
	for _, a := range c.steps(f) {
		if a.sign != negative && a.sign != minusEnd {
			all = append(all, fact{does: Adds, by: weight(int(a.digit))})
		}
		if a.sign != positive && a.sign != plusEnd {
			all = append(all, fact{does: Subtracts, by: weight(int(a.digit))})
		}
	}
	return all
}

// counts reports whether programs add to a byte.
func (c counting) counts(p place) bool { return len(c.sums[hop{p, p}]) > 0 }

// comparedCounters returns a use of the kind Reads for each counter that decides a jump. The exact
// values miss that behind an index.
func (g *graph) comparedCounters(uses []Use) (all []Use) {
	for _, u := range uses {
		if u.Does.Counts() && g.compared[u.first()] {
			all = append(all, Use{Member: u.Member, Does: Reads})
		}
	}
	return all
}

// Some programs, such as xdp-filter, count in the upper bits of a number whose lower bits are flags
// that user space sets. Their instructions show that: each step of the counter leaves the lower bits
// alone, and a mask selects some of just those bits.

// mask is a constant with which programs select bits of a member.
type mask struct {
	Member
	bits uint64
}

// noteMask notes that programs select some bits of v.
func (r *Reader) noteMask(v, selected value) {
	if v.isConstant() {
		v, selected = selected, v
	}
	if !selected.isConstant() || selected.n <= 0 {
		return
	}
	for _, m := range r.members(v.member()) {
		r.masks[mask{m, uint64(selected.n)}] = true
	}
}

// flagBits returns how many of the lowest bits of a counter are flags.
func (r *Reader) flagBits(c counting, counter Member) int {
	lowest := place{of: counter.Map, at: counter.At}
	steady := 8 * counter.Bytes
	for _, a := range c.sums[hop{lowest, lowest}] {
		steady = min(steady, int(a.evenBits))
	}
	if steady == 8*counter.Bytes {
		return 0
	}
	for m := range r.masks {
		// Compilers load only the byte that a mask needs.
		masksLowestBytes := m.At == counter.At && m.within(counter)
		if masksLowestBytes && m.bits < 1<<steady {
			return steady
		}
	}
	return 0
}
