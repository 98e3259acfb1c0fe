package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// leastHandedOut new elements must have a number from a cursor, and nine in ten of them.
const leastHandedOut = 5

const (
	mostHandedOut = 4096                   // between two reads: of more, some are everywhere by chance
	together      = 100 * time.Millisecond // maps are read one after the other
)

// HandsOut finds the numbers in the values of w that say which port or address is free next: new elements of
// the other map had them at that time. rest are fields for the other bytes, which each host keeps for itself.
func (w *Watched) HandsOut(other *Watched) (given []Round, rest []Advised) {
	if w.CPUs > 0 || other.CPUs > 0 {
		return nil, nil
	}
	var cursors []word
	for _, of := range words("value", Type{Bytes: w.Value.Bytes}) {
		if slices.ContainsFunc(cursors, func(c word) bool { return overlap(of.at, of.bytes, c.at, c.bytes) }) || w.inParts("value", of) {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(w.elements)) {
			if len(w.elements[key].numbers(key, of)) <= FewElements {
				continue
			}
			if port := w.portOfNext(of, other, func(string, []byte) string { return key }); port != "" {
				cursors, given = append(cursors, of), append(given, Round{Port: port, At: of.name})
				break
			}
		}
	}
	return given, w.allBut(cursors)
}

// allBut returns fields that leave all bytes of a value but these to each host.
func (w *Watched) allBut(of []word) (fields []Advised) {
	slices.SortFunc(of, func(a, b word) int { return cmp.Compare(a.at, b.at) })
	var names []string
	for _, c := range of {
		names = append(names, c.name)
	}
	from := 0
	for _, c := range append(of, word{at: w.Value.Bytes}) {
		if from < c.at {
			fields = append(fields, Advised{Field: Field{Name: fmt.Sprintf("value[%d:%d]", from, c.at), Kind: Local},
				Reason: fmt.Sprintf("what is free next is in %s, and each host keeps the rest for itself", strings.Join(names, " and ")), Sure: true})
		}
		from = c.at + c.bytes
	}
	return fields
}

// between returns the range in which a growing number was while an element was written.
func between(numbers []written, e reading) (from, to uint64, known bool) {
	if e.from == 0 {
		return 0, 0, false
	}
	from = numbers[0].n
	for _, n := range numbers {
		if n.to <= e.from+int64(together) {
			from = n.n
		}
		if n.to >= e.to {
			return from, n.n, n.n > from
		}
	}
	return 0, 0, false
}
