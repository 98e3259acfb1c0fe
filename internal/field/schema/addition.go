package schema

import (
	"fmt"
	"slices"
	"strings"
)

// Added returns the translated fields of has that had lacks. Both are a Described.Translated. It
// returns false if the two differ in any other way.
func Added(had, has []string) (added []string, ok bool) {
	for _, text := range has {
		switch {
		case len(had) > 0 && had[0] == text:
			had = had[1:]
		case isField(text):
			added = append(added, text)
		default:
			return nil, false
		}
	}
	return added, len(had) == 0
}

// isField reports whether a text of a Described stands for a field, and not for a Selection.
func isField(text string) bool {
	var from, to int
	var kind Kind
	place := strings.TrimPrefix(strings.TrimPrefix(text, "key"), "value")
	_, err := fmt.Sscanf(place, "[%d:%d] %s", &from, &to, &kind)
	return err == nil
}

// Addition rewrites the keys or values of a schema that lacked some translated fields of a Part. The
// bytes of such a field were copied, so they are taken for what this host's kernel map had.
type Addition struct {
	part  *Part
	added []bool // added has an element for each field of part.
}

// Addition returns the Addition for a result of Added.
func (p *Part) Addition(added []string) Addition {
	a := Addition{part: p}
	for i := range p.fields {
		a.added = append(a.added, slices.Contains(added, p.describe(&p.fields[i])))
	}
	return a
}

// IsEmpty reports whether the Part has none of the added fields.
func (a Addition) IsEmpty() bool { return !slices.Contains(a.added, true) }

// BytesBefore returns the size of the shared form without the added fields.
func (a Addition) BytesBefore() int {
	size := a.part.sharedBytes
	for i := range a.part.fields {
		if f := &a.part.fields[i]; a.added[i] && f.slot != f.at {
			size -= f.slotBytes()
		}
	}
	return size
}

// Shared appends the shared form of b, which has BytesBefore bytes. key is nil for a key. known is as
// for Part.Shared.
func (a Addition) Shared(dst, key, b []byte, h *Host) (_ []byte, known bool) {
	known = true
	dst = a.widen(dst, b, func(f *field, shared []byte) {
		known = a.part.share(f, shared, key, b, h) && known
	})
	return dst, known
}

// Mask returns a bit mask over the shared form for one over BytesBefore bytes, or nil for nil. The
// slot of an added field is marked if its bytes are.
func (a Addition) Mask(before []byte) []byte {
	if before == nil {
		return nil
	}
	return a.widen(nil, before, func(f *field, mask []byte) {
		for i := range f.slotBytes() {
			mask[f.slot+i] = before[f.at]
		}
	})
}

// Translates reports whether b, which has BytesBefore bytes, has a number other than 0 in an added field.
func (a Addition) Translates(b []byte) bool {
	for i := range a.part.fields {
		if f := &a.part.fields[i]; a.added[i] && !isAll(b[f.at:][:f.bytes], 0) {
			return true
		}
	}
	return false
}

// widen appends b with its slots in their new places, and lets fill set each added field.
func (a Addition) widen(dst, b []byte, fill func(f *field, shared []byte)) []byte {
	p := a.part
	at := len(dst)
	dst = append(dst, b[:p.hostBytes]...)
	dst = append(dst, make([]byte, p.sharedBytes-p.hostBytes)...)
	shared := dst[at:]
	slots := b[p.hostBytes:]
	for i := range p.fields {
		switch f := &p.fields[i]; {
		case a.added[i]:
			fill(f, shared)
		case f.slot != f.at:
			slots = slots[copy(shared[f.slot:][:f.slotBytes()], slots):]
		}
	}
	return dst
}
