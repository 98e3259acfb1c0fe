package sample

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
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
}

// Prove returns the bytes that w.Uses prove to be a time, an interface or a counter, in the order
// of the key and the value. The results do not overlap.
func Prove(w *Watched, s Subject) (all []Proved) {
	w = &Watched{Key: w.Key, Value: w.Value, Uses: w.Uses} // No sample must have an influence.
	uses := slices.DeleteFunc(slices.Clone(w.Uses), func(u code.Use) bool { return !w.isNumber(u) })
	// A whole number comes before its parts. In a union, a time or an interface comes before a counter.
	slices.SortStableFunc(uses, func(a, b code.Use) int {
		rank := func(u code.Use) int {
			if isClock(u) || isIndex(u) {
				return 0
			}
			return 1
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

// isNumber reports whether a use is of one number in the map. If the reader does not know the offset
// of an access, it reports the whole value, which proves nothing about any byte.
func (w *Watched) isNumber(u code.Use) bool {
	size := w.Value.Bytes
	if u.Key {
		size = w.Key.Bytes
	}
	switch {
	case u.Bytes < 2, u.Bytes > 8, u.At < 0, u.At+u.Bytes > size:
		return false
	case u.Key:
		return true
	case u.Does == code.IsInterface && u.Bytes > 4:
		return false
	case u.Does == code.ComparesClock && u.Bytes == size && w.Value.Layout.Kind == layout.Array:
		return w.Value.Layout.Count == 1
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
	switch {
	case isClock(u) && w.isMoment(u, t):
		p.Nature = IsTime
		p.Field = timeField(of, t)
		p.Varies = p.Varies || t.others
	case isIndex(u):
		p.Nature = IsInterface
		p.Field = schema.Field{Name: of.name, Kind: schema.Interface}
		mayHoldOtherNumber := t.others && !u.Key && !t.index
		p.Varies = p.Varies || mayHoldOtherNumber
	case w.counts(u, t):
		p.Nature = IsCounter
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
	found := w.locate(schema.Field{Name: name, Kind: schema.Same})
	if found.At != m.At || found.Bytes < m.Bytes { // Static variables can have the same name.
		return rawWord(partOf(m), m.At, m.Bytes)
	}
	of := rawWord(partOf(m), found.At, found.Bytes)
	of.name = name
	return of
}

// isMoment reports whether a use of the clock makes a number a moment on this host's clock.
func (w *Watched) isMoment(u code.Use, t evidence) bool {
	switch {
	case u.Shifted: // The number may be the time of day, or an age.
		return false
	case u.Does == code.ComparesClock:
		return len(t.clock) > 0 || !t.duration
	}
	// Programs also take the clock for an identifier, a first sequence number or a random seed. Where
	// they compare the number with the clock, that use is the proof.
	lasts := float64(u.Unit.By) * math.Ldexp(1, 8*u.Bytes)
	wrapsSoon := !u.Unit.Jiffies && lasts < float64(time.Hour)
	return !wrapsSoon && (u.Key || !w.sends(rawWord("value", u.At, u.Bytes)))
}

// timeField returns the field for a moment. It is local if no Time field can describe the moment.
func timeField(of word, t evidence) schema.Field {
	units := t.clock
	if len(units) == 0 {
		units = t.compares
	}
	unit, known := unitOf(units[0])
	if !known || len(units) > 1 {
		return schema.Field{Name: of.name, Kind: schema.Local}
	}
	return (&Advised{Field: schema.Field{Name: of.name, Kind: schema.Time, Unit: unit}}).orLocal(of).Field
}

// counts reports whether a use makes a number a counter. A sequence number, a port counter, a time
// and a timeout grow, too, but no sum is meant there.
func (w *Watched) counts(u code.Use, t evidence) bool {
	countsInValue := !u.Key && u.Bytes >= 4 && u.Does.Counts()
	if !countsInValue || t.sent || t.duration {
		return false
	}
	return !slices.ContainsFunc(w.Uses, func(o code.Use) bool {
		// The counter of a window goes round, too, but begins at 1.
		countsPorts := o.Does == code.GoesRound && o.First >= LowestPort
		allocates := countsPorts || o.Does == code.GoesBetween || o.Does == code.MakesKeys
		return overlaps(o.Member, u.Member) && (isClock(o) || allocates)
	})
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
		return of.number.Kind == layout.Int && !isTime && looksLikeTokens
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
