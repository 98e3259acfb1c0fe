package keytext

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func intType(name string, bytes int) layout.Layout {
	return layout.Layout{Kind: layout.Int, Type: name, Bytes: bytes, Reversed: strings.HasPrefix(name, "__be")}
}

func arrayType(element layout.Layout, count int) layout.Layout {
	return layout.Layout{Kind: layout.Array, Type: element.Type + "[]", Bytes: element.Bytes * count, Element: &element, Count: count}
}

func structType(fields ...layout.Field) layout.Layout {
	l := layout.Layout{Kind: layout.Struct, Type: "struct key"}
	for _, f := range fields {
		f.Offset = 8 * l.Bytes
		l.Bytes += f.Layout.Bytes
		l.Fields = append(l.Fields, f)
	}
	return l
}

// drawKeyType draws a type that programs use for keys.
func drawKeyType(t *rapid.T, depth int) layout.Layout {
	char := layout.Layout{Kind: layout.Char, Type: "char", Bytes: 1, Signed: true}
	enum := layout.Layout{Kind: layout.Enum, Type: "enum", Bytes: rapid.SampledFrom([]int{1, 4}).Draw(t, "size"),
		Names: []layout.Name{{Name: "be", Value: 1}, {Name: "deadbeef", Value: 2}, {Name: "TCP", Value: 6}}}
	types := []layout.Layout{
		{}, intType("__u8", 1), intType("__u16", 2), intType("__be16", 2), intType("__u32", 4), intType("__be32", 4), intType("__u64", 8),
		{Kind: layout.Int, Type: "int", Bytes: 4, Signed: true}, {Kind: layout.Bool, Type: "bool", Bytes: 1}, char, enum,
		arrayType(char, 4), arrayType(char, 16), arrayType(intType("__u8", 1), 4), arrayType(intType("__u8", 1), 6), arrayType(intType("__u32", 4), 4),
		{Kind: layout.Struct, Type: "struct in6_addr", Bytes: 16},
	}
	if depth > 0 && rapid.Bool().Draw(t, "struct") {
		var fields []layout.Field
		for i := range rapid.IntRange(1, 4).Draw(t, "fields") {
			name := rapid.SampledFrom([]string{"saddr", "port", "pad", "mac", "name"}).Draw(t, "name")
			if l := drawKeyType(t, depth-1); l.Known() {
				fields = append(fields, layout.Field{Name: fmt.Sprint(name, i), Layout: l})
			}
		}
		if len(fields) > 0 {
			return structType(fields...)
		}
	}
	return rapid.SampledFrom(types).Draw(t, "type")
}

// TestKeysAsPrinted checks that every printed form of a key parses back to that key, with or
// without its type. It may match another key only if that key prints the same.
func TestKeysAsPrinted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		by := drawKeyType(t, 2)
		shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: by.Bytes}
		if !by.Known() {
			shape.KeyBytes = rapid.IntRange(1, 20).Draw(t, "bytes")
		}
		key := rapid.SliceOfN(rapid.OneOf(rapid.SampledFrom([]byte{0, 1, 0x10, 0x80, 'a'}), rapid.Byte()), shape.KeyBytes, shape.KeyBytes).Draw(t, "key")
		digits := hex.EncodeToString(key)
		spaced := strings.TrimSpace(fmt.Sprintf("% x", key))
		for _, printed := range []string{by.Format(key), digits, strings.ToUpper(digits), "0x" + digits, spaced, "hex " + spaced, "key: " + spaced} {
			keys, err := Parse(printed, shape, by)
			if err != nil {
				t.Fatalf("%s of %x: %v", printed, key, err)
			}
			exact := keys.Exact()
			if len(exact) == 0 || !keys.Match(key) {
				t.Fatalf("%s of %x is %x", printed, key, exact)
			}
			for _, other := range exact {
				if !strings.EqualFold(hex.EncodeToString(other), printed) && by.Format(other) != printed && string(other) != string(key) {
					t.Fatalf("%s of %x is also %x", printed, key, other)
				}
			}
			for i, text := range keys.Texts() { // These texts parse to the same keys without a type.
				same, err := Parse(text, shape, layout.Layout{})
				if err != nil || len(same.Exact()) != 1 || string(same.Exact()[0]) != string(exact[i]) {
					t.Fatalf("%s, for %s, is %x: %v", text, printed, same.Exact(), err)
				}
			}
		}
	})
}

func TestParseKeys(t *testing.T) {
	hash := func(bytes int) mapwatch.Shape { return mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: bytes} }
	trie := func(bytes int) mapwatch.Shape { return mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: bytes} }
	bits := func(n uint32) string { return "0x" + hex.EncodeToString(binary.NativeEndian.AppendUint32(nil, n)) }
	char := layout.Layout{Kind: layout.Char, Type: "char", Bytes: 1}
	flow := structType(layout.Field{Name: "saddr", Layout: intType("__be32", 4)}, layout.Field{Name: "dport", Layout: intType("__be16", 2)}, layout.Field{Name: "pad", Layout: intType("__u16", 2)})
	for _, test := range []struct {
		shape mapwatch.Shape
		by    layout.Layout
		text  string
		want  string // want is the result of Keys.Texts.
	}{
		{hash(4), intType("__u32", 4), "10.0.0.5", "0x0a000005"},
		{hash(4), layout.Layout{Kind: layout.Int, Bytes: 4, Signed: true}, "10.0.0.5", "0x0a000005"},
		{hash(4), arrayType(char, 4), "10.0.0.5", "0x0a000005"},
		{hash(4), structType(layout.Field{Name: "x", Layout: intType("__u32", 4)}), "10.0.0.5", "0x0a000005"},
		{hash(4), layout.Layout{}, "10.0.0.5", "0x0a000005"},
		{hash(4), layout.Layout{}, "10.7.0.5/8", "0x0a000000/0xff000000"},
		{hash(4), layout.Layout{}, "hex 0a 0 0 5", "0x0a000005"},
		{hash(4), layout.Layout{}, "key hex 0A 00 00 05", "0x0a000005"},
		{hash(4), layout.Layout{}, "key 10 0 0 5", "0x0a000005"},
		{hash(4), layout.Layout{}, "10 0 0 5", "0x0a000005 0x10000005"},
		{hash(4), layout.Layout{}, "192 168 0 5", "0xc0a80005"},
		{hash(4), layout.Layout{}, "0x0a 0x0 0x0 0x5", "0x0a000005"},
		{hash(4), layout.Layout{}, "0a\u00a000 00 05", "0x0a000005"},
		{hash(4), intType("__be32", 4), "10000005", "0x10000005 0x00989685"},
		{hash(4), intType("__be32", 4), "0x10000005", "0x10000005"},
		{hash(2), intType("__be16", 2), "443", "0x01bb"},
		{hash(2), intType("__be16", 2), "8080", "0x8080 0x1f90"},
		{mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4}, layout.Layout{}, "3", bits(3)},
		{hash(6), layout.Layout{}, "02:00:00:00:0a:01", "0x020000000a01"},
		{hash(6), layout.Layout{}, "02-00-00-00-0A-01", "0x020000000a01"},
		{hash(6), layout.Layout{}, "0200.0000.0a01", "0x020000000a01"},
		{hash(6), structType(layout.Field{Name: "x", Layout: arrayType(intType("__u8", 1), 6)}), "2:0:0:0:a:1", "0x020000000a01"},
		{hash(16), layout.Layout{}, "fd00::1", "0xfd000000000000000000000000000001"},
		{hash(16), layout.Layout{}, "[FD00::1]", "0xfd000000000000000000000000000001"},
		{hash(16), layout.Layout{}, "10.0.0.1", "0x00000000000000000000ffff0a000001 0x0a000001000000000000000000000000"},
		{hash(4), arrayType(char, 4), "eth0", "0x65746830"},
		{hash(8), flow, "saddr=10.0.0.1,dport=443", "0x0a00000101bb0000"},
		{hash(8), flow, "saddr=10.0.0.1 dport=443", "0x0a00000101bb0000"},
		{hash(8), flow, "dport=443", "0x0000000001bb0000/0x00000000ffff0000"},
		{hash(8), flow, "saddr=10.0.0.0/8", "0x0a00000000000000/0xff00000000000000"},
		{trie(8), layout.Layout{}, "10.0.5.0/24", bits(24) + "0a000500"},
		{trie(8), layout.Layout{}, "10.0.5.7/24", bits(24) + "0a000500"},
		{trie(8), layout.Layout{}, "10.0.5.7", bits(32) + "0a000507"},
		{trie(20), layout.Layout{}, "[fd00::]/16", bits(16) + "fd00" + strings.Repeat("0", 28)},
		{trie(8), structType(layout.Field{Name: "prefixlen", Layout: intType("__u32", 4)}, layout.Field{Name: "data", Layout: arrayType(intType("__u8", 1), 4)}), "10.0.5.0/24", bits(24) + "0a000500"},
	} {
		keys, err := Parse(test.text, test.shape, test.by)
		if got := strings.Join(keys.Texts(), " "); err != nil || got != test.want {
			t.Errorf("%s as %s of %d bytes is %s, %v, want %s", test.text, test.by.Type, test.shape.KeyBytes, got, err, test.want)
		}
	}
	for _, test := range []struct {
		shape      mapwatch.Shape
		text, want string
	}{
		{hash(4), "fd00::1", "4 bytes"},
		{hash(4), "10.0.0", "4 bytes"},
		{hash(4), "10.0.0.256", "4 bytes"},
		{hash(6), "02:00:00:00:00", "6 bytes"},
		{trie(8), "fd00::/16", "10.0.0.0/8"},
		{trie(8), "10.0.0.0/33", "10.0.0.0/8"},
	} {
		if keys, err := Parse(test.text, test.shape, layout.Layout{}); !errors.Is(err, ErrKey) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s is %v, %v", test.text, keys.Texts(), err)
		}
	}
}

func FuzzParseKeys(f *testing.F) {
	for _, seed := range []string{"10.0.0.5", "10.0.0.0/8", "key hex 0a 00 00 05", "0x0a000005/0xff", "[fd00::1]", "02-00-00-00-00-01", "saddr=10.0.0.1 dport=443", "{saddr: 10.0.0.1, dport: 443}", "8080", "-1"} {
		f.Add(seed, uint8(8), false)
		f.Add(seed, uint8(4), true)
	}
	flow := structType(layout.Field{Name: "saddr", Layout: intType("__be32", 4)}, layout.Field{Name: "dport", Layout: intType("__be16", 2)}, layout.Field{Name: "pad", Layout: intType("__u16", 2)})
	f.Fuzz(func(t *testing.T, text string, size uint8, trie bool) {
		shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: int(size%32) + 1}
		if trie {
			shape.Type, shape.KeyBytes = mapwatch.TypeLPMTrie, shape.KeyBytes+4
		}
		for _, by := range []layout.Layout{{}, flow} {
			keys, err := Parse(text, shape, by)
			if (err == nil) != (len(keys.Texts()) > 0) || err != nil && !errors.Is(err, ErrKey) {
				t.Fatalf("%q: %v, %v", text, keys.Texts(), err)
			}
			for _, again := range keys.Texts() {
				same, err := Parse(again, shape, layout.Layout{})
				if err != nil || len(same.Texts()) != 1 || same.Texts()[0] != again {
					t.Fatalf("%q is %s, and that is %v, %v", text, again, same.Texts(), err)
				}
			}
		}
	})
}

func TestResolve(t *testing.T) {
	for _, test := range []struct{ text, keys, want string }{
		{"0x0100/0xff00", "", "0100"},
		{"0x0100/0xff00", "0101 0100", "0100"},
		{"0x0100/0xff00", "0201 0102 0301", "0102"},
		{"0x0100/0xff00", "0101 0102", "match it: 0101, 0102;"},
		{"0x0100/0xff00", "0101 0102 0103 0104 0105", "match it: 0101, 0102, 0103, …;"},
		{"8080", "1f90", "1f90"},
		{"8080", "1f90 8080", "the map has both"},
	} {
		keys, err := Parse(test.text, mapwatch.Shape{KeyBytes: 2}, intType("__be16", 2))
		if err != nil {
			t.Fatal(err)
		}
		has := func(key []byte) (bool, error) { return strings.Contains(test.keys, hex.EncodeToString(key)), nil }
		got, err := keys.Resolve(has, func(visit func([]byte) error) error {
			for digits := range strings.FieldsSeq(test.keys) {
				key, _ := hex.DecodeString(digits)
				if err := visit(key); err != nil {
					return err
				}
			}
			return nil
		})
		if hex.EncodeToString(got) != test.want && (!errors.Is(err, ErrKey) || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s among %s is %x, %v, want %s", test.text, test.keys, got, err, test.want)
		}
	}
}
