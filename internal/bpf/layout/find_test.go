package layout

import (
	"slices"
	"strings"
	"testing"
)

// TestFind checks where paths lead, and which bits a value makes there.
func TestFind(t *testing.T) {
	word := Layout{Kind: Int, Type: "__u32", Bytes: 4}
	leg := Layout{Kind: Struct, Type: "struct leg", Bytes: 8, Fields: []Field{{Name: "packets", Layout: word}, {Name: "bytes", Offset: 32, Layout: word}}}
	conn := Layout{Kind: Struct, Type: "struct conn", Bytes: 20, Fields: []Field{
		{Name: "side", Offset: 4, Bits: 3, Layout: word},
		{Offset: 32, Layout: Layout{Kind: Union, Type: "union", Bytes: 16, Fields: []Field{
			{Name: "legs", Layout: Layout{Kind: Array, Type: "struct leg[2]", Bytes: 16, Element: &leg, Count: 2}},
		}}},
	}}
	for _, c := range []struct {
		path         string
		offset, bits int
		err          string
	}{
		{"", 0, 0, ""},
		{"side", 4, 3, ""},
		{"legs[1].bytes", 32 + 64 + 32, 0, ""},
		{"legs[2]", 0, 0, "no element [2] in struct leg[2]"},
		{"legs[1", 0, 0, "] is missing"},
		{"legs[0].packet", 0, 0, "no member packet in struct leg; it has: packets, bytes"},
		{"side.x", 0, 0, "no member x in __u32, which has no members"},
		{"side[0]", 0, 0, "no element [0] in __u32"},
	} {
		p, err := conn.Find(c.path)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v, want %q", c.path, err, c.err)
			}
		} else if err != nil || p.Offset != c.offset || p.Bits != c.bits {
			t.Errorf("%s: bit %d, %d bits, %v; want bit %d, %d bits", c.path, p.Offset, p.Bits, err, c.offset, c.bits)
		}
	}
	side, _ := conn.Find("side")
	if !isLittleEndian() {
		return
	}
	if mask, want, err := side.Match("5"); err != nil || !slices.Equal(mask, []byte{0x70}) || !slices.Equal(want, []byte{0x50}) {
		t.Errorf("side=5: mask %x, want %x, %v", mask, want, err)
	}
}

// TestLoadAndStoreOfMember passes the rest of a struct, of each length, for a member of each size.
func TestLoadAndStoreOfMember(t *testing.T) {
	for _, size := range []int{1, 2, 4, 8} {
		member := Layout{Kind: Int, Bytes: size}
		for following := range 17 {
			others := slices.Repeat([]byte{0xff}, following)
			rest := append(make([]byte, size), others...)
			member.Store(rest, 7)
			if member.Load(rest) != 7 || member.Load(rest[:size]) != 7 || !slices.Equal(rest[size:], others) {
				t.Errorf("after a store of 7 in the first %d bytes of %x, Load returns %d", size, rest, member.Load(rest))
			}
		}
	}
}
