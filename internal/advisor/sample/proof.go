package sample

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// A proof rests on the programs' code alone, and never on a name or a sampled value. So hosts with
// the same programs have the same proofs, whatever their traffic. Names only decide which fields
// the user is offered.

// Nature is what some bytes are proved to be. An agent saves these words in its state directory.
type Nature string

const (
	IsTime      Nature = "time"
	IsInterface Nature = "interface"
	IsCounter   Nature = "counter"
)

// Proved is a range of bytes that has another meaning on each host.
type Proved struct {
	code.Member
	Nature Nature
	// Field declares the bytes as what they are, or as local if no kind can say that. It may not fit
	// the map, see Fits.
	Field schema.Field
	// Restarts is true for a counter that programs may also overwrite, as at the start of a window.
	Restarts bool
	Role
}

// Role says what else programs do with proved bytes. It decides which fields are right for them.
// An agent saves it in its state directory.
type Role struct {
	// Decides is true if programs read the number for more than adding to it.
	Decides bool `json:"decides,omitempty"`
	// Varies is true if the bytes may be something else in some elements, as in a union.
	Varies bool `json:"varies,omitempty"`
	// Starts is true for a time that may start the window of a rate limit, or be a bucket's refill.
	Starts bool `json:"starts,omitempty"`
	// Tokens names the numbers that may be the tokens of that bucket, separated by spaces.
	Tokens string `json:"tokens,omitempty"`
	// EndsBan is true for a time that seems to end a ban, beside the counter that leads to the ban.
	EndsBan bool `json:"ends_ban,omitempty"`
	// Unwritten is true for bytes that must not be offered as local, see Watched.MayBeLocal.
	Unwritten bool `json:"unwritten,omitempty"`
	// Doubt says what else the bytes may be.
	Doubt Doubt `json:"doubt,omitempty"`
	// Rivals names the numbers that may be the moment instead, separated by spaces.
	Rivals string `json:"rivals,omitempty"`
}

// Doubt is something that means the same on all hosts, and that the code does not tell from a Nature.
// An agent saves these words in its state directory.
type Doubt string

const (
	TimeOfDay Doubt = "time of day" // Programs add a setting to the clock, which may be the time of the boot.
	// LikelyTimeOfDay holds no map back: programs add the same setting when they store the clock, and when they compare it.
	LikelyTimeOfDay Doubt = "likely time of day"
	Duration        Doubt = "duration"   // Programs add the number to another one, and compare the sum with the clock.
	Identifier      Doubt = "identifier" // Programs take the clock for a seed, a cookie or a first sequence number.
	Sequence        Doubt = "sequence"   // Programs put the counter into packets or keys, so no sum is meant.
)

// Prove returns the bytes that w.Uses prove to be a time, an interface or a counter, in the order
// of the key and the value. The results do not overlap.
func Prove(w *Watched, s Subject) (all []Proved) {
	w = &Watched{Key: w.Key, Value: w.Value, Array: w.Array, Uses: w.Uses} // No sample must have an influence.
	uses := slices.DeleteFunc(slices.Clone(w.Uses), func(u code.Use) bool { return !w.isNumber(u) })
	// A whole number comes before its parts. In a union, a time or an interface comes before a counter.
	slices.SortStableFunc(uses, func(a, b code.Use) int {
		rank := func(u code.Use) int {
			switch {
			case isClock(u), isIndex(u):
				return 0
			case mayBeClock(u):
				return 1
			}
			return 2
		}
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.Bytes, a.Bytes))
	})
	for _, u := range uses {
		p, proved := w.prove(u)
		if proved && !slices.ContainsFunc(all, func(o Proved) bool { return overlaps(o.Member, p.Member) }) {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b Proved) int {
		return cmp.Or(strings.Compare(partOf(a.Member), partOf(b.Member)), cmp.Compare(a.At, b.At))
	})
	w.addLimitRoles(all, s)
	return all
}

// isNumber reports whether a use is of one number in the map, or of an array of such.
func (w *Watched) isNumber(u code.Use) bool {
	size := w.Value.Bytes
	if u.Key {
		size = w.Key.Bytes
	}
	switch {
	case u.At < 0, u.At+u.Bytes > size:
		return false
	case u.Stride > 0:
	case u.Bytes > 8 && u.Unit.By > 0:
		return false
	case u.Key:
		return true
	case u.Does == code.IsInterface && u.Bytes > 4:
		return false
	}
	return !w.isPadding(u.Member)
}

// prove returns what one use proves.
func (w *Watched) prove(u code.Use) (p Proved, proved bool) {
	used := rawWord(partOf(u.Member), u.At, u.Bytes)
	t := w.evidence(used)
	of := w.numberAround(u.Member)
	p.Member = code.Member{Key: u.Key, At: of.at, Bytes: of.bytes}
	p.Decides = t.reads || len(t.compares) > 0
	p.Varies = InUnion(w, p.Member)
	p.Unwritten = !w.mayBeLocal(p.Member)
	switch {
	case isClock(u), u.Does == code.MayBeMoment, u.Does == code.StoresScaledClock:
		p.Nature = IsTime
		p.Field = timeField(of, u, t)
		p.Varies = p.Varies || t.others
		p.Doubt = w.doubtTime(u, t)
		p.Rivals = w.rivalsOf(u.Member)
	case isIndex(u):
		p.Nature = IsInterface
		p.Field = schema.Field{Name: of.name, Kind: schema.Interface}
		mayHoldOtherNumber := t.others && !u.Key && !t.index
		p.Varies = p.Varies || mayHoldOtherNumber
	case !u.Key && u.Does.Counts():
		p.Nature = IsCounter
		if t.sent || w.allocates(u.Member) {
			p.Doubt = Sequence
		}
		p.Field = schema.Field{Name: of.name, Kind: schema.Count, Up: !t.subtracts}
		// If programs add to a copy of the element, the code does not show their resets.
		p.Restarts = t.resets || !w.addsInPlace(used)
		if u.FlagBits > 0 { // A count field is a whole number, and would add up the flags, too.
			p.Field = schema.Field{Name: of.name, Kind: schema.Local, Bits: fmt.Sprintf("%d-%d", u.FlagBits, 8*of.bytes-1)}
			p.Decides = false
		}
	default:
		return p, false
	}
	return p, true
}

// numberAround returns the struct member that starts with some bytes and contains them, if a field
// can name that member. Otherwise it returns the bytes themselves.
func (w *Watched) numberAround(m code.Member) word {
	name := w.suspect(m, schema.Same, "").Name
	if array, found := arrayName("value", w.Value.Layout, m, 0); found {
		name = array
	}
	found := w.locate(schema.Field{Name: name, Kind: schema.Same})
	if found.At != m.At || found.Bytes < m.Bytes { // Static variables can have the same name.
		return rawWord(partOf(m), m.At, m.Bytes)
	}
	of := rawWord(partOf(m), found.At, found.Bytes)
	of.name = name
	return of
}

// doubtTime returns what else a number may be that programs make of the clock, or compare with it.
func (w *Watched) doubtTime(u code.Use, t codeUse) Doubt {
	has := func(test func(code.Use) bool) bool {
		return slices.ContainsFunc(w.Uses, func(o code.Use) bool { return o.Key == u.Key && o.At == u.At && test(o) })
	}
	isPlain := func(o code.Use) bool { return (isClock(o) || o.Does == code.StoresScaledClock) && !o.Shifted }
	isSent := !u.Key && w.sends(rawWord("value", u.At, u.Bytes))
	switch {
	case u.Does == code.MayBeMoment, t.duration && len(t.clock) == 0:
		return Duration
	case !has(isPlain) && has(func(o code.Use) bool { return o.Does == code.KeepsShift }):
		return LikelyTimeOfDay
	case !has(isPlain):
		return TimeOfDay
	case len(t.compares) == 0 && (isSent || u.Unit.WrapsSoon(u.Bytes)):
		return Identifier
	}
	return ""
}

// rivalsOf returns the Rivals of some bytes. Those in other maps have no name here.
func (w *Watched) rivalsOf(m code.Member) string {
	var names []string
	for _, u := range w.Uses {
		if u.Does == code.MayBeMoment && u.Member == m && u.From.Map == m.Map {
			names = append(names, w.numberAround(u.From).name)
		}
	}
	return strings.Join(slices.Compact(names), " ")
}

// timeField returns the field for a moment. It is local if no Time field can describe the moment.
func timeField(of word, u code.Use, t codeUse) schema.Field {
	units := t.clock
	if len(units) == 0 {
		units = t.compares
	}
	if len(units) == 0 {
		units = []code.Unit{u.Unit}
	}
	unit, known := unitOf(units[0])
	if !known || len(units) > 1 || of.bytes > 8 {
		return schema.Field{Name: of.name, Kind: schema.Local}
	}
	return (&Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: unit}}).orLocal(of).Field
}

// allocates reports whether programs take ports or keys from a counter.
func (w *Watched) allocates(m code.Member) bool {
	return slices.ContainsFunc(w.Uses, func(o code.Use) bool {
		// The counter of a window goes round, too, but begins at 1.
		countsPorts := o.Does == code.GoesRound && o.First >= LowestPort
		return overlaps(o.Member, m) && (countsPorts || o.Does == code.GoesBetween || o.Does == code.MakesKeys)
	})
}

// Guess returns the counters and the rate limit of a judgement as if they were proved, so that they
// get the same lines.
func Guess(w *Watched, j Judgement) (all []Proved) {
	add := func(nature Nature, f schema.Field, restarts bool, role Role) {
		m := w.locate(f)
		role.Unwritten = !w.mayBeLocal(m)
		all = append(all, Proved{Member: m, Nature: nature, Field: f, Restarts: restarts, Role: role})
	}
	counters, starts := j.Limit.Numbers, j.Limit.Times
	// A window that is shorter than the time between two samples looks like tokens.
	mayBeWindow := j.Limit.Purpose == Windows || j.Limit.swings
	if j.Limit.Purpose == Connections {
		counters, starts = j.Counters, strings.Fields(j.Start)
		mayBeWindow = j.Start != ""
	}
	var tokens string
	if j.Limit.Purpose == TokenBuckets && !mayBeWindow {
		tokens = strings.Join(counters, " ")
	}
	for _, name := range counters {
		decides := len(starts) > 0 || j.Purpose == Quota || w.evidence(w.wordAt(name)).reads
		add(IsCounter, schema.Field{Name: name, Kind: schema.Count, Up: tokens == ""}, mayBeWindow, Role{Decides: decides})
	}
	for _, name := range starts {
		f := schema.Field{Name: name, Kind: schema.Time}
		if t := w.evidence(w.wordAt(name)); len(t.clock) > 0 {
			f.Unit, _ = unitOf(t.clock[0])
		}
		if at := slices.IndexFunc(j.Advice.Fields, func(o Advised) bool { return o.Name == name && o.Kind == schema.Time }); at >= 0 {
			f = j.Advice.Fields[at].Field
		}
		add(IsTime, f, false, Role{Starts: true, Tokens: tokens})
	}
	return all
}

// addLimitRoles notes which of the proved times may belong to a rate limit.
func (w *Watched) addLimitRoles(all []Proved, s Subject) {
	ofClients := w.isOfClients(s)
	var starts []*Proved
	var times []word
	for i := range all {
		p := &all[i]
		if p.Nature != IsTime || p.Key {
			continue
		}
		of := w.numberAround(p.Member)
		times = append(times, of)
		if w.isBanEnd(of) {
			p.EndsBan = ofClients && w.countsAttempts(w.declared(nil))
		} else if p.Decides && len(w.evidence(of).clock) > 0 {
			p.Starts = true
			starts = append(starts, p)
		}
	}
	tokens := namesOf(words("value", w.Value), func(of word) bool {
		isTime := slices.ContainsFunc(times, func(t word) bool { return schema.Overlap(t.at, t.bytes, of.at, of.bytes) })
		byCode := ofClients && w.mayBeTokens(of, times) && !w.isReset(of)
		looksLikeTokens := namesTokens(of) || byCode
		return of.number.Kind == layout.Int && !isTime && looksLikeTokens && w.mayBeLocal(of.member())
	})
	for _, p := range starts {
		p.Tokens = strings.Join(tokens, " ")
	}
}

// InUnion reports whether some of the bytes belong to several members of a union.
func InUnion(w *Watched, m code.Member) bool {
	var search func(l layout.Layout, at int) bool
	search = func(l layout.Layout, at int) bool {
		var found []layout.Field
		for _, f := range l.Fields {
			if schema.Overlap(at+f.Offset/8, f.Layout.Bytes, m.At, m.Bytes) {
				found = append(found, f)
			}
		}
		if l.Kind == layout.Union && len(found) > 1 {
			return true
		}
		return slices.ContainsFunc(found, func(f layout.Field) bool { return search(f.Layout, at+f.Offset/8) })
	}
	if m.Key {
		return search(w.Key.Layout, 0)
	}
	return search(w.Value.Layout, 0)
}

// IsLimit reports whether programs count in the bytes of a field, and decide by the number.
func IsLimit(w *Watched, f schema.Field) bool {
	m := w.locate(f)
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		counts := (u.Does == code.Adds || u.Does == code.Subtracts) && u.FlagBits == 0
		return counts && overlaps(u.Member, m) && w.evidence(rawWord("value", u.At, u.Bytes)).reads
	})
}

// Declares reports whether one of the fields says what some of the bytes are.
func Declares(w *Watched, fields []schema.Field, m code.Member) bool {
	if !m.Key {
		declared := w.declared(fields)
		end := min(m.At+m.Bytes, len(declared))
		return slices.Contains(declared[min(m.At, end):end], true)
	}
	return slices.ContainsFunc(fields, func(f schema.Field) bool { return overlaps(w.locate(f), m) })
}

// DeclaresValue reports whether the fields cover all bytes of the value, apart from padding.
func (w *Watched) DeclaresValue(fields []schema.Field) bool {
	value := w.Value.Layout
	value.Bytes = w.Value.Bytes // A value without a type has no size in its layout.
	return coversMembers(w.declared(fields), value, 0)
}

// coversMembers is DeclaresValue for the part of the value with the type l at an offset in bytes.
func coversMembers(declared []bool, l layout.Layout, at int) bool {
	if l.Kind != layout.Struct {
		end := min(at+l.Bytes, len(declared))
		return !slices.Contains(declared[min(at, end):end], false)
	}
	return !slices.ContainsFunc(l.Fields, func(f layout.Field) bool { return !coversMembers(declared, f.Layout, at+f.Offset/8) })
}

func overlaps(a, b code.Member) bool {
	return a.Key == b.Key && schema.Overlap(a.At, a.Bytes, b.At, b.Bytes)
}
