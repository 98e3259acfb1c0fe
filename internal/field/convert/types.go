package convert

import (
	"encoding/json"
	"errors"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/outline"
)

// maxBytes bounds the types that are read from a state directory. No kernel map has larger elements.
const maxBytes = 4 << 20

// types is the content of the text of Types. State directories hold it, so its keys must stay.
type types struct {
	Key   layout.Layout `json:"key"`
	Value layout.Layout `json:"value"`
}

// Types returns the text for Layout.Types, or "" if one of the types is unknown.
func Types(key, value layout.Layout) string {
	if !key.Known() || !value.Known() {
		return ""
	}
	text, _ := json.Marshal(types{key, value}) // A Layout has only plain fields.
	return string(text)
}

// Layouts returns the types in a text of Types. They are unknown if the text has none.
func Layouts(text string) (key, value layout.Layout) {
	t, _ := parseTypes(text)
	return t.Key, t.Value
}

// SameKey reports whether the types prove that the keys of two layouts mean the same.
func SameKey(from, to Layout) bool { return from.KeyBytes == to.KeyBytes && sameKeyType(from, to) }

func sameKeyType(from, to Layout) bool {
	was, _ := Layouts(from.Types)
	is, _ := Layouts(to.Types)
	if !was.Known() || !is.Known() {
		return false
	}
	removeSentinels(&was)
	key, err := pairTypes("key", &was, &is)
	return err == nil && key.isIdentity()
}

// removeSentinels removes the last names that only count the others from the enums in l. Such a name
// moves when another one is appended.
func removeSentinels(l *layout.Layout) {
	l.Names = outline.Names(*l)
	if l.Element != nil {
		removeSentinels(l.Element)
	}
	for i := range l.Fields {
		removeSentinels(&l.Fields[i].Layout)
	}
}

// parseTypes is the reverse of Types. Each part of the result lies within the type around it.
func parseTypes(text string) (types, error) {
	var t types
	err := json.Unmarshal([]byte(text), &t)
	if err != nil || !isSound(&t.Key, maxBytes) || !isSound(&t.Value, maxBytes) {
		return types{}, errors.New("the types (BTF) of one layout are unknown")
	}
	return t, nil
}

// isSound reports whether l has at most limit bytes, and contains all its parts.
func isSound(l *layout.Layout, limit int) bool {
	if !l.Known() || l.Bytes < 0 || l.Bytes > limit {
		return false
	}
	switch {
	case isNumber(l):
		return l.Bytes == 1 || l.Bytes == 2 || l.Bytes == 4 || l.Bytes == 8
	case l.Kind == layout.Array:
		if l.Element == nil || !isSound(l.Element, maxBytes) {
			return false
		}
		return l.Count >= 0 && l.Count <= maxBytes && l.Count*l.Element.Bytes <= l.Bytes
	}
	for i := range l.Fields {
		f := &l.Fields[i]
		if !isSound(&f.Layout, l.Bytes) || f.Offset < 0 || f.Bits < 0 {
			return false
		}
		m := member{offset: f.Offset, bitField: f.Bits, Layout: &f.Layout}
		aligned := f.Bits == 0 && f.Offset%8 == 0
		isBitField := f.Bits > 0 && isNumber(m.Layout) && f.Bits <= 8*m.Bytes
		if (!aligned && !isBitField) || f.Offset > 8*l.Bytes-m.bits() {
			return false
		}
	}
	return true
}
