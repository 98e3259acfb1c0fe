package sample

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// inferWindows finds the counters of fixed-window rate limits. Such a counter grows while a
// timestamp in the same value stays constant, and is reset when the timestamp changes. In the
// advice, the timestamp's Time field is replaced by a Count field that names the timestamp as the
// start of its window (Since). A number that may be the tokens of a token bucket gets a question
// instead.
func (w *Watched) inferWindows(a *Advice) {
	all := words("value", w.Value)
	typed := w.Value.Layout.Known()
	counters := slices.DeleteFunc(slices.Clone(all), func(of word) bool {
		return of.number.Kind != layout.Int || of.shared || of.bytes < 4 || of.at%of.bytes != 0 || of.bytes == 8 && !typed
	})
	var times []word
	for _, of := range all {
		for _, f := range a.Fields {
			if f.Name != of.name {
				continue
			}
			counters = slices.DeleteFunc(counters, func(c word) bool { return schema.Overlap(c.at, c.bytes, of.at, of.bytes) })
			if f.Kind == schema.Time && f.When == nil {
				times = append(times, of)
			}
		}
	}
	if elements, changes := w.Len(); (changes == 0 || elements < FewElements) && len(times) > 0 {
		for _, of := range counters {
			if w.isReset(of) {
				a.questionWindow(of, times)
				return
			}
		}
	}
	for _, start := range times {
		var found []Advised
		for _, of := range counters {
			enough := significant
			if w.isReset(of) {
				enough = FewElements
			}
			if same, next := w.movesBeside(of, start); w.NoCounts || same.fell > 0 || min(same.grew, next.fell) < enough {
				continue
			}
			f := Advised{Field: schema.Field{Name: of.name, Kind: schema.Count, Since: strings.TrimPrefix(start.name, "value.")},
				Reason: fmt.Sprintf("it is reset with each new %s, like the counter of a rate limit's window", start.name)}
			if typed {
				f.Bytes = byteRange("value", of.at, of.bytes)
			}
			found = append(found, f)
			a.Doubts = slices.DeleteFunc(a.Doubts, func(question string) bool { return strings.HasPrefix(question, of.name+" ") })
		}
		// All counters of a map must name the same start of their window, so the first timestamp
		// that fits is taken.
		if len(found) > 0 {
			at := slices.IndexFunc(a.Fields, func(f Advised) bool { return f.Name == start.name })
			a.Fields = slices.Replace(a.Fields, at, at+1, found...)
			return
		}
	}
	// The tokens of a client below its limit are the same in each sample, so the code comes first.
	for _, of := range all {
		if of.number.Kind == layout.Int && !slices.ContainsFunc(times, func(t word) bool { return t.name == of.name }) && w.mayBeTokens(of, times) {
			a.questionBucket(of, "may be the tokens of a rate limit", times)
			return
		}
	}
	if len(times) == 0 {
		return
	}
	for _, of := range counters {
		if _, next := w.movesBeside(of, times[0]); min(next.grew, next.fell) >= significant {
			a.questionBucket(of, "goes up and down", times)
		}
	}
}

// mayBeTokens reports whether the name of a number or the programs' code suggests a token bucket.
// The code seldom shows the subtraction, because compilers merge it with the refill into one store.
// So it suffices that programs rewrite the number beside a time and decide by it, in a map of which
// nothing goes into packets.
func (w *Watched) mayBeTokens(of word, times []word) bool {
	t, name := w.evidence(of), memberName(of.name)
	switch {
	case HasWord(name, "tokens"):
		return true
	case !t.reads || t.sent || !w.Value.Layout.Known() && !slices.ContainsFunc(w.Uses, func(u code.Use) bool { return !u.Key && u.At == of.at && u.Bytes == of.bytes }):
		return false
	case t.subtracts:
		return t.resets || !t.adds // Otherwise it is a reference count.
	case len(times) == 0 || of.bytes < 4 || !t.others || t.index || Does(w.Uses, code.Sends) || HasWord(name, "state", "status", "flags"):
		return false
	}
	return t.resets || w.changes > 0 && !w.ChangesInPlace() // Some programs replace the whole element.
}

const noBuckets = "Hosts cannot share a token bucket"

// questionBucket asks about a number that may be the tokens of a token bucket. times are the Time
// fields, of which the first is taken for the time of the latest refill.
func (a *Advice) questionBucket(of word, evidence string, times []word) {
	local := "it"
	if len(times) > 0 {
		local += " and " + times[0].name
	}
	a.Doubts = append(a.Doubts, fmt.Sprintf("%s %s. %s, because they overwrite each other's tokens: if a limit decides by it, make %s local, and divide the rate among the hosts",
		of.name, evidence, noBuckets, local))
}

// IsAboutBucket reports whether one of Advice.Doubts is about a token bucket.
func IsAboutBucket(doubt string) bool { return strings.Contains(doubt, noBuckets) }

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
		for i := 1; i < len(e.values); i++ {
			before, now := e.values[i-1].value, e.values[i].value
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
		same.grew, same.fell = same.grew+grew[0], same.fell+fell[0]
		next.grew, next.fell = next.grew+grew[1], next.fell+fell[1]
	}
	return same, next
}

// questionWindow marks the Time fields of a map without traffic as unsure. Programs reset a counter
// next to them, so one may be the start of a rate-limit window. They remain Time fields, because
// copying another host's clock does more harm.
func (a *Advice) questionWindow(of word, times []word) {
	for i, f := range a.Fields {
		if slices.ContainsFunc(times, func(start word) bool { return f.Name == start.name }) {
			a.Fields[i].Sure, a.Fields[i].window = false, true
		}
	}
	a.Doubts = append(a.Doubts, fmt.Sprintf("%s may be the counter of a rate limit, because programs increment and reset it. If %s starts that limit's window, make both fields local. To find out, run suggest again with traffic from several clients", of.name, times[0].name))
}
