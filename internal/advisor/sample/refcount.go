package sample

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Keeper is a map whose elements refer to elements of another map. Key says how to build that map's
// key; see schema.CompileReference.
type Keeper struct {
	*Watched
	Key string
}

// CountsReferences finds a reference count in the values of w: a number that equals how many
// elements of the keepers refer to the element. It must be right in nine of ten referenced
// elements, and programs must also decrement it, because a number that only grows is a statistic.
func (w *Watched) CountsReferences(keepers []Keeper) (_ Advised, is bool) {
	counts := make(map[string]uint64)
	for _, k := range keepers {
		r, err := schema.CompileReference(k.Key, k.Watched.Key, k.Value)
		if err != nil || k.InPart() || k.full != 0 {
			return Advised{}, false
		}
		for key, e := range k.elements {
			if to := string(r.Append(nil, []byte(key), e.last())); !e.deleted && w.elements[to] != nil && !w.elements[to].deleted {
				counts[to]++
			}
		}
	}
	if len(counts) < FewElements || w.CPUs > 0 {
		return Advised{}, false
	}
	for _, of := range words("value", w.Value) {
		isWideNumber := !of.shared && of.number.Kind == layout.Int && of.bytes >= 4
		isWidthUnknown := !w.Value.Layout.Known() && of.bytes > 4 && len(w.Uses) == 0
		if !isWideNumber || isWidthUnknown || w.isSeveralNumbers(w.Value, of) {
			continue
		}
		right := 0
		several := 0
		fell := 0
		for key, count := range counts {
			numbers := w.elements[key].numbers(key, of)
			last := numbers[len(numbers)-1].n
			if last != count {
				continue
			}
			right++
			if count > 1 {
				several++
			}
			if slices.ContainsFunc(numbers, func(n timedNumber) bool { return n.n > last }) {
				fell++
			}
		}
		t := w.evidence(of)
		isMostlyRight := 10*right >= 9*len(counts)
		risesAndFalls := (t.adds && t.subtracts) || min(several, fell) >= FewElements
		if isMostlyRight && risesAndFalls {
			return Advised{Field: schema.Field{Name: of.name, Kind: schema.Local, References: true},
				Reason: "it is the number of elements that keep this one. Programs must add to it atomically"}, true
		}
	}
	return Advised{}, false
}
