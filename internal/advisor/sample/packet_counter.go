package sample

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Counters returns the names of the numbers in the value that programs seem only to raise, such as
// counters of packets, and that none of the fields covers. The samples of one element suffice,
// because the result is only shown to the user, and never becomes a field.
func Counters(w *Watched, fields []schema.Field) (names []string) {
	if w.host == nil {
		return nil
	}
	taken := w.declared(fields)
	typed := w.Value.Layout.Known()
	for _, of := range words("value", w.Value) {
		mayBeCounter := of.number.Kind == layout.Int && of.isWideAndAligned()
		if !mayBeCounter || taken.hasAny(of.at, of.bytes) || w.isSeveralNumbers(w.Value, of) {
			continue
		}
		found := Advised{Field: schema.Field{Name: of.name}}
		switch t := w.evidence(of); {
		case w.refutesCounter(of, t):
			found.Name = ""
		case t.adds && !t.resets:
		case !w.isRaised(of):
			continue
		case (column{w, of}).isAnyClock():
			found.Name = ""
		case !typed && of.bytes == 8 && !t.adds: // Only one half may count, and widen finds out whether both do.
			continue
		case !typed:
			w.widen(&found, of)
		}
		taken.add(of.at, of.bytes)
		if found.Name != "" {
			names = append(names, found.Name)
		}
	}
	return names
}

// isWideAndAligned reports whether a word has the size and place of a counter: at least 4 bytes, aligned,
// and outside a union.
func (of *word) isWideAndAligned() bool { return !of.shared && of.bytes >= 4 && of.at%of.bytes == 0 }

// isSeveralNumbers reports whether a word of a type without a layout is several numbers to programs.
func (w *Watched) isSeveralNumbers(in schema.Type, of word) bool {
	return !in.Layout.Known() && w.inParts(of)
}

// declared returns the bytes of the value that one of the fields names. If the fields do
// not fit the map, nothing can be said about any byte, so all count as declared.
func (w *Watched) declared(fields []schema.Field) byteSet {
	has, err := schema.Compile(fields, w.Key, w.Value)
	if err != nil {
		return slices.Repeat(byteSet{true}, w.Value.Bytes)
	}
	declared := make(byteSet, w.Value.Bytes)
	declared.add(has.Value.Since().At, has.Value.Since().Bytes)
	for _, f := range fields {
		if m := w.locate(f); !m.Key {
			declared.add(m.At, m.Bytes)
		}
	}
	return declared
}

// refutesCounter reports whether the name of a number or the programs' code shows another purpose: a
// time, a reference count, a sequence number, a port counter, or the window of a rate limit.
func (w *Watched) refutesCounter(of word, t codeUse) bool {
	// An addition through a pointer that may lead to several numbers looks like any other store. So
	// in a map that affects no packet, such stores leave the decision to the samples.
	overwritten := t.resets && !t.counts && !Does(w.Uses, code.Inert)
	inWindow := t.resets && t.counts && slices.ContainsFunc(w.Uses, isClock)
	falls := t.subtracts || overwritten || inWindow
	hasOtherUse := t.sent || w.hasOtherPurpose(of.at, of.bytes)
	hasOtherName := NamesTime(of.name) || strings.HasPrefix(strings.ToLower(memberName(of.name)), "ref")
	return falls || hasOtherUse || hasOtherName
}

// hasOtherPurpose reports whether programs use bytes of the value as a time or as a port counter.
func (w *Watched) hasOtherPurpose(at, bytes int) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		allocates := u.Does == code.GoesRound || u.Does == code.GoesBetween || u.Does == code.MakesKeys
		return touchesValue(u, at, bytes) && (isClock(u) || allocates)
	})
}

// manyRises is how often a number must rise in one element to be taken for a counter. The state of
// a protocol has fewer steps, and random numbers hardly ever rise that often in a row.
const manyRises = 8

// isRaised reports whether the samples show that programs keep raising a number. It allows for the
// rare falls that a reset causes.
func (w *Watched) isRaised(of word) bool {
	rises := 0
	falls := 0
	most := 0
	for _, e := range w.elements {
		own := 0
		for i, r := range e.values {
			if from, to := of.load(e.before(i)), of.load(r.value); to > from {
				own++
			} else if to < from {
				falls++
			}
		}
		rises += own
		most = max(most, own)
	}
	if most < 2 || falls*manyRises > rises {
		return false
	}
	return most >= manyRises || w.inferCounter(of, w.series(of, nil)) != nil
}

// isAnyClock reports whether a number may be a time of the monotonic clock or of the wall clock.
func (c column) isAnyClock() bool {
	if latest := c.latest(); c.asTime("").Support == Agreed || len(latest) > 0 && c.w.nearWallTime(latest) {
		return true
	}
	return slices.ContainsFunc(clockUnits(), func(unit string) bool { return c.motion(unit) == WithClock })
}
