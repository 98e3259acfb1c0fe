package keytext

import (
	"encoding/hex"
	"strconv"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestNumbers(t *testing.T) {
	u32, none := intType("__u32", 4), layout.Layout{}
	action := layout.Layout{Kind: layout.Enum, Bytes: 1, Names: []layout.Name{{Name: "DROP", Value: 10}}}
	for _, c := range []struct {
		by         layout.Layout
		size       int
		text, want string // want is empty for a refusal.
		doubt      Doubt
	}{
		{u32, 4, "12500000", "20bcbe00", ""},
		{u32, 4, "0x1", "01000000", ""},
		{u32, 4, "0x00000001", "00000001", doubtDigits},
		{u32, 4, "0xdeadbeef", "deadbeef", doubtDigits},
		{u32, 4, "0x01000001", "01000001", ""},
		{u32, 4, "01000000", "01000000", ""},
		{u32, 4, "00:00:00:01", "00000001", ""},
		{intType("__be32", 4), 4, "0x00000001", "00000001", ""},
		{intType("__u8", 1), 1, "17", "11", ""},
		{action, 1, "10", "10", doubtDigits},
		{structType(layout.Field{Name: "a", Layout: u32}), 4, "0x00000001", "00000001", ""},
		{none, 2, "1", "0100", ""},
		{none, 2, "65535", "ffff", ""},
		{none, 2, "65536", "", ""},
		{none, 4, "0", "00000000", ""},
		{none, 4, "10", "0a000000", ""},
		{none, 4, "01", "", ""},
		{none, 4, "0x1", "", ""},
		{none, 4, "0x01000000", "01000000", ""},
		{none, 4, "12500000", "12500000", doubtDigits},
		{none, 8, "12500000", "20bcbe0000000000", ""},
		{none, 3, "1", "", ""},
	} {
		got, err := Value(c.text, c.size, c.by)
		if hex.EncodeToString(got) != c.want || err == nil && OfDigits(c.text, got, &c.by) != c.doubt {
			t.Errorf("%s as %q of %d bytes is %x, %v, with the doubt %q", c.text, c.by.Type, c.size, got, err, OfDigits(c.text, got, &c.by))
		}
	}
}

func TestNumberIsNoDeclaredKey(t *testing.T) {
	trie, addresses := declaredShapes[Prefix], declaredShapes[IPv4]
	for _, c := range []struct {
		d     Declaration
		shape *mapwatch.Shape
		by    layout.Layout
		text  string
	}{
		{Declaration{}, &trie, layout.Layout{}, "8"},
		{Declaration{Kind: IPv4, Implied: true}, &addresses, layout.Layout{}, "404"},
		{Declaration{Kind: IPv4}, &addresses, intType("__u32", 4), "16909060"},
	} {
		if key, _, err := c.d.Append(nil, c.text, c.shape, &c.by); err == nil {
			t.Errorf("%+v takes %s for %x", c.d, c.text, key)
		}
	}
}

// FuzzNumbers checks that a number in decimal or after 0x is written as that number, or is refused,
// or gets a warning. With a type, a decimal number is always written.
func FuzzNumbers(f *testing.F) {
	for _, n := range []uint64{0, 1, 17, 8080, 12500000, 0xdeadbeef, 1250000000000000} {
		f.Add(n)
	}
	f.Fuzz(func(t *testing.T, n uint64) {
		for _, size := range []int{1, 2, 4, 8} {
			n := n << (64 - 8*size) >> (64 - 8*size)
			typed, decimal := intType("__u", size), strconv.FormatUint(n, 10)
			if got, err := Value(decimal, size, typed); err != nil || typed.Load(got) != n || OfDigits(decimal, got, &typed) != "" {
				t.Fatalf("%s in %d bytes is %x, %v", decimal, size, got, err)
			}
			for text, by := range map[string]layout.Layout{decimal: {}, "0x" + strconv.FormatUint(n, 16): typed} {
				if got, err := Value(text, size, by); err == nil && (typed.Load(got) == n) != (OfDigits(text, got, &by) == "") {
					t.Fatalf("%s in %d bytes is %x, with the doubt %q", text, size, got, OfDigits(text, got, &by))
				}
			}
		}
	})
}
