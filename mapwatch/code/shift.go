package code

import (
	"math"
	"slices"
	"time"
)

// The clock plus a timeout is a moment on this host's clock. The clock plus the time of the boot is
// the time of day, and the clock minus a timestamp from a packet is an age. Both mean the same on all
// hosts, and the instructions tell them from a moment only if the addend is a constant.

// longestShift is more than any timeout, and less than the time since 1970.
const longestShift = 30 * 365 * 24 * time.Hour

// isFarFromClock reports whether v is the clock and a constant that can be no timeout.
func (v value) isFarFromClock() bool {
	isKnownInNanoseconds := v.n != some && !v.unit.Jiffies
	return v.clock != 0 && isKnownInNanoseconds && math.Abs(float64(v.n))*float64(v.unit.By) > float64(longestShift)
}

// shifted returns the lanes of the sum or difference of a and b. They are marked unless one of the two
// is a constant that can be a timeout.
func (r *Reader) shifted(sum, a, b operand) lanes {
	if !sum.isFarFromClock() && (r.isFixed(a) || r.isFixed(b)) {
		return sum.from
	}
	for i, from := range sum.from {
		sum.from[i] = r.sets.changed(change{does: shifts}, from)
	}
	return sum.from
}

// isFixed reports whether a number is made of constants alone.
func (r *Reader) isFixed(number operand) bool {
	varies := func(s source) bool {
		isFrozen := func(m Map) bool { return m.ID == s.of && m.Constants != "" }
		if s.origin == fromMap {
			return !slices.ContainsFunc(r.tables, isFrozen)
		}
		return s.origin != fromPacket || s.inPacket
	}
	return len(r.sets.in(r.sets.union(number.from[:]...), varies)) == 0
}

// isFrozen reports whether a member is one of the program's constants. Those that are 0 stay members.
func (r *Reader) isFrozen(m member) bool { return r.table(value{of: m.of}).Constants != "" }

// noteComparison notes that programs compare a member with the clock.
func (r *Reader) noteComparison(m member, unit Unit, shifted bool) {
	for _, m := range r.members(m) {
		r.uses[Use{Member: m, Does: ComparesClock, Unit: unit, Shifted: shifted}] = true
	}
}

// withoutShiftedTwins leaves out each shifted use that programs also make without a shift.
func withoutShiftedTwins(all []Use) []Use {
	return slices.DeleteFunc(slices.Clone(all), func(u Use) bool {
		plain := u
		plain.Shifted = false
		return u.Shifted && slices.Contains(all, plain)
	})
}
