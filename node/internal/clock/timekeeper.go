package clock

import (
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"time"
)

// Timekeeper gives the time for the timestamps of local changes, and for deciding whether another
// member's timestamp lies in the future. That time is normally the host's wall clock. If the host
// is ahead of more than half of the other members by more than the allowed skew, it is the median
// of their clocks, so that no timestamp lies in their future. A clock that is behind is not
// corrected, because its timestamps harm no other member.
//
// A Timekeeper stores each clock as its difference to this host's boot clock, which runs while
// the host sleeps and which no program sets. So it does not matter when a clock was measured.
// If this host's wall clock is set, the next Read takes that into account.
//
// Wall uses the latest known offset, even for a moment before the wall clock was set. Setting a
// clock usually corrects it, and otherwise the other clocks reveal the error. So no timestamp lies
// in the future, unless the key's previous entry does. If Wall used the offset of that earlier
// moment, timestamps would lie in the future whenever the clock was set back.
type Timekeeper struct {
	skew   int64      // skew is the allowed difference between clocks, in nanoseconds.
	own    int64      // own is this host's wall clock minus its boot clock.
	others []int64    // others are the other members' wall clocks minus this host's boot clock, ascending.
	state  comparison // state compares own with others.
	waited int        // waited counts the calls of SetOthers that were ignored because too few clocks were known.
	logged relation   // logged is the relation that was last logged.
}

// comparison is the result of comparing this host's clock with those of the other members. A
// disagreement ends only at a smaller difference than it begins (see steadyShare), so that a clock
// at the limit does not flap.
type comparison struct {
	relation relation
	ahead    int // ahead counts the clocks that this host leads by more than the skew.
	behind   int // behind counts the clocks that this host trails by more than the skew.
}

type relation uint8

const (
	clockAgrees relation = iota // This host agrees with at least half of the others, or there are none.
	clockAhead                  // This host is ahead of more than half of the others.
	clockBehind                 // This host is behind more than half of the others.
	clockApart                  // This host differs from more than half of the others, in both directions.
)

const (
	steadyShare = 10 // The hysteresis is the skew divided by steadyShare.
	fewClocks   = 3  // SetOthers waits for this many clocks, if there are that many other members.
	fewPatience = 10 // SetOthers waits at most this many ticks, because some clocks may never be known.
)

// NewTimekeeper returns a Timekeeper that allows clocks to differ by skew.
func NewTimekeeper(skew time.Duration) *Timekeeper { return &Timekeeper{skew: int64(skew)} }

// Read records one reading of this host's wall clock, made between two readings of its boot clock,
// all in nanoseconds. The offset between the two clocks is adjusted only as far as these readings
// prove, so a stall between them does no harm.
func (k *Timekeeper) Read(wall, before, after int64) {
	k.own = min(max(k.own, wall-after), wall-before)
	k.compare()
}

// SetOthers records the wall clocks of the other live members, each minus this host's boot clock.
// Call it once a tick. unknown is how many live members have an unknown clock. If very few clocks
// are known, SetOthers keeps the previous set for some ticks, because those few may be wrong. The
// Timekeeper takes ownership of the slice.
func (k *Timekeeper) SetOthers(others []int64, unknown int) {
	if len(others) < min(fewClocks, len(others)+unknown) && k.waited < fewPatience {
		k.waited++
		return
	}
	k.waited = 0
	slices.Sort(others)
	k.others = others
	k.compare()
}

func (k *Timekeeper) compare() {
	s := k.compareBy(k.skew)
	if s.relation == clockAgrees && k.state.relation != clockAgrees {
		s = k.compareBy(k.skew - k.skew/steadyShare)
	}
	k.state = s
}

// compareBy compares the clocks for a given skew. It never adds the skew to a clock, so a huge skew
// cannot overflow.
func (k *Timekeeper) compareBy(skew int64) (s comparison) {
	n := len(k.others)
	s.ahead = sort.Search(n, func(i int) bool { return k.own-k.others[i] <= skew })
	s.behind = n - sort.Search(n, func(i int) bool { return k.others[i]-k.own > skew })
	switch {
	case 2*s.ahead > n:
		s.relation = clockAhead
	case 2*s.behind > n:
		s.relation = clockBehind
	case 2*(s.ahead+s.behind) > n:
		s.relation = clockApart
	}
	return s
}

// median returns the lower median of the other clocks. At least one clock must be known.
func (k *Timekeeper) median() int64 { return k.others[(len(k.others)-1)/2] }

// Wall converts a time of the boot clock to the wall time for timestamps, in nanoseconds since 1970.
// It preserves the order of times until the next Read or SetOthers.
func (k *Timekeeper) Wall(boot int64) int64 {
	if k.state.relation == clockAhead {
		return boot + k.median()
	}
	return boot + k.own
}

// Confirmed reports whether other clocks are known and agree with Wall.
func (k *Timekeeper) Confirmed() bool {
	return len(k.others) > 0 && (k.state.relation == clockAgrees || k.state.relation == clockAhead)
}

// Offset returns how far this host's clock is ahead of the median of the others. It is negative if
// the clock is behind, and 0 if no other clock is known. An even number of clocks has two medians,
// and the nearer one counts: otherwise one wrong clock of three would put the blame on the others.
func (k *Timekeeper) Offset() time.Duration {
	if len(k.others) == 0 {
		return 0
	}
	upperMedian := k.others[len(k.others)/2]
	return time.Duration(k.own - min(max(k.own, k.median()), upperMedian))
}

// Describe returns a message that says how this host's clock disagrees with most others, with the
// consequence and the remedy. It returns "" if the clock agrees.
func (k *Timekeeper) Describe() string {
	those := fmt.Sprintf("those of %d of %d other members", max(k.state.ahead, k.state.behind), len(k.others))
	fix := "fix this host's clock (NTP)"
	if len(k.others) == 1 {
		those = "that of the only other member"
		fix = "fix the one that is wrong (NTP)"
	}
	skew := time.Duration(k.skew)
	by := k.Offset().Round(time.Millisecond).Abs()
	switch k.state.relation {
	case clockAhead:
		return fmt.Sprintf("this host's clock is %v ahead of %s, where --max-clock-skew allows %v: changes are stamped with the other members' time instead; %s", by, those, skew, fix)
	case clockBehind:
		return fmt.Sprintf("this host's clock is %v behind %s, where --max-clock-skew allows %v: changes made here lose against older ones of theirs, and theirs are refused until their time has come here; %s", by, those, skew, fix)
	case clockApart:
		return fmt.Sprintf("this host's clock is ahead of those of %d and behind those of %d of %d other members, where --max-clock-skew allows %v: it is unknown which are right; fix the clocks (NTP)",
			k.state.ahead, k.state.behind, len(k.others), skew)
	}
	return ""
}

// Others returns how many clocks of other members are known.
func (k *Timekeeper) Others() int { return len(k.others) }

// LogChange logs if this host's clock has begun or ceased to disagree with most others since the
// last call.
func (k *Timekeeper) LogChange(log *slog.Logger) {
	s := k.state
	if s.relation == k.logged {
		return
	}
	k.logged = s.relation
	switch others := len(k.others); {
	case s.relation != clockAgrees:
		log.Error("clock disagrees with most other members", "offset", k.Offset(),
			"ahead_of", s.ahead, "behind", s.behind, "members", others, "error", k.Describe())
	case others == 0:
		log.Info("no other member is available to compare the clock with")
	default:
		log.Info("clock agrees with the other members again", "offset", k.Offset(), "members", others)
	}
}
