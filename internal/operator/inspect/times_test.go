package inspect

import (
	"bytes"
	"encoding/hex"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A date from one host gives the same shared bytes on a host with another boot, and an age gives the
// same time to within its printed precision.
func TestPrintedTimesAreReadBack(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	rapid.Check(t, func(t *rapid.T) {
		unit := rapid.SampledFrom([]string{"ns", "us", "ms", "s", "jiffies", "jiffies/256"}).Draw(t, "unit")
		size := 8
		if unit == "s" || unit == "jiffies/256" {
			size = rapid.SampledFrom([]int{4, 8}).Draw(t, "size")
		}
		by := layout.Layout{Kind: layout.Struct, Bytes: 4 + size, Fields: []layout.Field{
			{Name: "action", Layout: schema.NumberOf(4)}, {Name: "until", Offset: 32, Layout: schema.NumberOf(size)}}}
		s, err := schema.Compile([]schema.Field{{Name: "value.until", Kind: schema.Time, Unit: unit}}, schema.Type{Bytes: 4}, schema.Type{Bytes: by.Bytes, Layout: by})
		if err != nil {
			t.Fatal(err)
		}
		host := func(name string) *schema.Host {
			uptime := rapid.Int64Range(int64(11*day), int64(400*day)).Draw(t, name)
			return &schema.Host{Booted: now.UnixNano() - uptime, Hz: 250, Jiffies: 1 << 32}
		}
		here, there := host("here"), host("there")
		read := func(text string, by layout.Layout, h *schema.Host) (shared []byte) {
			value, err := keytext.TimedValue(text, 4+size, by)
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			for _, word := range value.Times {
				moment, _ := keytext.ParseTime(word.Text, now)
				exact, err := s.Value.StoreTime(value.Bytes, schema.Place{At: word.At, Bytes: word.Bytes}, moment, h)
				if err != nil || !exact {
					t.Fatalf("%s: exact %t, %v", text, exact, err)
				}
			}
			shared, _ = s.Value.Shared(nil, value.Bytes, h)
			return shared
		}
		momentOf := func(shared []byte) (moment time.Time) {
			for _, moment = range s.Value.Times(shared) {
			}
			return moment
		}
		scale := rapid.SampledFrom([]time.Duration{1, 100, 1e4, 1e6}).Draw(t, "scale")
		left := time.Duration(rapid.Int64Range(int64(-10*day), int64(900*day)).Draw(t, "left")) / scale
		shared := read("action=7 until="+now.Add(left).Format(time.RFC3339Nano), by, here)
		const longestTick = 1024 * time.Millisecond
		if off := momentOf(shared).Sub(now.Add(left)).Abs(); off > longestTick {
			t.Fatalf("the written time is off by %v", off)
		}
		value, _ := s.Value.Host(nil, shared, nil, here)

		for _, known := range []layout.Layout{by, {}} {
			types := &keytext.Types{Shape: mapwatch.Shape{ValueBytes: by.Bytes}, Value: known, Dates: true}
			printed := valueJSON(types, hex.EncodeToString(value), times{&s.Value, string(shared)})
			in, err := types.ParseValue(printed)
			if err != nil || !bytes.Equal(read(in.String(), known, there), shared) {
				t.Fatalf("%s is not read back as %x: %v", printed, shared, err)
			}
		}

		precision := time.Second // An age is cut to seconds, and then rounded to minutes or hours.
		switch age := momentOf(shared).Sub(now).Abs(); {
		case age >= day:
			precision += time.Hour / 2
		case age >= time.Hour:
			precision += time.Minute / 2
		}
		ages := layout.FormatWith(by, value, agesOf(&s.Value, shared, now))
		if off := momentOf(read(ages, by, there)).Sub(momentOf(shared)).Abs(); off > precision+longestTick/2 {
			t.Fatalf("%s is read back with an error of %v", ages, off)
		}
	})
}
