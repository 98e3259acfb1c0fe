package sample

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Support says how well sampled values fit a kind. Members exchange these numbers.
type Support int

const (
	Refuted   Support = iota - 2 // Several values do not fit, and hardly any does.
	Mixed                        // Most values do not fit, as in a union.
	Silent                       // Zeros, a few stale values and an empty map prove nothing.
	Plausible                    // Most values could be old timestamps or distant deadlines.
	Agreed                       // Most values are interfaces of this host, or follow its clock.
)

// Opinion is what one host's samples say about bytes that may be host-specific. The JSON names are
// part of the protocol.
type Opinion struct {
	Support Support     `json:"support"`
	Kind    schema.Kind `json:"kind"` // Kind and Unit are what the values fit, if Support is above Silent.
	Unit    string      `json:"unit"`
	Values  string      `json:"values"` // Values has a few of the values, formatted for display.
	Motion  Motion      `json:"motion,omitempty"`
}

// Motion says whether the values that were written during sampling advanced with the clock. Members
// exchange these numbers.
type Motion int

const (
	Undecided Motion = iota // Too few values were written, or they may be deadlines with varying timeouts.
	WithClock
	NotWithClock
)

// Probe returns the field that Examine should test for suspect bytes. The field is named by its
// byte range, because another member may lack the map's BTF.
func Probe(w *Watched, f Advised) schema.Field {
	probe := schema.Field{Name: w.locate(f.Field).String(), Kind: cmp.Or(f.like, f.Kind), Unit: f.Unit}
	if first, is := firstInArray(w, f.Name); is && probe.Kind == schema.Interface && !f.Sure {
		probe.Name = first.name
	}
	if probe.Kind != schema.Time && probe.Kind != schema.Interface {
		probe.Kind = schema.Same
	}
	return probe
}

// firstInArray returns the first number of the array that contains the named struct member. The
// caller tests that number in place of the member. An array for an IPv6 address may hold an IPv4
// address, and then all later numbers are 0 and show nothing.
func firstInArray(w *Watched, name string) (_ word, is bool) {
	if !strings.HasSuffix(name, "]") || !strings.Contains(name, ".") || strings.Contains(name, ":") {
		return word{}, false
	}
	m := w.locate(schema.Field{Name: name[:strings.LastIndexByte(name, '[')] + "[0]", Kind: schema.Same})
	return rawWord(partOf(m), m.At, m.Bytes), m.Bytes > 0
}

// Examine tests the sampled values of some bytes against the kind Time or Interface. Only the host
// that has written the values can refute a kind, because a copy on another host has foreign times
// and indexes.
func Examine(w *Watched, probe schema.Field) Opinion {
	m := w.locate(probe)
	if m.Bytes == 0 || w.host == nil {
		return Opinion{}
	}
	part := partOf(m)
	examine := func(at, bytes int) Opinion {
		of := rawWord(part, at, bytes)
		switch o := (column{w, of}).asTime(probe.Unit); {
		case probe.Kind == schema.Time, o.Support == Agreed:
			o.Motion = (column{w, of}).motion(o.Unit)
			return o
		case probe.Kind == schema.Interface:
			return (column{w, of}).asInterface()
		}
		return Opinion{}
	}
	o := examine(m.At, 1)
	if slices.Contains([]int{2, 4, 8}, m.Bytes) {
		o = examine(m.At, m.Bytes)
	}
	if m.Bytes > 4 && o.Support <= Silent { // The bytes may be several numbers, and one of them is enough for a question.
		for _, size := range []int{4, 8} {
			for at := (m.At + size - 1) / size * size; at+size <= m.At+m.Bytes; at += size {
				isInLongValue := !m.Key && m.Bytes > 8
				if s := examine(at, size).Support; s > Silent || (s == Silent && isInLongValue) {
					o.Support = Silent
				}
			}
		}
	}
	o.Values = (column{w, rawWord(part, m.At, m.Bytes)}).show(o)
	return o
}

// Weigh revises f, a suspicion that some bytes are host-specific, by the opinion o on their sampled
// values. If the values clearly fit a kind and unit, the result has these. Weigh returns false if the
// values refute the suspicion or confirm the configured field, so that the user need not be asked.
func Weigh(w *Watched, f Advised, o Opinion) (_ Advised, open bool) {
	fitting := Advised{Field: schema.Field{Name: f.Name, Kind: o.Kind, Unit: o.Unit}}
	isRefuted := o.Support == Refuted || (f.weak && o.Support < Agreed)
	mayTakeKind := f.When == nil && f.Kind != schema.Local
	switch {
	case !f.firm && isRefuted, o.Support == Agreed && fitting.String() == f.configured:
		return f, false
	case o.Support == Agreed && mayTakeKind && Fits(w, fitting):
		if o.Kind == schema.Time && cmp.Or(f.like, f.Kind) != schema.Time {
			f.Reason += ", and it is " + nearClock
		}
		f.Field, f.Sure = fitting.Field, f.Sure && f.Kind == o.Kind
	case o.Support < Silent, f.Kind == schema.Interface && f.When == nil:
		f.Sure = false
	}
	return f, true
}

// OnlyNearClock reports whether the only evidence for a Time field is that its values are close to
// the monotonic clock. Identifiers of 11 to 15 digits can be close to it too.
func OnlyNearClock(f Advised) bool {
	return f.Kind == schema.Time && strings.HasSuffix(f.Reason, nearClock)
}

// nearClock is the suffix of Advised.Reason that OnlyNearClock tests. Members exchange reasons, so
// the text must not change.
const nearClock = "near this host's monotonic clock"

// EitherAnswer returns a phrase that offers the kind same for an identifier and the kind time for a
// timestamp, without preferring either.
func EitherAnswer(f Advised) string {
	return fmt.Sprintf("'%s: %s' for an identifier, or '%s' for a timestamp", f.Name, schema.Same, Answers(f)[0])
}

// SafeAnswers returns the lines for the option fields that would resolve a suspicion, as Answers does,
// but puts the kind time or interface first only if the samples agree. For a possible timestamp whose
// unit neither the code nor the samples show, it adds each unit that fits. It returns nil if a
// timestamp and an identifier are both likely, because either wrong answer breaks connections.
func SafeAnswers(w *Watched, f Advised, o Opinion) []string {
	answers := Answers(f)
	// An address with a port can look like an old timestamp. So values that are merely plausible do
	// not confirm a kind at which the code only hints (f.like).
	isSupported := o.Support == Agreed || (o.Support == Plausible && f.like == "")
	agree := o.Kind == f.Kind && o.Unit == f.Unit && isSupported
	if agree && OnlyNearClock(f) && o.Motion != WithClock {
		if o.Motion == Undecided {
			return nil
		}
		agree = false
	}
	translates := f.Kind == schema.Time || f.Kind == schema.Interface
	isMereGuess := !f.Sure && f.When == nil && f.configured == ""
	if translates && isMereGuess && !agree {
		slices.Reverse(answers)
	}
	if f.like == schema.Time && !agree && !f.firm {
		for _, unit := range []string{"", "us", "ms", "s"} {
			timed := Advised{Field: schema.Field{Name: f.Name, Kind: schema.Time, Unit: unit}}
			if line := Answers(timed)[0]; Fits(w, timed) && !slices.Contains(answers, line) {
				answers = append(answers, line)
			}
		}
	}
	return answers
}

// column is the sampled values that some bytes have in all elements of a map.
type column struct {
	w  *Watched
	of word
}

// latest returns the latest value of the number in each element. It leaves out zero and the
// maximum, which mean "none" or "never".
func (c column) latest() (numbers []uint64) {
	for _, history := range c.w.series(c.of, nil) {
		if n := history[len(history)-1].n; n != 0 && n != c.of.maxValue() && n != math.MaxInt64 {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// vote returns how well the numbers pass a test. Proportions decide, so that one new element does
// not change the result.
func vote(numbers []uint64, fits func(uint64) bool) Support {
	misfits := len(slices.DeleteFunc(slices.Clone(numbers), fits))
	switch fitting := len(numbers) - misfits; {
	case fitting > misfits:
		return Agreed
	case misfits < FewElements:
		return Silent
	case misfits < 10*fitting:
		return Mixed
	}
	return Refuted
}

// asInterface tests whether a number is an interface index of this host. The kernel allocates
// indexes in ascending order, so a value far above the highest index cannot be a deleted interface,
// and refutes the kind even in a single element.
func (c column) asInterface() Opinion {
	const loopback = 1 // Index 1 proves nothing: every host has it, and flags have the same value.
	numbers := slices.DeleteFunc(c.latest(), func(n uint64) bool { return n == loopback })
	const margin = 10_000
	var highest uint64
	indexes, _ := c.w.host.Interfaces.Indexes()
	for _, index := range indexes {
		highest = max(highest, uint64(index))
	}
	// Small negative numbers are markers such as "drop", and refute nothing.
	if len(numbers) > 0 && slices.Min(numbers) > 2*highest+margin && slices.Max(numbers) < c.of.maxValue()-math.MaxUint8 {
		return Opinion{Kind: schema.Interface, Support: Refuted}
	}
	return Opinion{Kind: schema.Interface, Support: vote(numbers, func(n uint64) bool {
		_, known := c.w.host.InterfaceName(n)
		return known
	})}
}

// asTime tests whether a number is a time of the monotonic clock. Only recent times count in units
// other than the expected one.
func (c column) asTime(expected string) Opinion {
	const hours = int64(2 * time.Hour)
	numbers := c.latest()
	now := c.w.until
	between := func(unit string, from, to int64) Support {
		clock := c.w.host.Monotonic(unit)
		return vote(numbers, func(n uint64) bool {
			if clock == nil || c.of.bytes < 4 {
				return false
			}
			first, last := clock(from), clock(to)
			isBetween := n >= first && n <= last
			isBetweenAfterWrap := last-first < c.of.maxValue()/8 && (n-first)&c.of.maxValue() <= last-first
			return isBetween || isBetweenAfterWrap
		})
	}
	o := Opinion{Kind: schema.Time, Unit: expected, Support: min(Silent, between(expected, min(soonest, now/2), now+20*year))}
	if len(numbers) == 0 || c.w.host.Monotonic(expected) == nil {
		return Opinion{}
	}
	// Configured durations are round numbers, and clock readings are not.
	round := !slices.ContainsFunc(numbers, func(n uint64) bool { return n%uint64(time.Millisecond) != 0 })
	constant := slices.Min(numbers) == slices.Max(numbers)
	for _, unit := range append([]string{expected}, clockUnits()...) {
		switch clock := c.w.host.Monotonic(unit); {
		case clock == nil:
		case unit != expected && strings.HasPrefix(unit, "jiffies") && constant:
			// A constant is not tested as jiffies, because an IPv4 address that ends in .1 can be
			// close to jiffies/256.
		case clock(now) >= youngHost && !round && between(unit, now-min(now/10, hours), now+min(now/10, hours)) == Agreed:
			if unit != expected && constant && between(unit, now-int64(time.Minute), now) != Agreed {
				// A single address can be near the clock by chance.
				return Opinion{Support: Plausible, Kind: schema.Time, Unit: unit}
			}
			return Opinion{Support: Agreed, Kind: schema.Time, Unit: unit}
		case between(unit, max(now/2, now-now/10-hours), now+now/10+hours) == Agreed:
			o.Support = Silent
		}
	}
	if !round && between(expected, min(soonest, now/2), now+farthest) == Agreed {
		o.Support = Plausible
		return o
	}
	// A wall-clock time cannot be a stale monotonic time, so one element is enough to refute the kind.
	if c.w.nearWallTime(numbers) {
		o.Support = Refuted
	}
	return o
}

const year = int64(365 * 24 * time.Hour)

// nearWallTime reports whether all numbers are within a year of the wall clock, in one unit. There
// must be at least one number.
func (w *Watched) nearWallTime(numbers []uint64) bool {
	return slices.ContainsFunc([]uint64{1, 1e3, 1e6, 1e9}, func(ns uint64) bool {
		return slices.Min(numbers) >= uint64(w.host.Booted-year)/ns && slices.Max(numbers) <= uint64(w.host.Booted+w.until+year)/ns
	})
}

// motion decides whether the values that were written during sampling follow the clock. A value is
// not a timestamp if it was already a minute in the past when it was written, or if successive
// values advance much more slowly than the clock.
func (c column) motion(unit string) Motion {
	all := c.w.series(c.of, nil)
	clock := c.w.host.Monotonic(unit)
	if clock == nil {
		return Undecided
	}
	if set, ahead := c.w.followClock(all, c.of.maxValue(), lateSlack, clock); set+ahead > 0 {
		return WithClock
	}
	var written []uint64
	first, last := int64(math.MaxInt64), int64(0)
	for _, numbers := range all {
		if n := numbers[len(numbers)-1]; n.from != 0 && n.n != 0 {
			written = append(written, n.n)
			first = min(first, n.to)
			last = max(last, n.from)
		}
	}
	if len(written) < 2*FewElements || last-first < lateSlack {
		return Undecided
	}
	least, most := slices.Min(written), slices.Max(written)
	if most < clock(max(0, first-int64(time.Minute))) || most-least < (clock(last)-clock(first))/10 {
		return NotWithClock
	}
	return Undecided
}

// show formats a few of the values for an operator. It adds the interface name, IP address or port
// that a value may stand for.
func (c column) show(o Opinion) string {
	const longest = 24
	distinct := make(map[string]bool)
	for key, e := range c.w.elements {
		if !c.of.inKey() {
			key = string(e.last())
		}
		distinct[key[c.of.at:][:min(c.of.bytes, longest)]] = true
	}
	var texts []string
	for _, value := range slices.Sorted(maps.Keys(distinct))[:min(len(distinct), FewElements)] {
		b := []byte(value)
		text := fmt.Sprintf("0x%x", value)
		if slices.Contains([]int{1, 2, 4, 8}, c.of.bytes) {
			n := c.of.number.Load(b)
			name, known := c.w.host.InterfaceName(n)
			text = fmt.Sprint(n)
			switch {
			case known && o.Kind == schema.Interface:
				text += " (" + name + ")"
			case o.Support == Agreed:
			case c.of.bytes == 4 && n > math.MaxUint16:
				text += " (address " + netip.AddrFrom4([4]byte(b)).String() + ")"
			case c.of.bytes == 2 && n > math.MaxUint8:
				text += fmt.Sprintf(" (port %d)", int(b[0])<<8|int(b[1]))
			}
		}
		if c.of.bytes > longest {
			text += "..."
		}
		texts = append(texts, text)
	}
	if o.Kind == schema.Time && o.Support > Silent {
		texts = append(texts, fmt.Sprint("with the clock at ", c.w.host.Monotonic(o.Unit)(c.w.until)))
	}
	return strings.Join(texts, ", ")
}
