package sample

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// changesInPlace reports whether a use changes the value of an existing element.
func changesInPlace(u code.Use) bool {
	if u.Key {
		return false
	}
	// Counting needs the old value, so the element exists even if the program writes a copy back.
	return u.Does.Counts() || (u.Does.Stores() && u.InPlace)
}

// ChangesInPlace reports whether programs change existing elements. If their code is not known, any
// change in the samples counts.
func (w *Watched) ChangesInPlace() bool {
	if len(w.Uses) == 0 {
		return w.changes > 0
	}
	return slices.ContainsFunc(w.Uses, changesInPlace)
}

// ChangesShared reports whether programs change bytes of existing elements outside the advised fields.
// If their code is not known, the samples decide.
func (w *Watched) ChangesShared(a Advice) bool {
	if len(w.Uses) == 0 {
		return w.Life(a).Changed > 0
	}
	covered := w.covered(a.Fields)
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		isInValue := u.At+u.Bytes <= w.Value.Bytes
		return changesInPlace(u) && isInValue && !covered.hasAll(u.At, u.Bytes)
	})
}

// covered returns the bytes of the value that belong to one of the fields, or to the kernel. If the
// fields do not fit the map, only the kernel's bytes count.
func (w *Watched) covered(fields []Advised) byteSet {
	covered := make(byteSet, w.Value.Bytes)
	if compiled, err := w.compile(fields...); err == nil {
		for _, place := range compiled.Value.Places() {
			covered.add(place.At, place.Bytes)
		}
	}
	addKernelBytes(covered, w.Value.Layout, 0)
	return covered
}

// addKernelBytes adds the members that belong to the kernel, such as a bpf_timer. The type l begins at
// the byte offset at.
func addKernelBytes(to byteSet, l layout.Layout, at int) {
	if l.Kind == layout.Kernel {
		to.add(at, l.Bytes)
	}
	for _, f := range l.Fields {
		addKernelBytes(to, f.Layout, at+f.Offset/8)
	}
}
