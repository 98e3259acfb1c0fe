package sample

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// judgeLimits finds the counters of programs that limit clients by windows: they grow while a time beside them
// stays the same, and begin again with the next one. That time is then no Time field, but their Since.
// Other numbers beside a time may be the tokens of a limit.
func (w *Watched) judgeLimits(a *Advice) {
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
			if w.isSetBack(of) {
				w.doubtWindow(a, of, times)
				return
			}
		}
	}
	for _, start := range times {
		var found []Advised
		for _, of := range counters {
			enough := noChance
			if w.isSetBack(of) {
				enough = FewElements
			}
			if same, next := w.beside(of, start); w.NoCounts || same.fell > 0 || min(same.grew, next.fell) < enough {
				continue
			}
			f := Advised{Field: schema.Field{Name: of.name, Kind: schema.Count, Since: strings.TrimPrefix(start.name, "value.")},
				Reason: fmt.Sprintf("it begins again with each new %s, as the counter of a limit by windows does", start.name)}
			if typed {
				f.Bytes = fmt.Sprintf("value[%d:%d]", of.at, of.at+of.bytes)
			}
			found = append(found, f)
			a.Doubts = slices.DeleteFunc(a.Doubts, func(doubt string) bool { return strings.HasPrefix(doubt, of.name+" ") })
		}
		if len(found) > 0 { // all counters of a map have the same Since
			at := slices.IndexFunc(a.Fields, func(f Advised) bool { return f.Name == start.name })
			a.Fields = slices.Replace(a.Fields, at, at+1, found...)
			return
		}
	}
	if len(times) == 0 {
		return
	}
	for _, of := range counters {
		if _, next := w.beside(of, times[0]); min(next.grew, next.fell) >= noChance {
			a.Doubts = append(a.Doubts, fmt.Sprintf("%s goes up and down: if a limit decides by it, make it and %s local, because hosts cannot share that", of.name, times[0].name))
		}
	}
}

// isSetBack reports whether programs count in a number, and set it back. Without types, it can be half of their counter.
func (w *Watched) isSetBack(of word) bool {
	t := w.testimony("value", of)
	if !t.adds && !w.Value.Layout.Known() {
		t = w.testimony("value", word{at: of.at &^ 7, bytes: 8})
	}
	return t.adds && !t.subtracts && t.again
}

// What a number does in so many elements is not by chance.
const noChance = 2 * FewElements

// moves says in how many elements a number grew and fell.
type moves struct{ grew, fell int }

// beside tells how a number changes while start stays the same, and with the next one. Numbers with the
// highest bit may be half of a longer one: they have no moves.
func (w *Watched) beside(of, start word) (same, next moves) {
	for _, e := range w.elements {
		var grew, fell [2]int // while start stays the same, and with the next one
		for i := 1; i < len(e.values); i++ {
			before, now := e.values[i-1].value, e.values[i].value
			from, to := of.number.Load(before[of.at:][:of.bytes]), of.number.Load(now[of.at:][:of.bytes])
			at := 1
			if bytes.Equal(before[start.at:][:start.bytes], now[start.at:][:start.bytes]) {
				at = 0
			}
			switch {
			case max(from, to) > of.most()/2:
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

// doubtWindow doubts the times of a map that little changed in, if programs count in it and begin again. One of them may be
// the beginning of a window. They stay times: as a copy, the clock of another host does more harm.
func (w *Watched) doubtWindow(a *Advice, of word, times []word) {
	for i, f := range a.Fields {
		if slices.ContainsFunc(times, func(start word) bool { return f.Name == start.name }) {
			a.Fields[i].Sure, a.Fields[i].window = false, true
		}
	}
	a.Doubts = append(a.Doubts, fmt.Sprintf("%s counts, and programs set it back: if it is the counter of a limit, %s is no time. Try again under the traffic of several clients", of.name, times[0].name))
}
