package edit

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// structOf returns a packed struct of integers, such as "a:2 b:4" with their sizes.
func structOf(members string) layout.Layout {
	l := layout.Layout{Kind: layout.Struct}
	for member := range strings.FieldsSeq(members) {
		name, digits, _ := strings.Cut(member, ":")
		size, _ := strconv.Atoi(digits)
		l.Fields = append(l.Fields, layout.Field{Name: name, Offset: 8 * l.Bytes, Layout: layout.Layout{Kind: layout.Int, Bytes: size}})
		l.Bytes += size
	}
	return l
}

func typedFormat(key, value layout.Layout) *Format {
	return &Format{Shape: mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: key.Bytes, ValueBytes: value.Bytes}, Key: key, Value: value, DumpKey: key, DumpValue: value, Capacity: 9}
}

func dumpLine(key, keyText, value, valueText string) string {
	return fmt.Sprintf(`{"map":"m","key":%q,"key_text":%q,"value":%q,"value_text":%q}`+"\n", key, keyText, value, valueText)
}

func TestValueOfAnotherLayout(t *testing.T) {
	const digits, text = "01002c01", "{action: 1, id: 300}"
	for _, c := range []struct{ name, members, text, want, warning string }{
		{"unchanged", "action:2 id:2", text, "0700=01002c01", ""},
		{"grown", "action:2 id:2 flags:1", text, "0700=01002c0100", ""},
		{"widened", "action:2 id:4", text, "0700=01002c010000", ""},
		{"reordered", "id:2 action:2", text, "0700=2c010100", ""},
		{"new member in front", "flags:1 action:1 id:2", text, "0700=00012c01", ""},
		{"new member in spare bytes", "action:1 flags:1 id:2", text, "0700=01002c01", ""},
		{"gone", "id:2", text, "0700=2c01", "without value.action"},
		{"gone, with the same size", "id:2 flags:2", text, "0700=2c010000", "value.action"},
		{"renamed", "action:2 rule:2", text, "0700=01002c01", ""},
		{"too narrow", "action:2 id:1", text, `id: "300" is not within 0 and 255`, ""},
		{"too narrow, with the same size", "id:1 flags:1 action:2", text, `id: "300" is not within 0 and 255`, ""},
		{"another map", "x:8", text, "has no member of the map's type", ""},
		{"no text", "action:2 id:4", "", "only if the dump has key_text and value_text", ""},
		{"edited text", "action:2 id:2", "{action: 2, id: 300}", "0700=01002c01", "the text contradicts the hex"},
		{"damaged text", "action:2 id:2", "{action", "0700=01002c01", "the text contradicts the hex"},
		{"edited and grown", "action:2 id:4", "{action: 2, id: 300}", "0700=02002c010000", ""},
	} {
		entries, warning, _ := strings.Cut(parsed(t, typedFormat(u16, structOf(c.members)), dumpLine("0700", "7", digits, c.text), ""), "\n")
		if !strings.Contains(entries, c.want) || !strings.Contains(warning, c.warning) || c.warning == "" && warning != "" {
			t.Errorf("%s: got %s and the warning %q", c.name, entries, warning)
		}
	}
	got := parsed(t, typedFormat(u16, structOf("a:2 b:1")), dumpLine("0700", "7", "010200", "{a: 1, b: 2}"), "")
	if !strings.HasPrefix(got, "0700=010002 0 skipped") || !strings.Contains(got, "--allow=text") {
		t.Errorf("members that have traded their sizes: %s", got)
	}
}

func TestDumpFollowsNamesOfEnums(t *testing.T) {
	value := structOf("action:1 id:1")
	value.Fields[0].Layout = layout.Layout{Kind: layout.Enum, Bytes: 1, Names: []layout.Name{{Name: "LOG", Value: 1}, {Name: "DROP", Value: 2}}}
	if got := parsed(t, typedFormat(u16, value), dumpLine("0700", "7", "0109", "{action: DROP, id: 9}"), ""); !strings.HasPrefix(got, "0700=0209 0 skipped") || !strings.Contains(got, "--allow=text") {
		t.Errorf("after a renumbering, which looks like an edit of the hex: %s", got)
	}
	if got := parsed(t, typedFormat(u16, value), dumpLine("0700", "7", "0108", "{action: DROP, id: 9}"), ""); !strings.Contains(got, "contradicts") {
		t.Errorf("after an edit: %s", got)
	}
}

func TestKeyOfAnotherLayout(t *testing.T) {
	value := structOf("v:1")
	two := dumpLine("0102", "{a: 1, b: 2}", "09", "{v: 9}") + dumpLine("0103", "{a: 1, b: 3}", "08", "{v: 8}")
	wide := typedFormat(layout.Layout{Kind: layout.Int, Bytes: 4}, value)
	declared := *wide
	declared.Declared = keytext.Declaration{Kind: keytext.Port}
	withKeyAs := func(line, as string) string { return strings.Replace(line, `"value"`, `"key_as":"`+as+`","value"`, 1) }
	for _, c := range []struct {
		format     *Format
		file, want string
	}{
		{typedFormat(structOf("b:2 zone:1 a:1"), value), two, "02000001=09 03000001=08 0 skipped$"},
		{typedFormat(structOf("b:1 a:1"), value), two, "0201=09 0301=08 0 skipped$"},
		{typedFormat(structOf("b:1"), value), two, "02=09 03=08 0 skipped\nwithout key.a$"},
		{typedFormat(structOf("a:1"), value), two, "it equals an earlier key"},
		{wide, dumpLine("bb01", "443", "09", "{v: 9}"), "bb010000=09 0 skipped$"},
		{&declared, withKeyAs(dumpLine("01bb", "443", "09", "{v: 9}"), "443"), "01bb0000=09 0 skipped$"},
		{&declared, withKeyAs(dumpLine("01bb0000", "443", "09", "{v: 9}"), "443"), "01bb0000=09 0 skipped$"},
		{&declared, withKeyAs(dumpLine("01bb0000", "80", "09", "{v: 9}"), "443"), "the text contradicts the hex"},
		{wide, withKeyAs(dumpLine("01bb0000", "443", "09", "{v: 9}"), "443"), "01bb0000=09 0 skipped$"},
	} {
		if got := parsed(t, c.format, c.file, "") + "$"; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.file, got, c.want)
		}
	}
}

// FuzzDumpTexts checks that an entry whose bytes fit the map is loaded as these bytes, unless its
// text has other members than the map's type, or the same bytes in other places.
func FuzzDumpTexts(f *testing.F) {
	for _, text := range []string{"{a: 1, b: 2}", "{b: 2, a: 1}", "{a: 2, b: 1}", "{c: 1}", "7", "{a: [1]}"} {
		f.Add([]byte{1, 2, 0}, text)
	}
	format := typedFormat(u16, structOf("a:1 b:2"))
	f.Fuzz(func(t *testing.T, value []byte, text string) {
		l := newList(format)
		err := l.addDumped(&dumpedEntry{Key: "0700", Value: fmt.Sprintf("%x", value), ValueText: text}, "", 1)
		if len(value) != 3 || !layout.SameMembers(text, "{a: 0, b: 0}") {
			return
		}
		if err != nil || string(l.valueAt(0)) != string(value) && !isRearranged(l.valueAt(0), value) {
			t.Fatalf("%x with the text %q is loaded as %x, %v", value, text, l.values, err)
		}
	})
}

// TestDumpOfUnnamedGlobals loads a dump of release 0.7.0, which printed global variables as padding.
func TestDumpOfUnnamedGlobals(t *testing.T) {
	globals := structOf("packets:2 limit:2")
	globals.Type = ".bss"
	got := parsed(t, typedFormat(u16, globals), dumpLine("0000", "0", "01002c01", "{(padding): 01002c01}"), "")
	if entries, warning, _ := strings.Cut(got, "\n"); !strings.HasPrefix(entries, "0000=01002c01 ") || warning != "" {
		t.Errorf("got %s and the warning %q", entries, warning)
	}
}
