package layout

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func rule() Layout {
	u8, u16 := intOf("__u8", 1), intOf("__u16", 2)
	leg := structOf("leg", Field{Name: "weight", Layout: u8}, Field{Name: "port", Layout: u16})
	return structOf("rule", Field{Name: "id", Layout: u16}, Field{Name: "legs", Layout: arrayOf(leg, 2)},
		Field{Name: "tag", Layout: arrayOf(u8, 3)}, Field{Name: "name", Layout: arrayOf(Layout{Kind: Char, Type: "char", Bytes: 1}, 4)})
}

func TestConvert(t *testing.T) {
	const noLegs = "legs: [{weight: 0, port: 0}, {weight: 0, port: 0}]"
	for _, c := range []struct{ text, want, gone string }{
		{`{name: "a,}", id: 7}`, `{id: 7, ` + noLegs + `, tag: 000000, name: "a,}"}`, ""},
		{"{id: true, tag: 0102}", `{id: 1, ` + noLegs + `, tag: 010200, name: ""}`, ""},
		{"{tag: 01:02:03:00:00:00, lock: -}", `{id: 0, ` + noLegs + `, tag: 010203, name: ""}`, ""},
		{"{legs: [{port: 80, ip: 10.0.0.1}], old: {a: [1, ','], b: 2}}", `{id: 0, legs: [{weight: 0, port: 80}, {weight: 0, port: 0}], tag: 000000, name: ""}`, "legs[0].ip old"},
		{"{legs: [{port: 1}, {port: 2}, {port: 0}, ..], (padding): 0001}", `{id: 0, legs: [{weight: 0, port: 1}, {weight: 0, port: 2}], tag: 000000, name: ""}`, "(padding)"},
		{"{id: 70000}", `id: "70000" is not within 0 and 65535`, ""},
		{"{id: -1}", `id: "-1" is not within 0 and 65535`, ""},
		{"{legs: [{}, {}, {port: 3}]}", "legs: element 2 is not zero, and the array has only 2 elements now", ""},
		{"{tag: 01020304}", `tag: "01020304" does not fit into 3 bytes`, ""},
		{`{name: "eth10"}`, `name: "\"eth10\"" has 5 bytes, it takes 4`, ""},
		{"{id: {a: 1}}", "id: it had several parts, and is of type __u16 now", ""},
		{"7", "it was a single value, and has members now", ""},
		{strings.Repeat("[", 1000), "it is nested too deeply", ""},
	} {
		converted, err := Convert(rule(), c.text)
		got := rule().Format(converted.Bytes)
		if err != nil {
			got = err.Error()
		}
		if got != c.want || strings.Join(converted.Gone, " ") != c.gone {
			t.Errorf("%.70s: got %s without %q, want %s without %q", c.text, got, converted.Gone, c.want, c.gone)
		}
	}
}

// TestConvertFollowsMembers checks that any value survives when the members of its struct are
// reversed behind a new one.
func TestConvertFollowsMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		fields, count := []Field{{Name: "a"}, {Name: "b"}, {Name: "c"}}, new(int)
		for i := range fields {
			fields[i].Layout = drawLayout(t, 2, count)
		}
		was := structOf("was", fields...)
		slices.Reverse(fields)
		is := structOf("is", append([]Field{{Name: "new", Layout: intOf("__u8", 1)}}, fields...)...)
		b := make([]byte, was.Bytes)
		copy(b, rapid.SliceOfN(rapid.SampledFrom([]byte{0, 0, 0, 1, ',', '}', '"', '\'', 0x80, 0xff}), 0, 64).Draw(t, "bytes"))
		clearKernel(&was, b)
		want := []byte{0}
		for _, f := range slices.Backward(was.Fields) {
			want = append(want, b[f.Offset/8:][:f.Layout.Bytes]...)
		}
		text := was.Format(b)
		c, err := Convert(is, text)
		if err != nil || len(c.Gone) != strings.Count(text, padding) || len(c.Gone) == 0 && !bytes.Equal(c.Bytes, want) {
			t.Fatalf("%s becomes %x without %q, %v, want %x", text, c.Bytes, c.Gone, err, want)
		}
	})
}

// FuzzConvert checks that what any text becomes is printed as a text that converts to the same bytes.
func FuzzConvert(f *testing.F) {
	for _, seed := range []string{`{id: 7, legs: [{port: 80, x: ','}, ..], tag: 0102, name: "a"}`, "{", "[[", "{a: }", `{"`, "{id: 1} 2", "{tag: [1, 2]}"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, l := range []Layout{rule(), flowKey(), in6()} {
			c, _ := Convert(l, text)
			again, err := Convert(l, l.Format(c.Bytes))
			if err != nil || len(c.Bytes) != l.Bytes || !bytes.Equal(again.Bytes, c.Bytes) || !SameMembers(text, text) {
				t.Fatalf("%q is %x, and then %x, %v", text, c.Bytes, again.Bytes, err)
			}
		}
	})
}
