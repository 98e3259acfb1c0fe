package sample

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// A value can mix state, which programs change, with settings, which a loader has written. Nothing
// marks a setting, so this file finds the state, and returns the other bytes.

// Unchanged returns the byte ranges of the value, such as value[4:16], that never changed in the
// samples, that no program is known to change, and that no advised field covers. Interface fields
// are not excluded, because they can be settings.
func (w *Watched) Unchanged(a Advice) (names []string) { return w.stateBytes(a).gaps() }

// Common is like Unchanged, but returns only the 4-byte words that are nonzero and the same in all
// elements.
func (w *Watched) Common(a Advice) (names []string) {
	const wordBytes = 4
	excluded := w.stateBytes(a)
	for at := 0; at < w.Value.Bytes; at += wordBytes {
		bytes := min(wordBytes, w.Value.Bytes-at)
		contents := w.distinct(at, bytes)
		differs := len(contents) > 1
		isZero := contents[string(make([]byte, bytes))]
		if differs || isZero {
			excluded.add(at, bytes)
		}
	}
	return excluded.gaps()
}

// stateBytes returns the bytes of the value that are no settings, according to the advised fields,
// the code or the samples.
func (w *Watched) stateBytes(a Advice) byteSet {
	mayBeSetting := func(f Advised) bool { return schema.IsNamed(f.Kind) }
	stateFields := slices.DeleteFunc(slices.Clone(a.Fields), mayBeSetting)
	state := w.covered(stateFields)

	for _, u := range w.Uses {
		if changesInPlace(u) {
			state.add(u.At, u.Bytes)
		}
	}

	changed := w.changedBytes()
	for at, hasChanged := range changed {
		if hasChanged {
			state.add(at, 1)
		}
	}
	// The upper bytes of a number seldom change, so any change marks the whole number. Without a
	// layout, each number is taken to have 4 bytes.
	for _, of := range words("value", w.Value) {
		isNumber := w.Value.Layout.Known() || of.bytes == 4
		if isNumber && changed.hasAny(of.at, of.bytes) {
			state.add(of.at, of.bytes)
		}
	}
	return state
}

// changedBytes returns the bytes of the value that changed in the samples of any element.
func (w *Watched) changedBytes() byteSet {
	changed := make(byteSet, w.Value.Bytes)
	for _, e := range w.elements {
		first := e.values[0].value
		for _, later := range e.values[1:] {
			for at, b := range later.value {
				if b != first[at] {
					changed.add(at, 1)
				}
			}
		}
	}
	return changed
}

// ValuesRepeat reports whether the values cannot be timestamps, because they are too short or
// because the average value occurs in several elements.
func (w *Watched) ValuesRepeat() bool {
	const shortestTimestamp = 4
	if w.Value.Bytes < shortestTimestamp {
		return true
	}
	values := w.distinct(0, w.Value.Bytes)
	return len(w.elements) >= FewElements*len(values)
}

// distinct returns the set of contents that a byte range had in the latest value of each element.
func (w *Watched) distinct(at, bytes int) map[string]bool {
	seen := make(map[string]bool)
	for _, e := range w.elements {
		seen[string(e.last()[at:][:bytes])] = true
	}
	return seen
}
