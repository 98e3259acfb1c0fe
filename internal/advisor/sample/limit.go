package sample

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Limit is a rate limit that a value may hold.
type Limit struct {
	Purpose Purpose // Purpose is Windows or TokenBuckets. It is Connections if there is no limit.
	Sure    bool
	Numbers []string // Numbers names the counters of the window, or the tokens.
	Times   []string // Times names the start of the window, or the times of the refills.

	swings bool // swings is true if the only evidence is that the numbers go up and down.
}

// findLimit finds the counters of a fixed window, or else the tokens of a token bucket. A window's
// counter grows while one of the times stays constant, and is reset when that time changes. taken
// marks the bytes of the value that are known to be something else, and declared those that the user
// has given a field.
func (w *Watched) findLimit(times []word, taken, declared byteSet) Limit {
	isTime := func(of word) bool {
		return slices.ContainsFunc(times, func(t word) bool { return schema.Overlap(t.at, t.bytes, of.at, of.bytes) })
	}
	numbers := slices.DeleteFunc(words("value", w.Value), func(of word) bool {
		return of.number.Kind != layout.Int || isTime(of) || declared.hasAny(of.at, of.bytes) || !w.mayBeLocal(of.member())
	})
	wide := slices.DeleteFunc(slices.Clone(numbers), func(of word) bool {
		isUntypedPair := of.bytes == 8 && !w.Value.Layout.Known()
		return !of.isWideAndAligned() || isUntypedPair
	})
	counters := slices.DeleteFunc(slices.Clone(wide), func(of word) bool { return taken.hasAny(of.at, of.bytes) })

	// All counters of a map must name the same start of their window, so the first time that fits is
	// taken.
	for _, start := range times {
		reset := namesOf(counters, func(of word) bool { return w.countsSince(of, start) })
		if len(reset) > 0 {
			return Limit{Purpose: Windows, Sure: true, Numbers: reset, Times: []string{start.name}}
		}
	}
	starts := namesOf(times, func(word) bool { return true })
	if named := namesOf(numbers, namesTokens); len(named) > 0 {
		return Limit{Purpose: TokenBuckets, Sure: true, Numbers: named, Times: starts}
	}
	elements, changes := w.Len()
	littleTraffic := changes == 0 || elements < FewElements
	if reset := namesOf(counters, w.isReset); len(reset) > 0 && len(times) > 0 && littleTraffic {
		return Limit{Purpose: Windows, Numbers: reset[:1], Times: starts[:1]}
	}
	// A window may outlast the sampling. Its counter then grows while its start stays, unlike tokens.
	// Its bytes may be taken, because the samples alone show a plain counter.
	for _, start := range times {
		rising := namesOf(wide, func(of word) bool { return w.isReset(of) && w.risesBeside(of, start) })
		if len(rising) > 0 {
			return Limit{Purpose: Windows, Numbers: rising[:1], Times: []string{start.name}}
		}
	}
	// The tokens of a client below its limit are the same in each sample, so the code comes first.
	if tokens := namesOf(numbers, func(of word) bool { return w.mayBeTokens(of, times) }); len(tokens) > 0 {
		return Limit{Purpose: TokenBuckets, Numbers: tokens, Times: starts}
	}
	swinging := namesOf(counters, func(of word) bool {
		if len(times) == 0 {
			return false
		}
		_, next := w.movesBeside(of, times[0])
		return min(next.grew, next.fell) >= significant
	})
	if len(swinging) > 0 {
		return Limit{Purpose: TokenBuckets, Numbers: swinging, Times: starts[:1], swings: true}
	}
	return Limit{}
}

func namesTokens(of word) bool { return HasWord(memberName(of.name), "tokens") }

// namesOf returns the names of the words that pass a test. It skips a word that overlaps an earlier
// result, as the halves of an untyped number do.
func namesOf(all []word, pass func(word) bool) (names []string) {
	var found []word
	for _, of := range all {
		overlaps := slices.ContainsFunc(found, func(o word) bool { return schema.Overlap(o.at, o.bytes, of.at, of.bytes) })
		if !overlaps && pass(of) {
			found = append(found, of)
			names = append(names, of.name)
		}
	}
	return names
}

// timesOf returns the words of the value that some advice takes for timestamps in all elements.
func (w *Watched) timesOf(a Advice) []word {
	return slices.DeleteFunc(words("value", w.Value), func(of word) bool {
		return !slices.ContainsFunc(a.Fields, func(f Advised) bool { return f.Name == of.name && f.Kind == schema.Time && f.When == nil })
	})
}

// countsSince reports whether the samples show that a number counts in the window that start begins.
func (w *Watched) countsSince(of, start word) bool {
	enough := significant
	if w.isReset(of) {
		enough = FewElements
	}
	same, next := w.movesBeside(of, start)
	return !w.NoCounts && same.fell == 0 && min(same.grew, next.fell) >= enough
}

// risesBeside reports whether a number grows mostly while start stays the same, and never falls then.
func (w *Watched) risesBeside(of, start word) bool {
	same, next := w.movesBeside(of, start)
	return !w.NoCounts && same.fell == 0 && same.grew > next.grew
}

// Fields returns the fields that the limit needs. They take the place of Time fields for l.Times.
func (l Limit) Fields() []schema.Field {
	if l.Purpose == Windows {
		return l.windowFields()
	}
	var fields []schema.Field
	for _, name := range slices.Concat(l.Numbers, l.Times) {
		fields = append(fields, schema.Field{Name: name, Kind: schema.Local, Confirmed: true})
	}
	return fields
}

func (l Limit) windowFields() (fields []schema.Field) {
	for _, name := range l.Numbers {
		fields = append(fields, schema.Field{Name: name, Kind: schema.Count, Since: strings.TrimPrefix(l.Times[0], "value.")})
	}
	return fields
}

// Covers reports whether the named bytes of a map belong to the limit.
func (l Limit) Covers(w *Watched, name string) bool {
	return slices.ContainsFunc(slices.Concat(l.Numbers, l.Times), func(own string) bool {
		return Overlap(w, schema.Field{Name: own, Kind: schema.Same}, schema.Field{Name: name, Kind: schema.Same})
	})
}

// Evidence returns what was seen of the limit. l must have a Purpose.
func (l Limit) Evidence() string {
	const unshareable = ". Hosts cannot share a token bucket, because they overwrite each other's tokens"
	numbers := strings.Join(l.Numbers, " and ")
	switch {
	case l.Purpose == Windows && l.Sure:
		return fmt.Sprintf("%s is reset with each new %s, like the counter of a rate limit's window", numbers, l.Times[0])
	case l.Purpose == Windows:
		return numbers + " may be the counter of a rate limit, because programs increment and reset it"
	case l.Sure:
		return numbers + " seems to be the tokens of a rate limit" + unshareable
	case l.swings:
		return numbers + " goes up and down" + unshareable
	}
	return numbers + " may be the tokens of a rate limit" + unshareable
}

// Quote returns fields as lines of the configuration, each in quotes, for use in a sentence.
func Quote(fields ...schema.Field) string {
	var lines []string
	for _, f := range fields {
		lines = append(lines, "'"+f.Name+": "+f.String()+"'")
	}
	return strings.Join(lines, " and ")
}

// revise puts the fields of a sure limit in the place of the advised fields for the same bytes. The
// times of a possible window stay Time fields, because copying another host's clock does more harm,
// but are no longer sure.
func (l Limit) revise(w *Watched, a *Advice) {
	covered := func(f Advised) bool { return l.Covers(w, f.Name) }
	if !l.Sure {
		for i, f := range a.Fields {
			a.Fields[i].Sure = f.Sure && !(l.Purpose == Windows && covered(f))
		}
		return
	}
	var fields []Advised
	for _, f := range l.Fields() {
		own := Advised{Field: f, Reason: "it belongs to a token bucket, which each host must keep for itself", Sure: true}
		if l.Purpose == Windows {
			own.Reason = fmt.Sprintf("it is reset with each new %s, like the counter of a rate limit's window", l.Times[0])
			own.Sure = false
		}
		if w.Value.Layout.Known() {
			own.Bytes = w.wordAt(f.Name).name
		}
		fields = append(fields, own)
		a.Doubts = slices.DeleteFunc(a.Doubts, func(doubt string) bool { return strings.HasPrefix(doubt, f.Name+" ") })
	}
	at := max(0, slices.IndexFunc(a.Fields, covered))
	a.Fields = slices.Insert(slices.DeleteFunc(a.Fields, covered), at, fields...)
}

// mayBeTokens reports whether the programs' code suggests that a number is the tokens of a bucket.
// The code seldom shows the subtraction, because compilers merge it with the refill into one store.
// So it suffices that programs rewrite the number beside a time and decide by it, in a map of which
// nothing goes into packets.
func (w *Watched) mayBeTokens(of word, times []word) bool {
	t := w.evidence(of)
	name := memberName(of.name)
	isKnownNumber := w.Value.Layout.Known() || slices.ContainsFunc(w.Uses, func(u code.Use) bool { return isOfValueWord(u, of) })
	isAssignedBesideTime := len(times) > 0 && of.bytes >= 4 && t.others
	hasOtherMeaning := t.index || Does(w.Uses, code.Sends) || HasWord(name, "state", "status", "flags")
	switch {
	case !t.reads || t.sent || !isKnownNumber:
		return false
	case t.subtracts:
		return t.resets || !t.adds // Otherwise it is a reference count.
	case !isAssignedBesideTime || hasOtherMeaning:
		return false
	}
	return t.resets || w.changes > 0 && !w.ChangesInPlace() // Some programs replace the whole element.
}

// isReset reports whether programs both increment and reset a number. Without BTF, the word may be
// half of an 8-byte counter.
func (w *Watched) isReset(of word) bool {
	t := w.evidence(of)
	if !t.adds && !w.Value.Layout.Known() {
		t = w.evidence(rawWord("value", of.at&^7, 8))
	}
	return t.adds && !t.subtracts && t.resets
}

// significant is the number of elements in which a pattern must occur to rule out coincidence.
const significant = 2 * FewElements

// moves counts the elements in which a number grew, and those in which it fell.
type moves struct{ grew, fell int }

// movesBeside counts how a number changes while the timestamp start stays the same, and when start
// changes. It counts nothing for a number whose highest bit is set, because that may be half of a
// longer number.
func (w *Watched) movesBeside(of, start word) (same, next moves) {
	for _, e := range w.elements {
		var grew, fell [2]int // Index 0 is for an unchanged start, and index 1 for a changed start.
		for i := range e.values {
			before := e.before(i)
			now := e.values[i].value
			from, to := of.load(before), of.load(now)
			at := 1
			if bytes.Equal(before[start.at:][:start.bytes], now[start.at:][:start.bytes]) {
				at = 0
			}
			switch {
			case max(from, to) > of.maxValue()/2:
				return moves{}, moves{}
			case to > from:
				grew[at] = 1
			case to < from:
				fell[at] = 1
			}
		}
		same.grew += grew[0]
		same.fell += fell[0]
		next.grew += grew[1]
		next.fell += fell[1]
	}
	return same, next
}
