package layout

import "testing"

func TestHide(t *testing.T) {
	u8 := intOf("__u8", 1)
	flags := Layout{Kind: Struct, Bytes: 1, Fields: []Field{{Name: "on", Bits: 4, Layout: u8}, {Name: "seen", Offset: 4, Bits: 4, Layout: u8}}}
	leg := structOf("leg", Field{Name: "port", Layout: u8}, Field{Name: "hits", Layout: u8})
	l := structOf("value", Field{Name: "flags", Layout: flags}, Field{Name: "legs", Layout: arrayOf(leg, 2)}, Field{Name: "stats", Layout: leg})
	mask, b := unhex(t, "00 00ff 00ff ffff"), unhex(t, "00 0100 0200 0000")
	storeBits(mask, 4, 4, 15)
	before := l.Format(b)
	if got, want := Hide(l, mask).Format(b), "{flags: {on: 0, seen: -}, legs: [{port: 1, hits: -}, {port: 2, hits: -}], stats: -}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if after := l.Format(b); after != before {
		t.Errorf("the original type now prints %s", after)
	}
}
