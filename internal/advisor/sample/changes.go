package sample

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// storesInPlace reports whether a use changes the value of an existing element.
func storesInPlace(u code.Use) bool {
	return !u.Key && (u.InPlace && u.Does <= code.Subtracts || u.Does == code.Adds || u.Does == code.Subtracts)
}

// ChangesInPlace reports whether programs change existing elements. If their code is not known, any
// change counts.
func (w *Watched) ChangesInPlace() bool {
	return slices.ContainsFunc(w.Uses, storesInPlace) || len(w.Uses) == 0 && w.changes > 0
}

// ChangesShared reports whether programs change bytes of existing elements outside the advised fields.
func (w *Watched) ChangesShared(a Advice) bool {
	covered := w.covered(a.Fields)
	return len(w.Uses) == 0 && w.Life(a).Changed > 0 || slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		return storesInPlace(u) && u.At+u.Bytes <= len(covered) && slices.Contains(covered[u.At:][:u.Bytes], false)
	})
}

// covered returns for each byte of a value whether it belongs to one of the fields, or to the kernel.
func (w *Watched) covered(fields []Advised) []bool {
	covered := make([]bool, w.Value.Bytes)
	if s, err := w.compile(fields...); err == nil {
		for _, p := range s.Value.Places() {
			mark(covered, p.At, p.Bytes)
		}
	}
	var markKernel func(l layout.Layout, at int)
	markKernel = func(l layout.Layout, at int) {
		if l.Kind == layout.Kernel {
			mark(covered, at, l.Bytes)
		}
		for _, f := range l.Fields {
			markKernel(f.Layout, at+f.Offset/8)
		}
	}
	markKernel(w.Value.Layout, 0)
	return covered
}

func mark(marks []bool, at, bytes int) {
	for i := at; i < min(at+bytes, len(marks)); i++ {
		marks[i] = true
	}
}

// Unchanged returns the byte ranges of the value, such as value[4:16], that never changed in the
// samples, that no program is known to change, and that no advised field covers. Interface fields
// are not excluded, because they can be settings.
func (w *Watched) Unchanged(a Advice) (names []string) { return w.unchanged(a, nil) }

// Common is like Unchanged, but returns only the 4-byte words that are nonzero and the same in all
// elements.
func (w *Watched) Common(a Advice) (names []string) {
	others := make([]bool, w.Value.Bytes)
	for at := 0; at < w.Value.Bytes; at += 4 {
		size := min(4, w.Value.Bytes-at)
		if seen := w.distinct(at, size); len(seen) > 1 || seen[string(make([]byte, size))] {
			mark(others, at, size)
		}
	}
	return w.unchanged(a, others)
}

// ValuesRepeat reports whether the values cannot be timestamps, because they are too short or
// because the average value occurs in several elements.
func (w *Watched) ValuesRepeat() bool {
	return w.Value.Bytes < 4 || FewElements*len(w.distinct(0, w.Value.Bytes)) <= len(w.elements)
}

// distinct returns the set of contents that a byte range had in the latest value of each element.
func (w *Watched) distinct(at, bytes int) map[string]bool {
	seen := make(map[string]bool)
	for _, e := range w.elements {
		seen[string(e.last()[at:][:bytes])] = true
	}
	return seen
}

// unchanged is like Unchanged, but also leaves out the bytes that are marked in skip.
func (w *Watched) unchanged(a Advice, skip []bool) (names []string) {
	state := w.covered(slices.DeleteFunc(slices.Clone(a.Fields), func(f Advised) bool { return schema.IsNamed(f.Kind) }))
	for _, u := range w.Uses {
		if storesInPlace(u) {
			mark(state, u.At, u.Bytes)
		}
	}
	changed := make([]bool, len(state))
	for _, e := range w.elements {
		for _, r := range e.values[1:] {
			for i, b := range r.value {
				changed[i] = changed[i] || b != e.values[0].value[i]
			}
		}
	}
	for _, of := range words("value", w.Value) { // The upper bytes of a number seldom change, so any change marks the whole number.
		if (w.Value.Layout.Known() || of.bytes == 4) && slices.Contains(changed[of.at:][:of.bytes], true) {
			mark(state, of.at, of.bytes)
		}
	}
	for i, skipped := range skip {
		state[i] = state[i] || skipped
	}
	from := 0
	for i := range len(state) + 1 {
		if i < len(state) && !state[i] && !changed[i] {
			continue
		}
		if from < i {
			names = append(names, byteRange("value", from, i-from))
		}
		from = i + 1
	}
	return names
}
