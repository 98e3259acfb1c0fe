package sample

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// testimony is what programs do with one number, as their instructions say.
type testimony struct {
	clock     []code.Unit // in which they store the clock there
	ends      bool        // and something more, such as how long the element may live
	compares  []code.Unit // in which they compare it with the clock
	duration  bool
	packet    bool // they store the interface of a packet
	adds      bool
	subtracts bool
	others    bool // they store something else, too
	inPlace   bool // they store the clock in elements that are there
	again     bool // they set it to something else there
	reads     bool // they need it for something else than to count
}

// testimony returns what the programs say of a word.
func (w *Watched) testimony(part string, of word) (t testimony) {
	for _, u := range w.Uses {
		if u.Key != (part == "key") || !schema.Overlap(u.At, u.Bytes, of.at, of.bytes) {
			continue
		}
		t.again = t.again || u.InPlace && (u.Does == code.StoresNever || u.Does == code.StoresOther)
		if u.At != of.at || u.Bytes != of.bytes {
			t.others = t.others || u.Does != code.StoresNever && u.Does <= code.Subtracts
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

// inParts reports whether programs use the bytes of a word as several numbers.
func (w *Watched) inParts(part string, of word) bool {
	parts := false
	for _, u := range w.Uses {
		if u.Key != (part == "key") || u.At < of.at || u.At+u.Bytes > of.at+of.bytes || u.Does == code.StoresNever || u.Does >= code.Inserts {
			continue
		}
		if u.Bytes == of.bytes {
			return false
		}
		parts = true
	}
	return parts
}

// IsState reports whether programs add elements, or change more in them than what they count for people. It is for
// maps in which nothing was seen to change.
func (w *Watched) IsState() bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		switch u.Does {
		case code.Inserts:
			return true
		case code.Adds:
			return slices.ContainsFunc(w.Uses, func(o code.Use) bool { return o.Does == code.Reads && o.Member == u.Member })
		}
		return u.InPlace && u.Does <= code.Subtracts
	})
}

// refreshed reports whether programs set one of these fields to the clock in elements that are there, as they do
// with each packet of a connection.
func (w *Watched) refreshed(a Advice) bool {
	return slices.ContainsFunc(words("value", w.Value), func(of word) bool {
		return slices.ContainsFunc(a.Fields, func(f Advised) bool { return f.Name == of.name && f.Kind == schema.Time }) && w.testimony("value", of).inPlace
	})
}

// unitOf returns the text of a unit, if fields have it.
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

// hear compares what was seen of a number with what the programs say. Where they differ, nothing is sure.
func (w *Watched) hear(part string, of word, found *Advised, doubt string) (*Advised, string) {
	if of.number.Kind != layout.Int || of.bytes < 2 {
		return found, doubt
	}
	t := w.testimony(part, of)
	seen := found != nil && found.Kind == schema.Time
	switch {
	case t.packet && !t.others && len(t.clock) == 0:
		if found == nil || found.Kind != schema.Interface {
			found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Interface}, Reason: "programs store the interface of a packet there"}
		}
		found.Sure = true
		return found, ""
	case len(t.clock) > 0:
		return w.hearClock(of, t, found)
	case t.duration && seen:
		return nil, "looks like a time, but programs use it as a duration: that is the same on all hosts"
	case t.duration:
		return found, doubt
	case len(t.compares) == 1 && (!t.others && !t.adds || of.bytes == 8 && !seen && !w.isFarAhead(of, 1)): // such as when the next packet may pass
		text, known := unitOf(t.compares[0])
		switch {
		case !known:
		case seen && found.Unit == text:
			found.Sure = true
			found.Reason += "; programs compare it with the clock"
		case !seen && of.bytes >= 4:
			found = (&Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: text}, Reason: "programs compare it with this host's monotonic clock"}).possible(of)
			return found, ""
		}
	case found != nil && found.ahead && t.others && part == "key":
		return nil, ""
	case found != nil && found.ahead && t.others:
		return nil, "looks like a moment, but programs store another number there: it is copied as it is"
	case seen && t.others && found.Sure:
		found.Sure = false
		found.Reason += ", but programs store other numbers there, too"
	}
	if found != nil && found.Bits != "" && t.adds && !t.reads { // the lowest bits are no flags: all packets were alike
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: strings.TrimSuffix(found.Reason, asFlags)}
	}
	if found == nil && doubt == "" && part == "value" && of.bytes >= 4 && t.adds && !t.subtracts && !t.again && !t.reads && !strings.Contains(strings.ToLower(of.name), "ref") {
		found = &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: "programs count there, and decide nothing by it"}
	}
	return found, doubt
}

// hearClock is hear for a number that programs set to the clock.
func (w *Watched) hearClock(of word, t testimony, found *Advised) (*Advised, string) {
	text, known := unitOf(t.clock[0])
	switch {
	case t.others && found == nil, len(t.clock) > 1:
		return nil, "gets the clock in some places of the programs, and something else in others: look up there when it is a time, and use when"
	case !known:
		return &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: "programs store the clock there, in a unit that a time cannot have"}, ""
	case found != nil && found.Kind == schema.Time && found.Unit == text:
		found.Sure = !t.others
		return found, ""
	case t.ends && !t.clock[0].Jiffies && w.isFarAhead(of, t.clock[0].By): // such as the time of day
		return found, ""
	case found != nil && found.Kind != schema.Local:
		found.Sure = false
		found.Reason += ", but programs store the clock there"
		return found, ""
	}
	is := &Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: text}, Reason: "programs store this host's monotonic clock there", Sure: !t.others && slices.Contains(t.compares, t.clock[0])}
	if t.ends {
		is.Reason = "programs store a moment there, by this host's monotonic clock"
	}
	return is.possible(of), ""
}

// isFarAhead reports whether a number in units of so many ns was seen too far ahead of the clock to be a moment by it, and never nearer.
func (w *Watched) isFarAhead(of word, ns uint64) (far bool) {
	for _, numbers := range w.series(of, nil) {
		for _, n := range numbers {
			switch {
			case n.n == 0 || n.n >= min(of.most(), math.MaxInt64): // never
			case n.n <= uint64(w.until+decades)/ns:
				return false
			default:
				far = true
			}
		}
	}
	return far
}

// decades ahead of the monotonic clock is the time of day, and no end of an element.
const decades = int64(20 * 365 * 24 * time.Hour)

// Compare compares the fields of a map with what programs do. lacks are times and interfaces that no field covers, and
// wrong says of which times the programs make something else.
func (w *Watched) Compare(fields []schema.Field) (lacks []Advised, wrong []string) {
	has, err := schema.Compile(fields, w.Key, w.Value)
	if err != nil {
		return nil, nil
	}
	for _, f := range w.Advise().Fields {
		needs, err := w.compile(f)
		if err != nil || f.window || f.Kind != schema.Time && f.Kind != schema.Interface {
			continue
		}
		if !overlaps(&needs.Key, &has.Key) && !overlaps(&needs.Value, &has.Value) {
			lacks = append(lacks, f)
		}
	}
	for _, f := range schema.Places(&has.Value) {
		if t := w.testimony("value", word{at: f.At, bytes: f.Bytes}); f.Kind == schema.Time && t.duration && len(t.clock) == 0 {
			wrong = append(wrong, f.Text)
		}
	}
	return lacks, wrong
}

// overlaps reports whether a field of a has a byte in common with a field of b.
func overlaps(a, b *schema.Part) bool {
	return slices.ContainsFunc(schema.Places(a), func(f schema.Place) bool {
		return slices.ContainsFunc(schema.Places(b), func(o schema.Place) bool { return schema.Overlap(f.At, f.Bytes, o.At, o.Bytes) })
	})
}
