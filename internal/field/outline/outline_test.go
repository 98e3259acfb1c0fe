package outline

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/wire"
)

func number(name string, bytes int) layout.Field {
	return layout.Field{Name: name, Layout: layout.Layout{Kind: layout.Int, Bytes: bytes}}
}

// packed returns a struct without gaps.
func packed(name string, fields ...layout.Field) layout.Field {
	l, at := layout.Layout{Kind: layout.Struct}, 0
	for _, f := range fields {
		f.Offset = at
		at += f.Bits + 8*f.Layout.Bytes
		l.Fields = append(l.Fields, f)
	}
	l.Bytes = at / 8
	return layout.Field{Name: name, Layout: l}
}

func union(fields ...layout.Field) layout.Field {
	return layout.Field{Layout: layout.Layout{Kind: layout.Union, Bytes: 4, Fields: fields}}
}

func array(of layout.Field, count int) layout.Field {
	return layout.Field{Name: of.Name, Layout: layout.Layout{Kind: layout.Array, Bytes: count * of.Layout.Bytes, Count: count, Element: &of.Layout}}
}

func TestMoved(t *testing.T) {
	type fields = []layout.Field
	a, b, c := number("a", 2), number("b", 2), number("c", 2)
	syn, fin := layout.Field{Name: "syn", Bits: 1}, layout.Field{Name: "fin", Bits: 1}
	for name, test := range map[string]struct {
		from, to fields
		want     string
	}{
		"equal":              {fields{a, b}, fields{a, b}, ""},
		"unknown":            {nil, fields{a, b}, ""},
		"renamed":            {fields{a, b}, fields{c, b}, ""},
		"gap used":           {fields{a, number("", 2), b}, fields{a, c, b}, ""},
		"padding used":       {fields{a, number("__pad1", 4)}, fields{a, b, number("__pad1", 2)}, ""},
		"reserved bits used": {fields{syn, {Name: "reserved", Bits: 7}}, fields{syn, fin, {Name: "reserved", Bits: 6}}, ""},
		"widened":            {fields{a, number("pad", 2)}, fields{number("a", 4)}, ""},
		"wrapped":            {fields{a, b}, fields{packed("s", a, b)}, ""},
		"union reordered":    {fields{union(a, b)}, fields{union(c, b, a)}, ""},
		"words for bytes":    {fields{array(number("ip", 1), 16)}, fields{array(number("ip", 4), 4)}, ""},

		"swapped":           {fields{a, b}, fields{b, a}, ".b at byte 0 instead of byte 2"},
		"no padding":        {fields{number("reserved_port", 2)}, fields{a, number("reserved_port", 2)}, ".reserved_port at byte 2 instead of byte 0"},
		"nested":            {fields{c, packed("s", a, b)}, fields{c, packed("s", b, a)}, ".s.b at byte 2 instead of byte 4"},
		"in renamed struct": {fields{packed("s", a, b)}, fields{packed("t", b, a)}, ".t.b at byte 0 instead of byte 2"},
		"in union":          {fields{union(c, packed("", a, b))}, fields{union(c, packed("", b, a))}, ".b at byte 0 instead of byte 2"},
		"bit fields":        {fields{syn, fin}, fields{fin, syn}, ".fin at bit 0 instead of bit 1"},
		"in array":          {fields{array(packed("s", a, b), 2)}, fields{array(packed("s", b, a), 2)}, ".s[0].b at byte 0 instead of byte 2"},
		"larger elements":   {fields{array(packed("s", a), 4)}, fields{array(packed("s", a, b), 2)}, ".s[1] at byte 4 instead of byte 2"},
	} {
		from, to, unknown := packed("", test.from...).Layout, packed("", test.to...).Layout, layout.Layout{}
		for part, got := range map[string]string{"key": Moved(Of(from, unknown), Of(to, unknown)), "value": Moved(Of(unknown, from), Of(unknown, to))} {
			if rest, named := strings.CutPrefix(got, part); rest != test.want || named != (test.want != "") {
				t.Errorf("%s, in the %s: got %q, want %q", name, part, got, test.want)
			}
		}
	}
}

// The outline format must not change, because other releases read it from the network and from disk.
func TestFormat(t *testing.T) {
	key, value := packed("", number("ip", 4)), packed("", number("pad", 1), array(packed("legs", number("n", 2)), 2))
	if got, want := Of(key.Layout, value.Layout), "key.ip@0 value.legs@8 value.legs[0].n@8 value.legs[1]@24"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHugeTypeFitsTheWire(t *testing.T) {
	f := number("n", 1)
	for range 40 {
		f = union(packed("a", f), packed("b", f))
	}
	if n := len(Of(f.Layout, f.Layout)); n == 0 || n > wire.MaxOutlineBytes {
		t.Errorf("the outline has %d bytes", n)
	}
}

// Two hosts that compare their outlines in opposite directions must agree on whether a member has
// moved.
func FuzzMoved(f *testing.F) {
	f.Add("value.s@0 value.s.a@0 value.s.b@16", "value.b@0 value.a@16")
	f.Add("@ .@1 [@2 a@-1 a@1 a@2", "a@2")
	f.Fuzz(func(t *testing.T, a, b string) {
		if there, back, self := Moved(a, b), Moved(b, a), Moved(a, a); (there == "") != (back == "") || self != "" {
			t.Errorf("there %q, back %q, with itself %q", there, back, self)
		}
	})
}
