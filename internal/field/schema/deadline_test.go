package schema

import (
	"encoding/binary"
	"math"
	"strings"
	"testing"
)

func TestDeadline(t *testing.T) {
	const text = "value[0:4]: time s deadline when value[12:13]=1\nvalue[4:8]: time s deadline when value[13:14]=1\nvalue[8:12]: time s\n"
	compile := func(text string) *Schema {
		fields, err := ParseFields(text)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Compile(fields, Type{Bytes: 4}, Type{Bytes: 14})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s, plain := compile(text), compile(strings.ReplaceAll(text, " deadline", ""))
	if s.String() != plain.String() || s.Value.Bytes() != plain.Value.Bytes() {
		t.Errorf("a deadline changes the layout from %v to %v", plain, s)
	}
	if got := Effective(text); got != strings.ReplaceAll(text, " deadline", "") {
		t.Errorf("effective: %q", got)
	}
	if !s.Value.HasDeadline() || plain.Value.HasDeadline() {
		t.Error("HasDeadline does not follow the declaration")
	}
	for _, c := range []struct {
		first, second uint32
		applies       string
		want          int64
	}{
		{5, 7, "\x00\x00", 0},
		{5, 7, "\x01\x00", 1005e9},
		{5, 7, "\x01\x01", 1007e9},
		{0, 7, "\x01\x01", math.MaxInt64},
		{5, math.MaxUint32, "\x01\x01", math.MaxInt64},
	} {
		value, _ := binary.Append(nil, binary.NativeEndian, []uint32{c.first, c.second, 99})
		shared, _ := s.Value.Shared(nil, append(value, c.applies...), &Host{Booted: 1000e9})
		if got := s.Value.Deadline(shared); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestDeadlineSyntax(t *testing.T) {
	for _, text := range []string{"time deadline", "time jiffies/256 deadline", "time s deadline when type=1"} {
		if f, err := ParseField("value.ends", text); err != nil || !f.Deadline || f.String() != text {
			t.Errorf("%s: got %+v, %v", text, f, err)
		}
	}
	for _, text := range []string{"deadline", "local deadline", "time deadline s", "time deadline deadline"} {
		if _, err := ParseField("value.ends", text); err == nil {
			t.Errorf("%s: no error", text)
		}
	}
}
