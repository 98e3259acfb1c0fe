package sample

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

const (
	// slack is the longest expected delay between a program's reading of the clock and its write to
	// the map.
	slack = int64(10 * time.Millisecond)
	// lateSlack replaces slack for a program that reads the clock once for many elements, as
	// daemons and scripts do.
	lateSlack = int64(time.Second)
)

// youngHost is the uptime, in ticks of a clock, below which a time looks like any small number.
const youngHost = 300

func clockUnits() []string { return []string{"", "us", "ms", "s", "jiffies", "jiffies/256"} }

// inferTime decides whether a number is a time of the monotonic clock, and in which unit.
//
// The result is sure if updates set the number to the current time, unless a serial number could
// explain the samples too. A number that is a constant amount ahead of the clock can be a deadline, but
// also the clock of another host, so it is sure only if it is in nanoseconds and its name says that it
// is an expiry. A number that is merely near the clock can be a duration, and is never sure.
func (w *Watched) inferTime(of word, all [][]timedNumber, late int64) (_ *Advised, question string) {
	if of.bytes < 4 {
		return nil, ""
	}
	var found *Advised
	most := FewElements - 1
	for _, text := range clockUnits() {
		clock := w.host.Monotonic(text)
		if clock == nil {
			continue
		}
		set, ahead := w.followClock(all, of.maxValue(), late, clock)
		if set+ahead <= most {
			continue
		}
		if clock(w.until) < youngHost {
			unit := map[string]string{"": "ns", "jiffies": "jiffies/1"}[text]
			return nil, fmt.Sprintf("may count %s since this host booted, which was only a moment ago: try again in %s", cmp.Or(unit, text), youngHost*time.Second)
		}
		most = set + ahead
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: text}, Reason: "changes set it to this host's monotonic clock", Sure: true, present: ahead == 0}
		if (text == "s" || text == "jiffies/256") && !repeats(all) {
			found.Sure = false // The number may be a serial number of connections that arrive at a steady rate.
		}
		found.ahead = ahead > 0
		if found.ahead {
			found.Reason = "it is set like a deadline: this host's monotonic clock plus a fixed timeout"
			found.Sure = text == "" && namesEnd(of.name)
		}
	}
	if found != nil {
		return found.orLocal(of), ""
	}
	if near := w.nearTime(of, all); near > 0 {
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Time}, Reason: "it is " + nearClock, ahead: true}
		if NamesTime(of.name) {
			found.Reason = namedAndNear
		}
	}
	return found, ""
}

// repeats reports whether programs wrote the same number into several elements during sampling. A
// coarse clock does that, and a serial number does not.
func repeats(all [][]timedNumber) bool {
	last := make(map[uint64]int)
	for i, numbers := range all {
		for _, n := range numbers {
			if other, twice := last[n.n]; twice && other != i && n.from != 0 {
				return true
			}
			last[n.n] = i
		}
	}
	return false
}

// nearTime counts the elements in which a number is close to the monotonic clock in nanoseconds, or
// returns 0 if the number is not a time. It is meant for elements that were not seen to change.
func (w *Watched) nearTime(of word, all [][]timedNumber) (near int) {
	if of.bytes < 8 {
		return 0
	}
	other := 0
	seen := 0
	round := true
	distinct := make(map[uint64]bool)
	for _, numbers := range all {
		last := numbers[len(numbers)-1]
		switch n := last.n; {
		case n == 0 || n >= math.MaxInt64:
			continue
		case w.near(n):
			near++
			distinct[n] = true
		case n < uint64(w.until) && n > uint64(time.Second): // The element may be old.
			other++
		default:
			return 0
		}
		round = round && last.n%uint64(time.Millisecond) == 0 // Configured durations are round numbers, and clock readings are not.
		if last.from != 0 {
			seen++
		}
	}
	hasEnoughTimes := near >= 2*FewElements && len(distinct) >= FewElements && 3*other <= near
	if !hasEnoughTimes || round || seen >= FewElements {
		return 0
	}
	return near
}

// near reports whether n may be a recent or upcoming time of the monotonic clock, in nanoseconds.
// From a minute after boot, a counter is unlikely to be that large in many elements.
func (w *Watched) near(n uint64) bool {
	now := uint64(w.until)
	return now > uint64(time.Minute) && n > now/2 && n < now+now/2
}

const namedAndNear = "its name and its values say that it is a time"

// NamesTime reports whether the name of a member says that it is a time.
func NamesTime(name string) bool {
	return namesEnd(name) || HasWord(memberName(name), "time", "timestamp", "tstamp", "ts", "seen", "since", "created", "updated")
}

// namesEnd reports whether the name of a member says that it is an expiry.
func namesEnd(name string) bool {
	name = strings.ToLower(memberName(name))
	return slices.ContainsFunc([]string{"expir", "deadline", "until", "valid_to"}, func(part string) bool { return strings.Contains(name, part) })
}

const (
	soonest  = int64(10 * time.Second)    // soonest is the lowest uptime at which programs write times.
	farthest = int64(31 * 24 * time.Hour) // farthest is the longest plausible timeout.
)

// lead is the offset by which a set of numbers was ahead of a clock when they were written, assuming
// one offset for all. Write times are known only as intervals, so the offset is a range of ticks.
type lead struct {
	least, most int64
	from, to    uint64 // from is the latest start, and to the earliest end, of the write intervals.
	numbers     int
}

// with returns the lead that fits the numbers of both l and o. If there is none, the result has
// least > most.
func (l lead) with(o lead) lead {
	if l.numbers == 0 {
		return o
	}
	return lead{max(l.least, o.least), min(l.most, o.most), max(l.from, o.from), min(l.to, o.to), l.numbers + o.numbers}
}

// follows reports whether the numbers advanced with the clock. A constant does not.
func (l lead) follows() bool { return l.numbers > 0 && l.least <= l.most && l.from > l.to }

// followClock counts the elements whose numbers advanced with a clock. The result "set" counts
// those that updates set to the current time, and "ahead" those that stay a constant amount ahead
// of it, as deadlines do. late is how long after reading the clock a program may write it. One of
// the two counts is 0, and both are 0 if more than one in 20 elements did anything else.
func (w *Watched) followClock(all [][]timedNumber, most uint64, late int64, clock func(moment int64) uint64) (set, ahead int) {
	first, last := clock(min(soonest, w.until)), clock(w.until+farthest)
	others := 0
	var present lead
	var few []lead // few has the leads of elements with too few changes to decide on their own.
	for _, numbers := range all {
		var own lead
		var each []lead
		now := true
		possible := true
		for _, n := range numbers {
			if n.n == 0 || n.n >= min(most, math.MaxInt64) { // These values mean "never".
				continue
			}
			possible = possible && n.n >= first && n.n <= last
			if n.from == 0 {
				continue
			}
			from, to := clock(n.from-late), clock(n.to+slack)
			l := lead{int64(n.n - to), int64(n.n - from), from, to, 1}
			now = now && l.least <= 0 && l.most >= 0
			own = own.with(l)
			each = append(each, l)
		}
		switch {
		case !possible:
			others++
		case len(each) == 0:
		case now:
			set++
			present = present.with(own)
		case own.most < 0:
			others++
		case own.follows() && len(each) >= FewElements:
			ahead++
		case own.least <= own.most || len(each) < FewElements:
			few = append(few, each...)
		default:
			others++
		}
	}
	if 20*(others+ahead+len(few)) <= set && present.from > present.to {
		return set, 0
	}
	alike := mostAlike(few)
	ahead += alike
	if 20*(others+set) > ahead || 4*(len(few)-alike) > ahead {
		return 0, 0
	}
	return 0, ahead
}

// mostAlike counts the numbers that were written equally far ahead of the clock as several others.
// That suggests deadlines, because programs give all elements of a kind the same timeout.
func mostAlike(isValid []lead) (alike int) {
	slices.SortFunc(isValid, func(a, b lead) int { return cmp.Or(cmp.Compare(a.most, b.most), cmp.Compare(a.least, b.least)) })
	for len(isValid) > 0 {
		var common lead
		for _, l := range isValid {
			if l.least > isValid[0].most {
				break
			}
			common = common.with(l)
		}
		if common.numbers >= FewElements && common.follows() && common.most > 0 {
			alike += common.numbers
		}
		isValid = isValid[common.numbers:]
	}
	return alike
}

// isWallTime reports whether a number shows the time of day, which is the same on all hosts.
func (w *Watched) isWallTime(all [][]timedNumber, late int64) bool {
	for _, ns := range []uint64{1, 1e3, 1e6, 1e9} {
		set, ahead := w.followClock(all, math.MaxUint64, late, func(moment int64) uint64 { return uint64(w.host.Booted+moment) / ns })
		if set+ahead > 0 {
			return true
		}
	}
	return false
}

// orLocal turns a Time field into a Local field if the word is too short to hold a time.
func (a *Advised) orLocal(of word) *Advised {
	whole := []schema.Field{{Name: "value", Kind: schema.Time, Unit: a.Unit}}
	if _, err := schema.Compile(whole, schema.Type{}, schema.Type{Bytes: of.bytes, Layout: of.number}); err != nil {
		a.Kind = schema.Local
		a.Unit = ""
		a.Reason += ", and the field wraps around too soon to hold a timestamp"
	}
	return a
}
