package code

import (
	"math"
	"slices"
	"time"
)

// The clock plus a timeout is a moment on this host's clock. The clock plus the time of the boot is
// the time of day, and the clock minus a timestamp from a packet is an age. Both mean the same on all
// hosts. If the addend is a setting, the instructions do not tell a timeout from the time of the boot.

// longestShift is more than any timeout, and less than the time since 1970.
const longestShift = 30 * 365 * 24 * time.Hour

// isFarFromClock reports whether v is the clock and a constant that can be no timeout.
func (v value) isFarFromClock() bool {
	isKnownInNanoseconds := v.n != some && !v.unit.Jiffies
	return v.clock != 0 && isKnownInNanoseconds && math.Abs(float64(v.n))*float64(v.unit.By) > float64(longestShift)
}

// shifted returns the lanes of a + b, or else of a - b, with what that makes of the clock.
func (r *Reader) shifted(sum, a, b operand, subtracts bool) lanes {
	isForeign := func(s source) bool { return s.inPacket || s.origin == fromHost }
	isAge := subtracts && len(r.sets.in(r.sets.union(b.from[:]...), isForeign)) > 0
	var c change
	switch {
	case isAge, sum.isFarFromClock():
		c.does = leavesClock
	case r.hasSetting(a) && r.hasClock(b), r.hasClock(a) && r.hasSetting(b):
		c.does = shifts
	default:
		return sum.from
	}
	for i, from := range sum.from {
		sum.from[i] = r.sets.changed(c, from)
	}
	return sum.from
}

// hasSetting reports whether a number has bytes of a map that is no constant.
func (r *Reader) hasSetting(number operand) bool {
	isSetting := func(s source) bool {
		isFrozen := func(m Map) bool { return m.ID == s.of && m.Constants != "" }
		return s.origin == fromMap && s.of != inContext && !slices.ContainsFunc(r.tables, isFrozen)
	}
	return len(r.sets.in(r.sets.union(number.from[:]...), isSetting)) > 0
}

// hasClock reports whether a number has the clock, or bytes of a map that may hold it.
func (r *Reader) hasClock(number operand) bool {
	return len(r.sets.in(number.from[0], func(s source) bool { return s.origin == fromClock || s.carried() })) > 0
}

// withoutShiftedTwins leaves out each shifted use that programs also make without a shift.
func withoutShiftedTwins(all []Use) []Use {
	return slices.DeleteFunc(slices.Clone(all), func(u Use) bool {
		plain := u
		plain.Shifted = false
		return u.Shifted && slices.Contains(all, plain)
	})
}
