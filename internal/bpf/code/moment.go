package code

import "slices"

// A comparison is a sum whose sign decides a jump. If the sum has the clock or a stored time, another
// addend must balance it, and that addend is a moment. The other addends are durations. Programs may
// write none of these bytes, so two addends can each be the moment.

// comparison has the addends of both sides of a jump. Those of the right side are negated.
type comparison []weighed

// weighed is one byte of an addend in a comparison.
type weighed struct {
	source
	lane  int
	right bool
}

// number returns the place of the lowest byte of w's number.
func (w weighed) number() place { return place{w.of, w.key, w.at - int(w.digit)} }

// accompanies reports whether w and o are different numbers that can be in a comparison on the same
// path. One side lists the numbers of all paths, and has several on one path only if it is a sum.
func (w weighed) accompanies(o weighed) bool {
	isTogether := w.right != o.right || (w.exists && o.exists)
	return isTogether && w.number() != o.number()
}

// weigh notes the addends of a comparison.
func (r *Reader) weigh(left, right lanes) {
	if r.weighed[[2]lanes{left, right}] {
		return
	}
	r.weighed[[2]lanes{left, right}] = true
	var c comparison
	for side, number := range []lanes{left, right} {
		for lane := range number {
			for _, s := range r.sets.addends(number, lane) {
				s.negated = s.negated != (side == 1)
				if !s.wrapped {
					c = append(c, weighed{s, lane, side == 1})
				}
			}
		}
	}
	if len(c) > 0 && slices.ContainsFunc(c, c[0].accompanies) {
		r.comparisons = append(r.comparisons, c)
	}
}

// times returns the times that an addend can be. That is none, or one for each unit.
func (g *graph) times(w weighed) (all []fact) {
	if w.of == inClock {
		return []fact{{does: StoresClock, jiffies: w.jiffies, by: w.by}}
	}
	for _, f := range g.holds[w.place] {
		if has([]fact{f}, StoresClock, StoresEnd, StoresScaledClock, MayBeTime) {
			f.by *= w.by
			all = append(all, f)
		}
	}
	return all
}

// judge notes which addends of a comparison are moments, and which are durations.
func (g *graph) judge(c comparison) {
	isTime := func(w weighed) bool { return len(g.times(w)) > 0 }
	if !slices.ContainsFunc(c, isTime) {
		return
	}
	timed := make(map[place]bool) // by number, because a shift makes the upper bytes of a time 0
	for _, w := range c {
		timed[w.number()] = timed[w.number()] || isTime(w)
	}
	for _, w := range c {
		if w.of == inClock || g.isConstant(w.place) {
			continue
		}
		var rivals, offsets, against []weighed
		isBalanced := false
		for _, o := range c {
			switch hasSameSign := o.negated == w.negated; {
			case !w.accompanies(o), g.isConstant(o.place):
			case hasSameSign && (timed[o.number()] || o.of == inContext): // The context has the packet's timestamp.
				isBalanced = true
			case hasSameSign:
				rivals = append(rivals, o)
			case timed[o.number()]:
				against = append(against, o)
			default:
				offsets = append(offsets, o)
			}
		}
		if len(against) > 0 && slices.ContainsFunc(offsets, func(o weighed) bool { return g.addedTo[hop{o.number(), w.number()}] }) {
			g.add(g.use, w.place, fact{does: KeepsShift})
		}
		switch isOwnTime := timed[w.number()]; {
		case isOwnTime && (isBalanced || len(rivals) > 0):
		case !isBalanced:
			g.noteMoment(w, against, rivals, len(offsets) > 0)
		case len(rivals) == 0 && hasUnits(c) && !g.counting.counts(w.place):
			g.add(g.use, w.place, fact{does: IsDuration, by: weight(int(w.digit))})
		}
	}
}

func hasUnits(c comparison) bool {
	return !slices.ContainsFunc(c, func(w weighed) bool { return w.by == 0 })
}

// noteMoment notes that w balances some times, unless one of its rivals does. shifted means that
// something unknown is added to these times.
func (g *graph) noteMoment(w weighed, against, rivals []weighed, shifted bool) {
	for _, time := range against {
		for _, f := range g.times(time) {
			moment := fact{does: ComparesClock, jiffies: f.jiffies, by: f.by / w.by, shifted: shifted || f.shifted}
			if len(rivals) > 0 {
				moment.does = MayBeMoment
			}
			if w.by == 0 || f.by == 0 { // The unit is not known.
				moment.by = 0
			}
			if time.lane == w.lane && f.does != MayBeTime {
				g.add(g.use, w.place, moment)
			}
		}
	}
	for _, o := range rivals {
		g.rivals[hop{w.number(), o.number()}] = true
	}
}

// isConstant reports whether a byte is one of the programs' constants. Those that are 0 stay members.
func (g *graph) isConstant(p place) bool { return g.shapes[p.of].isFrozen }

// settleRivals decides for each use of the kind MayBeMoment what it can. It becomes a duration if a
// rival is likelier the moment, and a moment if no rival can be. Otherwise it gets a use for each rival.
func (g *graph) settleRivals(uses []Use) (all []Use) {
	const (
		tooShort = iota
		setting
		element
		certain
	)
	likelihood := func(u Use) int {
		switch {
		case u.Does == ComparesClock:
			return certain
		case u.Unit.WrapsSoon(u.Bytes):
			return tooShort
		case g.shapes[u.Map].Slots > 0:
			return setting
		}
		return element
	}
	for _, u := range uses {
		if u.Does != MayBeMoment {
			all = append(all, u)
			continue
		}
		var equals []Use
		isBeaten := false
		for _, o := range uses {
			isRival := g.rivals[hop{u.first(), o.first()}]
			if !isRival || (o.Does != MayBeMoment && o.Does != ComparesClock) {
				continue
			}
			isBeaten = isBeaten || likelihood(o) > likelihood(u)
			if likelihood(o) == likelihood(u) {
				u.From = o.Member
				equals = append(equals, u)
			}
		}
		isCompared := func(o Use) bool { return o.Does == ComparesClock && o.Member == u.Member }
		switch {
		case slices.ContainsFunc(uses, isCompared):
		case isBeaten:
			all = append(all, Use{Member: u.Member, Does: IsDuration})
		case len(equals) > 0:
			all = append(all, equals...)
		default:
			u.Does = ComparesClock
			all = append(all, u)
		}
	}
	return all
}
