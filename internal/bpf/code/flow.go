package code

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// The flows of all programs are one graph, whose nodes are the bytes of maps. What a byte holds
// spreads along the flows, and what it is used for spreads against them. So it does not matter
// through how many maps and programs a number goes.

// fact is something that a byte holds, or is used for.
type fact struct {
	does    Doing
	jiffies bool
	by      float64 // as in source
	scaled  bool    // between two maps. That is followed once, so that a cycle ends
	shifted bool    // as in source
	table   uint32  // of InTurn
}

// Facts that are no Use.
const (
	configured Doing = math.MaxUint8 - iota // it holds what user space wrote
	decides                                 // it has an influence on what happens to a packet
	compared                                // a jump compares it
)

// store is a Member that programs write at once.
type store struct {
	Member
	inPlace bool
	noted   bool // the exact values have said what is stored
}

// target is a byte of a store, or else a use.
type target struct {
	store
	at  int
	use fact
}

func (t target) place() place { return place{t.Map, t.Key, t.At + t.at} }

// flow says that a source reaches a target.
type flow struct {
	from source
	to   target
}

// meeting says that programs compare a byte of a map with another source, or subtract one from the
// other.
type meeting struct {
	of, with source
	compares bool
}

// graph has the facts of all bytes.
type graph struct {
	flows             []flow
	shapes            map[uint32]Map
	counting          counting
	written, compared map[place]bool
	rivals            map[hop]bool // numbers of which one is a moment
	addedTo           map[hop]bool // an addend, and where programs store the sum
	holds, use        map[place][]fact
	grown             bool
}

func (g *graph) add(to map[place][]fact, p place, facts ...fact) {
	for _, f := range facts {
		if !slices.Contains(to[p], f) {
			to[p] = append(to[p], f)
			g.grown = true
		}
	}
}

func has(facts []fact, one ...Doing) bool {
	return slices.ContainsFunc(facts, func(f fact) bool { return slices.Contains(one, f.does) })
}

func (g *graph) isTime(p place) bool {
	return has(g.holds[p], StoresClock, StoresEnd, StoresScaledClock)
}

// brings returns what a source brings into a map. If settled, it is known which bytes are times.
func (g *graph) brings(s source, into uint32, settled bool) (facts []fact) {
	var held []fact
	switch {
	case s.origin == inSum:
		return nil
	case s.origin == fromClock:
		held = []fact{{does: StoresClock, jiffies: s.jiffies, by: 1}}
	case s.origin == fromInterface:
		held = []fact{{does: StoresInterface, by: 1}}
	case s.origin == fromHost:
		return []fact{{does: StoresUnknown}}
	case s.origin != fromMap, s.of == inContext && !g.written[s.place]:
		held = []fact{{does: StoresOther}}
	default:
		held = g.holds[s.place]
	}
	for _, f := range held {
		isTime := f.does == StoresClock || f.does == StoresEnd || f.does == MayBeTime || f.does == StoresScaledClock
		isScaledBetweenMaps := s.origin == fromMap && s.by != 1
		isRescaled := s.by == 0 || isScaledBetweenMaps
		isAltered := s.mixed || s.summed || isRescaled
		isUnitLost := s.by == 0 || (s.by != 1 && f.scaled)
		isUnclear := f.does == MayBeTime || s.less != place{} || s.lost
		switch {
		case f.does == StoresUnknown:
		case f.does == StoresInterface && isAltered:
			f = fact{does: StoresUnknown}
		case s.mixed, f.does == StoresOther && (s.summed || s.lost): // such as what is added to a time
			continue
		case f.does == StoresOther, f.does == configured:
		case isTime && g.isAge(s, into, settled):
			continue
		case isTime && isUnclear:
			f = fact{does: MayBeTime}
		case isTime && (isUnitLost || f.does == StoresScaledClock):
			f = fact{does: StoresScaledClock}
		default:
			f.by *= s.by
			f.scaled = f.scaled || s.origin == fromMap && s.by != 1
			if s.summed {
				f.does = StoresEnd
				f.shifted = f.shifted || s.shifted
			}
		}
		facts = append(facts, f)
	}
	return facts
}

// isAge reports whether what was subtracted from a source may be a time, so that a time becomes an age.
func (g *graph) isAge(s source, into uint32, settled bool) bool {
	if s.less == (place{}) {
		return false
	}
	return !settled || g.isTime(s.less) || s.less.of == into
}

// passBack notes that a source has the uses of what it reaches.
func (g *graph) passBack(s source, uses ...fact) {
	if s.origin != fromMap && s.origin != toElement {
		return
	}
	for _, f := range uses {
		g.add(g.use, s.place, fact{does: decides})
		switch {
		case s.origin == toElement:
		case f.does == Sends, f.does == InTurn, f.does == MakesKeys:
			g.add(g.use, s.place, f)
		case f.does == decides, f.does == compared, f.does == IsDuration, f.does == MayBeMoment, s.mixed, s.summed && f.does != IsInterface:
		case f.does == Escapes, s.by == 1 && !s.summed:
			g.add(g.use, s.place, f)
		case f.does == IsInterface:
			g.add(g.use, s.place, fact{does: Escapes})
		default:
			g.add(g.use, s.place, fact{does: MayBeTime})
		}
	}
}

// meet notes that a byte which is compared with an interface is one, and that a byte which meets a
// time may be one. The function judge finds out more about times.
func (g *graph) meet(m meeting, settled bool) {
	for _, f := range g.brings(m.with, 0, settled) {
		switch {
		case f.does == StoresInterface && m.compares:
			g.passBack(m.of, fact{does: IsInterface, by: f.by})
		case settled && has([]fact{f}, StoresClock, StoresEnd, StoresScaledClock, MayBeTime):
			g.add(g.use, m.of.place, fact{does: MayBeTime})
		}
	}
}

// solve spreads all facts.
func (r *Reader) solve() *graph {
	g := &graph{flows: slices.Collect(maps.Keys(r.flows)), shapes: r.shapes, written: make(map[place]bool), compared: make(map[place]bool),
		rivals: make(map[hop]bool), addedTo: make(map[hop]bool), holds: make(map[place][]fact), use: make(map[place][]fact)}
	g.counting = newCounting(g.flows)
	places := make(map[place]bool)
	for s := range r.stored {
		for i := range s.Bytes {
			p := target{store: s, at: i}.place()
			g.written[p] = true
			places[p] = true
		}
	}
	// If a program takes an interface from the packet, an earlier one may have put it there.
	byPacket := slices.ContainsFunc(g.flows, func(f flow) bool { return f.from.inPacket && f.to.use.does == IsInterface })
	for _, f := range g.flows {
		if f.from.origin == fromMap {
			places[f.from.place] = true
		}
		if f.from.origin == inSum && f.to.Bytes > 0 {
			g.addedTo[hop{f.from.place, f.to.place()}] = true
		}
		if f.from.carried() && f.to.use.does == compared {
			g.compared[f.from.place] = true
		}
		if table := r.shapes[f.to.Map]; f.to.Key && table.Slots == 0 && r.uses[Use{Member: Member{table.ID, true, 0, table.KeyBytes}, Does: Inserts}] {
			g.passBack(f.from, fact{does: MakesKeys})
		}
		if byPacket && f.to.use.does == Sends {
			g.passBack(f.from, fact{does: Escapes})
		}
	}
	for p := range places {
		if !g.written[p] && p.of != inContext {
			g.add(g.holds, p, fact{does: configured}, fact{does: StoresOther})
		}
		for _, ends := range [][2]place{{p, {of: p.of, at: anyRead}}, {{of: p.of, at: anyWritten}, p}} {
			if !p.key && places[ends[0]] && places[ends[1]] {
				g.flows = append(g.flows, flow{source{origin: fromMap, place: ends[0], lost: true}, target{store: store{Member: Member{Map: p.of, At: ends[1].at, Bytes: 1}}}})
			}
		}
	}
	judged := false
	for _, settled := range []bool{false, true} {
		for g.grown = true; g.grown; {
			g.grown = false
			for _, f := range g.flows {
				if to := f.to.place(); f.to.Bytes == 0 {
					g.passBack(f.from, f.to.use)
				} else {
					g.add(g.holds, to, g.brings(f.from, to.of, settled)...)
					g.passBack(f.from, g.use[to]...)
				}
			}
			for m := range r.meetings {
				g.meet(m, settled)
			}
			g.spreadInterfaces(places)
			if settled && !g.grown && !judged { // A time that is still unknown would make a duration look like a moment.
				judged = true
				for _, c := range r.comparisons {
					g.judge(c)
				}
			}
		}
	}
	return g
}

// spreadInterfaces notes that a setting which is used as an interface holds one, and that all keys
// of a map have an interface where one key has.
func (g *graph) spreadInterfaces(places map[place]bool) {
	for p := range places {
		for _, f := range g.use[p] {
			if f.does == IsInterface && !g.written[p] {
				g.add(g.holds, p, fact{does: StoresInterface, by: f.by})
			}
		}
		for _, f := range g.holds[p] {
			if f.does == StoresInterface && p.key {
				g.add(g.use, p, fact{does: IsInterface, by: f.by})
			}
		}
	}
}

// flowUses returns the uses that follow from the flows.
func (r *Reader) flowUses(g *graph) (all []Use) {
	stored := make(map[store]map[place][]fact)
	for s := range r.stored {
		stored[s] = make(map[place][]fact)
	}
	for f := range r.flows {
		to := f.to.place()
		g.add(stored[f.to.store], to, g.counting.facts(f)...)
		if f.to.Bytes == 0 || f.from.place == to {
			continue
		}
		g.add(stored[f.to.store], to, g.brings(f.from, to.of, true)...)
		queue := r.shapes[f.from.of]
		isQueue := queue.ValueBytes > 0 && queue.KeyBytes == 0 && !queue.Outer
		if f.from.origin == fromMap && isQueue && queue.ID != to.of {
			g.add(stored[f.to.store], to, fact{does: Copies, table: queue.ID})
		}
	}
	numbers := map[bool]map[place][]fact{false: {}, true: {}} // compilers store one byte by byte if its address may be odd
	for s, facts := range stored {
		g.takeNumbers(s, facts, numbers[s.inPlace])
		all = append(all, r.runs(facts, s.inPlace)...)
	}
	all = slices.Concat(all, r.runs(numbers[false], false), r.runs(numbers[true], true), r.inert(g))
	for p, facts := range g.use {
		g.use[p] = slices.DeleteFunc(slices.Clone(facts), func(f fact) bool { return r.isIgnorable(g, p, f) })
	}
	return append(all, g.settleRivals(r.runs(g.use, false))...)
}

// isIgnorable reports whether a use of a byte says nothing, given all that is known of the byte.
func (r *Reader) isIgnorable(g *graph, p place, f fact) bool {
	switch f.does {
	case MayBeTime:
		return g.isTime(p) || has(g.use[p], ComparesClock, IsDuration, MayBeMoment)
	case InTurn:
		return g.written[p]
	case IsInterface:
		return p.key
	case MakesKeys:
		return p.key || !g.written[p] || r.shapes[p.of].Slots == 0
	case Escapes:
		return !has(g.holds[p], configured) // What the byte holds is known.
	}
	return false
}

// takeNumbers moves the times, interfaces and counters of a store from its facts to numbers, and gives
// StoresOther to its other bytes.
func (g *graph) takeNumbers(s store, facts, numbers map[place][]fact) {
	end := 0         // of the latest number, whose upper bytes can be 0
	isReset := false // whether the latest counter also gets something else
	for i := range s.Bytes {
		p := target{store: s, at: i}.place()
		known := facts[p]
		other := has(facts[p], StoresOther)
		facts[p] = nil
		for _, f := range known {
			switch {
			case f.does.Counts():
				g.add(numbers, p, f)
				if f.by == 1 {
					isReset = other
				}
				if !isReset {
					end = max(end, p.at+1)
				}
			case f.by != 0:
				g.add(numbers, p, f)
				end = p.at&^7 + 8
			case f.does == StoresScaledClock:
				g.add(facts, p, f)
				end = p.at&^7 + 8
			case f.does != StoresOther:
				g.add(facts, p, f)
			}
		}
		if (other || p.at >= end) && !s.noted {
			g.add(facts, p, fact{does: StoresOther})
		}
	}
}

// runs returns a Use for each run of bytes that have a fact, as one number has it.
func (r *Reader) runs(facts map[place][]fact, inPlace bool) (all []Use) {
	at := func(p place, f fact, distance int) bool {
		p.at += distance
		f.by *= weight(distance)
		return p.at >= 0 && slices.Contains(facts[p], f)
	}
	for p, known := range facts {
		for _, f := range known {
			isUse := f.does != decides && f.does != configured
			isInElement := p.of != inContext && p.at != presence
			if !isUse || !isInElement || at(p, f, -1) {
				continue
			}
			u := Use{Member: Member{p.of, p.key, p.at, 1}, Does: f.does, InPlace: inPlace}
			mayGrow := func() bool { return f.by == 0 || u.Bytes < 8 } // A number with a unit has at most 8 bytes.
			for p.at >= 0 && at(p, f, u.Bytes) && mayGrow() {
				u.Bytes++
			}
			if f.by != 0 && u.Bytes > 4 && !f.does.Counts() { // a shift has made its upper bytes 0
				u.Bytes = 8
			}
			if p.at < 0 {
				u.At = 0
				u.Bytes = r.shapes[p.of].ValueBytes
			}
			switch by := math.Round(f.by); f.does {
			case StoresClock, StoresEnd, ComparesClock, MayBeMoment:
				u.Unit = Unit{f.jiffies, uint64(min(by, 1<<63))}
				if by == 0 || math.Abs(by-f.by) > by/1e6 {
					u.Unit = Unit{}
				}
				if u.Unit.By == 0 && f.does.Stores() {
					u.Does = StoresScaledClock
				}
				u.Shifted = f.shifted
			case Copies:
				u.From = Member{Map: f.table, Bytes: r.shapes[f.table].ValueBytes}
				u.InPlace = false
			case InTurn:
				u.Member, u.From = Member{Map: f.table, Key: true, Bytes: r.shapes[f.table].KeyBytes}, u.Member
			}
			all = append(all, u)
		}
	}
	return all
}

// mostScratch is how many elements a per-CPU array can have, and still be too small for the state
// of connections.
const mostScratch = 8

// inert returns a Use for each map that decides nothing, or that is scratch space: a small per-CPU
// array in which programs write all that decides, and write it without regard to what was there.
func (r *Reader) inert(g *graph) (all []Use) {
	affects := make(map[uint32]bool)
	for p := range g.use {
		m := r.shapes[p.of]
		isSmallPerCPUArray := m.PerCPU && m.Slots > 0 && m.Slots <= mostScratch
		isWritten := g.written[p] || (g.written[place{of: p.of, at: anyWritten}] && p.at == anyRead)
		scratch := isSmallPerCPUArray && isWritten
		isArrayPresence := m.Slots != 0 && p.at == presence // An array has the same keys on all hosts.
		affects[p.of] = affects[p.of] || (!scratch && !isArrayPresence)
	}
	for f := range r.flows {
		p := f.from.place
		keepsOldValue := f.from.origin == fromMap && f.to.Bytes > 0 && p == f.to.place()
		if keepsOldValue && len(g.use[p]) > 0 {
			affects[p.of] = true
		}
	}
	for id, m := range r.shapes {
		if !affects[id] && !m.Outer && m.ValueBytes > 0 {
			all = append(all, Use{Member: Member{Map: id, Key: true, Bytes: cmp.Or(m.KeyBytes, 1)}, Does: Inert})
		}
	}
	return all
}
