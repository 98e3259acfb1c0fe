package keytext

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func banLayout() layout.Layout {
	number := layout.Layout{Kind: layout.Int, Bytes: 4}
	return layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "action", Layout: number}, {Name: "until", Offset: 32, Layout: number}}}
}

func TestTimesInWords(t *testing.T) {
	now := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	for word, want := range map[string]time.Duration{
		"now": 0, "just now": 0, "+1h": time.Hour, "in 1h30m": 90 * time.Minute, "+2d": 48 * time.Hour, "in 4d3h": 99 * time.Hour,
		"-5s": -5 * time.Second, "1.5s ago": -1500 * time.Millisecond, "2030-01-31T14:00:00+01:00": time.Hour, "2030-01-31t12:00:00.5z": time.Second / 2,
		"+1.5d": 36 * time.Hour, "0.5d ago": -12 * time.Hour, "2030-01-31 14:00:00+01:00": time.Hour, "2030-01-31 12:00:01.000000000-00:00": time.Second,
	} {
		if got, is := ParseTime(word, now); !is || got.Sub(now) != want {
			t.Errorf("%s is %v, %t; want now + %v", word, got, is, want)
		}
	}
	for _, word := range []string{"", "0", "+0", "-0", "-1", "+3600", "1h", "in", "+-1h", "in 1h ago", "+1d5", "+1d.5", "in +1d", "2030-01-31 12:00:00", "2030-01-31 12:00:00 01:00", "+999999d", "2030-01-31", "2030-01-31T12:00:00"} {
		if got, is := ParseTime(word, now); is {
			t.Errorf("%q is taken for %v", word, got)
		}
	}
}

func TestTimesAreLeftToTheAgent(t *testing.T) {
	for _, c := range []struct {
		by         layout.Layout
		text, want string
	}{
		{banLayout(), "until=in 1h action=0x01010101", "0x0101010100000000 value[4:8]=in 1h"},
		{banLayout(), "{until: 2030-01-31T12:00:00Z}", "0x0000000000000000 value[4:8]=2030-01-31T12:00:00Z"},
		{banLayout(), "until=2030-01-31 12:00:00+01:00 action=0", "0x0000000000000000 value[4:8]=2030-01-31 12:00:00+01:00"},
		{layout.Layout{}, "2030-01-31 12:00:00+01:00", "0x0000000000000000 value[0:8]=2030-01-31 12:00:00+01:00"},
		{layout.Layout{}, "value[4:8]=2030-01-31 12:00:00+01:00", "0x0000000000000000 value[4:8]=2030-01-31 12:00:00+01:00"},
		{banLayout(), "until=0x01010101", "0x0000000001010101"},
		{layout.Layout{}, "+1h", "0x0000000000000000 value[0:8]=+1h"},
		{layout.Layout{}, "value[0:4]=now, value[4:8]=1h ago", "0x0000000000000000 value[0:4]=now value[4:8]=1h ago"},
		{layout.Layout{}, "value[4:9]=now", ""},
		{layout.Layout{}, "value[4:8]=7", ""},
		{banLayout(), "until=now gone=1", ""},
		{banLayout(), "+1h", ""},
	} {
		got, err := TimedValue(c.text, 8, c.by)
		if (err != nil) != (c.want == "") || (err == nil && got.String() != c.want) {
			t.Errorf("%s gives %s, %v; want %s", c.text, got, err, c.want)
		}
	}
}

// Whatever a command or the API hands on, an agent reads the same from it, with or without types.
func FuzzTimedValue(f *testing.F) {
	for _, text := range []string{"until=+1h action=1", `{"until": "2030-01-31T12:00:00Z"}`, `"0x0100000000000000 value[4:8]=now"`, "value[0:4]=4d3h ago"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		types := Types{Shape: mapwatch.Shape{ValueBytes: 8}, Value: banLayout()}
		if in, err := types.ParseValue([]byte(text)); err == nil {
			text = in.String()
		}
		value, err := TimedValue(text, 8, banLayout())
		if err != nil {
			return
		}
		for _, by := range []layout.Layout{banLayout(), {}} {
			back, err := TimedValue(value.String(), 8, by)
			if err != nil || !bytes.Equal(back.Bytes, value.Bytes) || !slices.Equal(back.Times, value.Times) {
				t.Fatalf("%q is handed on as %s, and read as %s, %v", text, value, back, err)
			}
		}
	})
}
