package sample

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// The code shows an access by an index as one to the first element of an array. Only the types say
// where that array ends.

// mostListed is how many elements of an array get a use, and so a line, of their own.
const mostListed = 16

// SetUses sets w.Uses, with a use for each element of the arrays that programs index. Only a use of
// a whole longer array keeps its Stride.
func (w *Watched) SetUses(uses []code.Use) {
	w.Uses = nil
	for _, u := range uses {
		members := []code.Member{u.Member}
		if u.Stride > 0 && !u.Key {
			value := w.Value.Layout
			value.Bytes = w.Value.Bytes // A value without a type has no size in its layout.
			members = inElements(u, uses, value, 0)
		}
		first := members[0]
		last := members[len(members)-1]
		if len(members) > mostListed {
			u.At = first.At
			u.Bytes = last.At + last.Bytes - first.At
			w.Uses = append(w.Uses, u)
			continue
		}
		u.Stride = 0
		for _, u.Member = range members {
			w.Uses = append(w.Uses, u)
		}
	}
}

// inElements returns the bytes of u in each element of the arrays around them, in ascending order. It
// looks at the part of the value that has the type l and begins at an offset.
func inElements(u code.Use, uses []code.Use, l layout.Layout, at int) (all []code.Member) {
	contains := func(at, bytes int) bool { return at <= u.At && u.At+u.Bytes <= at+bytes }
	switch {
	case l.Kind == layout.Array && l.Element.Bytes >= u.Bytes:
		size := l.Element.Bytes
		index := (u.At - at) / size
		inElement := inElements(u, uses, *l.Element, at+index*size)
		for i := range l.Count {
			for _, m := range inElement {
				m.At += (i - index) * size
				all = append(all, m)
			}
		}
		return all
	case l.Kind == layout.Struct, l.Kind == layout.Union:
		for _, f := range l.Fields {
			if contains(at+f.Offset/8, f.Layout.Bytes) {
				return inElements(u, uses, f.Layout, at+f.Offset/8)
			}
		}
	case l.Kind != layout.Int:
		return inUntypedElements(u, uses, at+l.Bytes)
	}
	return []code.Member{u.Member}
}

// inUntypedElements takes an array to go on until end, or until bytes that programs use in another way.
func inUntypedElements(u code.Use, uses []code.Use, end int) []code.Member {
	all := []code.Member{u.Member}
	for m := u.Member; m.At+u.Stride+m.Bytes <= end; {
		m.At += u.Stride
		isOther := func(o code.Use) bool {
			isLikeFirst := func(first code.Use) bool { return first.Member == u.Member && first.Does == o.Does }
			return !o.Key && o.At > u.At && schema.Overlap(o.At, o.Bytes, m.At, m.Bytes) && !slices.ContainsFunc(uses, isLikeFirst)
		}
		if slices.ContainsFunc(uses, isOther) {
			break
		}
		all = append(all, m)
	}
	return all
}

// arrayName returns the name of the array that has just the bytes m, in the part of the value that has
// this name and the type l, and begins at an offset.
func arrayName(name string, l layout.Layout, m code.Member, at int) (_ string, found bool) {
	if l.Kind == layout.Array {
		return name, !m.Key && l.Count > mostListed && at == m.At && l.Bytes == m.Bytes
	}
	for below, f := range members(name, l) {
		if array, found := arrayName(below, f.Layout, m, at+f.Offset/8); found {
			return array, true
		}
	}
	return "", false
}
