package sample

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// codeUse is what the code of the programs does with one number.
type codeUse struct {
	clock     []code.Unit // clock has the units in which programs store the clock in the number.
	ends      bool        // Programs add an offset to the clock that they store, as for an expiry.
	inPlace   bool        // Programs store the clock in existing elements.
	compares  []code.Unit // compares has the units in which programs compare the number with the clock.
	duration  bool        // Programs use the number as a duration.
	packet    bool        // Programs store the interface index of a packet.
	index     bool        // Programs use the number as an interface index.
	sent      bool        // Programs put the number into packets.
	written   bool        // Programs write to the number in any way.
	counts    bool        // Programs add or subtract, perhaps with another width.
	others    bool        // Programs store some other value, such as data from a packet.
	resets    bool        // Programs overwrite the number in existing elements with zero, the maximum or some other value.
	adds      bool
	subtracts bool
	reads     bool // Programs read the number for more than incrementing it.
}

func isClock(u code.Use) bool {
	return u.Does == code.StoresClock || u.Does == code.StoresEnd || u.Does == code.ComparesClock
}

// mayBeClock reports whether a use has to do with the clock, and shows no moment with a unit.
func mayBeClock(u code.Use) bool {
	return u.Does == code.MayBeTime || u.Does == code.MayBeMoment || u.Does == code.StoresScaledClock
}

// MayBeLocal reports whether the bytes of a field may be offered as local. In a hash map or a trie,
// bytes that no program writes are rules, and an operator's change of them would reach no host.
func (w *Watched) MayBeLocal(f schema.Field) bool { return w.mayBeLocal(w.locate(f)) }

func (w *Watched) mayBeLocal(m code.Member) bool {
	writes := func(u code.Use) bool {
		isUnclearStore := u.Does == code.StoresUnknown || (u.Does == code.MayBeTime && u.InPlace)
		return overlaps(u.Member, m) && (u.Does.Writes() || isUnclearStore)
	}
	return w.Array || len(w.Uses) == 0 || Inserts(w.Uses) || slices.ContainsFunc(w.Uses, writes)
}

func isIndex(u code.Use) bool { return u.Does == code.StoresInterface || u.Does == code.IsInterface }

// evidence collects the uses of a word.
func (w *Watched) evidence(of word) (t codeUse) {
	for _, u := range w.Uses {
		if u.Key != of.inKey() || !schema.Overlap(u.At, u.Bytes, of.at, of.bytes) {
			continue
		}
		overwrites := u.Does == code.StoresNever || u.Does == code.StoresOther
		t.resets = t.resets || (u.InPlace && overwrites)
		t.sent = t.sent || u.Does == code.Sends
		t.written = t.written || u.Does.Writes()
		t.counts = t.counts || u.Does.Counts()
		isLowerHalf := u.Bytes < of.bytes && u.Bytes >= 4
		widened := isLowerHalf && (isClock(u) || isIndex(u))
		if u.At != of.at || u.Bytes != of.bytes && !widened {
			t.others = t.others || (u.Does.Writes() && u.Does != code.StoresNever)
			t.reads = t.reads || u.Does == code.Reads
			continue
		}
		switch u.Does {
		case code.StoresClock, code.StoresEnd:
			if !slices.Contains(t.clock, u.Unit) {
				t.clock = append(t.clock, u.Unit)
			}
			t.ends = t.ends || u.Does == code.StoresEnd
			t.inPlace = t.inPlace || u.InPlace
		case code.ComparesClock:
			if !slices.Contains(t.compares, u.Unit) {
				t.compares = append(t.compares, u.Unit)
			}
		case code.IsDuration:
			t.duration = true
		case code.StoresInterface:
			t.packet = true
		case code.IsInterface:
			t.index = true
		case code.Adds:
			t.adds = true
		case code.Subtracts:
			t.subtracts = true
		case code.StoresOther:
			t.others = true
		case code.Reads:
			t.reads = true
		}
	}
	return t
}

// sends reports whether programs put this particular number into packets. A use that covers the
// whole enclosing value does not count: when the analysis cannot tell a pointer's offset, it
// attributes the use to every byte of the value.
func (w *Watched) sends(of word) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		isParticular := u.Bytes < w.Value.Bytes || u.Bytes == of.bytes
		return u.Does == code.Sends && touchesValue(u, of.at, of.bytes) && isParticular
	})
}

// touchesValue reports whether a use is of any of these bytes of the value.
func touchesValue(u code.Use, at, bytes int) bool {
	return !u.Key && schema.Overlap(u.At, u.Bytes, at, bytes)
}

// isOfValueWord reports whether a use is of exactly the bytes of a word in the value.
func isOfValueWord(u code.Use, of word) bool {
	return !u.Key && u.At == of.at && u.Bytes == of.bytes
}

// inParts reports whether programs use the bytes of a word as several numbers.
func (w *Watched) inParts(of word) bool {
	parts := false
	for _, u := range w.Uses {
		isInWord := u.Key == of.inKey() && u.At >= of.at && u.At+u.Bytes <= of.at+of.bytes
		if !isInWord || !showsWidth(u.Does) {
			continue
		}
		if u.Bytes == of.bytes {
			return false
		}
		parts = true
	}
	return parts
}

// showsWidth reports whether such a use has the width of the number that the program means. A store of
// zeros does not, because one store may clear several numbers.
func showsWidth(does code.Doing) bool {
	switch does {
	case code.StoresNever:
		return false
	case code.ComparesClock, code.IsDuration, code.Reads:
		return true
	}
	return does.Writes()
}

// IsState reports whether the code shows that programs insert elements, or change more than
// statistics in them. It classifies maps whose samples show no change.
func (w *Watched) IsState() bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		switch u.Does {
		case code.Inserts:
			return true
		case code.Adds:
			return slices.ContainsFunc(w.Uses, func(o code.Use) bool { return o.Does == code.Reads && o.Member == u.Member })
		}
		return u.InPlace && u.Does.Writes()
	})
}

// refreshed reports whether programs update an advised timestamp or local counter in existing
// elements, as they do for each packet of a connection. It complements Life.Used, which counts only
// elements in which nothing else changed, and so misses packets that also change, for example, a
// sequence number.
func (w *Watched) refreshed(a Advice) bool {
	return slices.ContainsFunc(words("value", w.Value), func(of word) bool {
		is := func(kind schema.Kind) bool {
			return slices.ContainsFunc(a.Fields, func(f Advised) bool { return f.Name == of.name && f.Kind == kind })
		}
		if is(schema.Time) && w.evidence(of).inPlace {
			return true
		}
		isTimeOrCounter := is(schema.Time) || is(schema.Local)
		changesOften := func(numbers []timedNumber) bool { return len(numbers) > FewElements }
		return isTimeOrCounter && Inserts(w.Uses) && slices.ContainsFunc(w.series(of, nil), changesOften)
	})
}

// unitOf converts a unit to the text of schema.Field.Unit. known is false if fields do not support
// the unit.
func unitOf(u code.Unit) (text string, known bool) {
	switch {
	case u.Jiffies && u.By == 1:
		return "jiffies", true
	case u.Jiffies:
		return fmt.Sprintf("jiffies/%d", u.By), true
	}
	text, known = map[uint64]string{1: "", 1e3: "us", 1e6: "ms", 1e9: "s"}[u.By]
	return text, known
}

// hidesClock reports whether programs store only the clock in a number, but in a form that no Time
// field can describe: in an unsupported unit, or in too few bytes. Sampled values cannot reveal
// such a timestamp.
func (t codeUse) hidesClock(of word) bool {
	if len(t.clock) != 1 || t.others {
		return false
	}
	unit, known := unitOf(t.clock[0])
	return !known || (&Advised{Field: schema.Field{Unit: unit}}).orLocal(of).Kind == schema.Local
}

// weighCode revises the kind that was inferred from a number's samples, using the code of the
// programs. It never assigns a kind that the sampled values contradict.
func (w *Watched) weighCode(of word, found *Advised, question string) (*Advised, string) {
	if of.number.Kind != layout.Int || of.bytes < 2 {
		return found, question
	}
	t := w.evidence(of)
	seen := found != nil && found.Kind == schema.Time
	if t.index || t.packet {
		s := (column{w, of}).asInterface().Support
		if first, is := firstInArray(w, of.name); is && s == Silent {
			s = min(s, (column{w, first}).asInterface().Support)
		}
		t.index = t.index && s >= Silent || s == Agreed
		t.packet = t.packet && s >= Silent
	}
	possible := func(u code.Unit) bool {
		unit, _ := unitOf(u)
		return (column{w, of}).asTime(unit).Support != Refuted
	}
	if !seen && !t.hidesClock(of) && !slices.ContainsFunc(slices.Concat(t.clock, t.compares), possible) {
		t.clock = nil
		t.compares = nil
	}
	getsOtherNumbers := t.others || t.adds
	mayHoldTime := !getsOtherNumbers || (of.bytes == 8 && !seen)
	onlyLooksLikeTime := found != nil && found.ahead && t.others
	switch {
	case t.packet && !t.others && len(t.clock) == 0:
		if found == nil || found.Kind != schema.Interface {
			found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Interface}, Reason: "programs store the interface of a packet there"}
		}
		found.Sure = true
		return found, ""
	case t.index && len(t.clock) == 0:
		return &Advised{Field: schema.Field{Name: of.name, Kind: schema.Interface}, Reason: "programs use it as the index of an interface", Sure: !t.others}, ""
	case len(t.clock) > 0:
		return w.weighClock(of, t, found)
	case t.duration && seen:
		return nil, "looks like a time, but programs use it as a duration: that is the same on all hosts"
	case t.duration:
		return found, question
	case len(t.compares) == 1 && mayHoldTime:
		// Programs compare the number with the clock, but are not seen to store the clock in it. An
		// example is the time at which a rate limit lets the next packet pass.
		text, known := unitOf(t.compares[0])
		switch {
		case !known:
		case seen && found.Unit == text:
			found.Sure = true
			found.Reason += "; programs compare it with the clock"
		case !seen && of.bytes >= 4:
			found = (&Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: text}, Reason: "programs compare it with this host's monotonic clock"}).orLocal(of)
			return found, ""
		}
	case onlyLooksLikeTime && of.inKey():
		return nil, ""
	case onlyLooksLikeTime:
		return nil, "looks like a timestamp, but programs store another number there: it is copied as it is"
	case seen && t.others && found.Sure:
		found.Sure = false
		found.Reason += ", but programs store other numbers there, too"
	}
	isLocal := found != nil && found.Kind == schema.Local
	isSentOrAssigned := t.sent || (t.others && !t.counts)
	isProtocolState := t.reads && isSentOrAssigned
	if isLocal && (w.sends(of) || isProtocolState) {
		// The number is not a mere counter, but something like a sequence number.
		return nil, ""
	}
	addsWithoutReading := t.adds && !t.reads
	if found != nil && found.Bits != "" && addsWithoutReading {
		// The low bits are not flags. They stayed constant because all packets had one size.
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: likeCounter}
	}
	isUndecided := found == nil && question == ""
	mayBeCounter := !of.inKey() && of.bytes >= 4 && !strings.Contains(strings.ToLower(of.name), "ref")
	mayFall := t.subtracts || t.resets
	isStatistic := addsWithoutReading && !mayFall && !t.sent
	if isUndecided && mayBeCounter && isStatistic {
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: "programs count there, and decide nothing by it"}
	}
	return found, question
}

// weighClock is the part of weighCode that handles a number in which programs store the clock.
func (w *Watched) weighClock(of word, t codeUse, found *Advised) (*Advised, string) {
	text, known := unitOf(t.clock[0])
	switch {
	case t.others && found == nil, len(t.clock) > 1:
		return nil, "gets the clock in some places of the programs, and something else in others: look up there when it is a time, and use when"
	case !known:
		return &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: "programs store the clock there, in a unit that a time cannot have"}, ""
	case found != nil && found.Kind == schema.Time && found.Unit == text:
		if OnlyNearClock(*found) {
			found.Reason += "; programs store that clock there"
		}
		found.Sure = !t.others
		return found, ""
	case found != nil && found.Kind != schema.Local:
		found.Sure = false
		found.Reason += ", but programs store the clock there"
		return found, ""
	}
	is := &Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: text}, Reason: "programs store this host's monotonic clock there", Sure: !t.others && slices.Contains(t.compares, t.clock[0])}
	if t.ends {
		is.Reason = "programs store a timestamp of this host's monotonic clock there"
	}
	return is.orLocal(of), ""
}
