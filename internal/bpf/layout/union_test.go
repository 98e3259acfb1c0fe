package layout

import "testing"

// TestPaddingInUnion: the field beside the padding of a union is shown, also if it is zero. So what
// is shown names one value.
func TestPaddingInUnion(t *testing.T) {
	l := structOf("key", Field{Layout: unionOf("", Field{Name: "pad", Layout: intOf("__u32", 4)}, Field{Name: "mark", Layout: intOf("__u32", 4)})},
		Field{Name: "port", Offset: 32, Layout: intOf("__u32", 4)})
	for value, want := range map[byte]string{0: "{mark: 0, port: 0}", 7: "{mark: 7, port: 0}"} {
		b := []byte{value, 0, 0, 0, 0, 0, 0, 0}
		if got := l.Format(b); got != want {
			t.Errorf("%x is shown as %s, want %s", b, got, want)
		}
		if _, mask, err := l.ParsePattern(want); err != nil || string(mask) != "\xff\xff\xff\xff\xff\xff\xff\xff" {
			t.Errorf("%s gives the bits %x, %v", want, mask, err)
		}
	}
}
