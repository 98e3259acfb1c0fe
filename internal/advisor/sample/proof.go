package sample

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// A proof rests on the programs' code alone, and never on a name or a sampled value. So hosts with
// the same programs have the same proofs, whatever their traffic.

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
	// Field declares the bytes as what they are. It may not fit the map, see Fits.
	Field schema.Field
	// Restarts is true for a counter that programs also overwrite, as at the start of a window.
	Restarts bool
}

// Prove returns the bytes that w.Uses prove to be a time, an interface or a counter, in the order
// of the key and the value. The results do not overlap.
func Prove(w *Watched) (all []Proved) {
	uses := slices.Clone(w.Uses)
	// A whole number comes before its parts, and before a use of unknown offset, which covers many numbers.
	rank := func(u code.Use) int {
		if u.Bytes > 8 {
			return 0
		}
		return u.Bytes
	}
	slices.SortStableFunc(uses, func(a, b code.Use) int { return cmp.Compare(rank(b), rank(a)) })
	for _, u := range uses {
		p, proved := w.prove(u)
		if !proved {
			continue
		}
		p.Member = w.locate(p.Field)
		if p.Bytes > 0 && !slices.ContainsFunc(all, func(o Proved) bool { return overlaps(o.Member, p.Member) }) {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b Proved) int {
		return cmp.Or(strings.Compare(partOf(a.Member), partOf(b.Member)), cmp.Compare(a.At, b.At))
	})
	return all
}

// prove returns what one use proves, without its Member.
func (w *Watched) prove(u code.Use) (p Proved, proved bool) {
	if !u.Key && w.isPadding(u.Member) {
		return p, false
	}
	t := w.evidence(rawWord(partOf(u.Member), u.At, u.Bytes))
	onlyDuration := t.duration && len(t.clock) == 0
	switch {
	case isClock(u) && !onlyDuration:
		p = Proved{Nature: IsTime, Field: w.suspect(u.Member, schema.Time, "").Field}
		unit, known := unitOf(u.Unit)
		p.Field.Unit = unit
		if !known {
			p.Field.Kind = schema.Local
		}
	case isIndex(u):
		p = Proved{Nature: IsInterface, Field: w.suspect(u.Member, schema.Interface, "").Field}
	case w.counts(u, t):
		p = Proved{Nature: IsCounter, Field: w.suspect(u.Member, schema.Count, "").Field, Restarts: t.resets}
		p.Field.Up = !t.subtracts
		if u.FlagBits > 0 { // A count field is a whole number, and would add up the flags, too.
			highest := 8*w.locate(p.Field).Bytes - 1
			p.Field = schema.Field{Name: p.Field.Name, Kind: schema.Local, Bits: fmt.Sprintf("%d-%d", u.FlagBits, highest)}
		}
	default:
		return p, false
	}
	return p, true
}

// counts reports whether a use makes a number a counter. A sequence number and a port counter grow,
// too, but no sum is meant there.
func (w *Watched) counts(u code.Use, t evidence) bool {
	if u.Key || u.Bytes < 4 || (u.Does != code.Adds && u.Does != code.Subtracts) {
		return false
	}
	return !t.sent && !w.hasOtherPurpose(u.At, u.Bytes)
}

// hasOtherPurpose reports whether programs use bytes of the value as a time or as a port counter.
func (w *Watched) hasOtherPurpose(at, bytes int) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		allocates := u.Does == code.GoesRound || u.Does == code.GoesBetween || u.Does == code.MakesKeys
		return !u.Key && schema.Overlap(u.At, u.Bytes, at, bytes) && (isClock(u) || allocates)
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

func overlaps(a, b code.Member) bool {
	return a.Key == b.Key && schema.Overlap(a.At, a.Bytes, b.At, b.Bytes)
}
