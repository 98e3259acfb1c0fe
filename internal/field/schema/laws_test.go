package schema

import (
	"bytes"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var interfaceNames = []string{"lo", "eth0", "wan0", "a-name-of-15-by"}

// drawHost draws a host that booted some time in 2023, with its own interface indexes.
func drawHost(t *rapid.T, label string) *Host {
	h := &Host{
		Booted:  1_700_000_000_000_000_000 + rapid.Int64Range(0, int64(time.Hour)*5000).Draw(t, label+" booted"),
		Hz:      rapid.SampledFrom([]int{100, 250, 300, 1000}).Draw(t, label+" hz"),
		Jiffies: 1<<32 - 300*1000,
	}
	first := rapid.IntRange(1, 60000).Draw(t, label+" first index")
	indexes := make(map[string]int)
	for i, name := range interfaceNames {
		indexes[name] = first + 3*i
	}
	h.Interfaces, _ = h.Interfaces.Update(indexes, nil)
	return h
}

// drawSchema draws fields of a value of 32 bytes. The first byte tells the variants of a
// union apart: in half of the schemas, each field exists in one of them only.
func drawSchema(t *rapid.T) *Schema {
	var fields []Field
	union := rapid.Bool().Draw(t, "union")
	for variant := range 2 {
		at := 8
		for at < 32 {
			f := rapid.SampledFrom([]Field{
				{Kind: Time}, {Kind: Time, Unit: "s"}, {Kind: Time, Unit: "jiffies/256"}, {Kind: Time, Unit: "ms"},
				{Kind: Interface}, {Kind: Local}, {Kind: Local, Initial: true}, {Kind: Local, Bits: "6-30"}, {},
			}).Draw(t, "field")
			size := rapid.SampledFrom([]int{4, 8}).Draw(t, "size")
			if f.Unit == "ms" {
				size = 8
			} else if f.Kind == Time && f.Unit == "" {
				size = 8
			}
			if at+size > 32 {
				break
			}
			f.Name = "value" + rangeText(at, at+size)
			if union {
				f.When = map[string]string{"value[0:1]": string(rune('0' + variant))}
				if variant == 1 && rapid.Bool().Draw(t, "else") {
					f.When = map[string]string{"value[0:1]!": "0"}
				}
			}
			if f.Kind != "" {
				fields = append(fields, f)
			}
			at += size
		}
		if !union {
			break
		}
	}
	s, err := Compile(fields, Type{Bytes: 4}, Type{Bytes: 32})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func rangeText(from, to int) string {
	return "[" + string(rune('0'+from/10)) + string(rune('0'+from%10)) + ":" + string(rune('0'+to/10)) + string(rune('0'+to%10)) + "]"
}

// drawValue draws what a program on h may write: times since its boot, and indexes that it
// has.
func drawValue(t *rapid.T, s *Schema, h *Host) []byte {
	b := rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "value")
	b[0] %= 3
	for _, f := range s.Value.fields {
		if !f.applies(b) {
			continue
		}
		switch f.kind {
		case Time:
			c := h.clock(f.unit)
			since := rapid.Int64Range(0, int64(time.Hour)*10000).Draw(t, "uptime")
			f.number.Store(b[f.at:][:f.bytes], c.earliest+scale(uint64(since), c.per, c.ns))
			if rapid.IntRange(0, 4).Draw(t, "never") == 0 {
				clear(b[f.at:][:f.bytes])
			}
		case Interface:
			name := rapid.SampledFrom(interfaceNames).Draw(t, "interface")
			f.number.Store(b[f.at:][:f.bytes], h.Interfaces.indexes[nameOf(name)])
		}
	}
	return b
}

// shared returns the shared form of b.
func shared(p *Part, b []byte, h *Host) []byte {
	b, _ = p.Shared(nil, b, h)
	return b
}

func nameOf(text string) (name interfaceName) {
	copy(name[:], text)
	return name
}

// A value that is translated to shared form and back is unchanged.
func TestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, h := drawSchema(t), drawHost(t, "here")
		b := drawValue(t, s, h)
		entry := shared(&s.Value, b, h)
		if len(entry) != s.Value.Bytes() {
			t.Fatalf("%d bytes in shared form, want %d", len(entry), s.Value.Bytes())
		}
		if back, err := s.Value.Host(nil, entry, b, h); err != nil || !bytes.Equal(back, b) {
			t.Fatalf("%s\n%x came back as\n%x (%v)", s, b, back, err)
		}
	})
}

// What a host reads back after writing an entry equals that entry, whatever the entry and the Local fields hold.
func TestNoEcho(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, h := drawSchema(t), drawHost(t, "here")
		entry := rapid.SliceOfN(rapid.Byte(), s.Value.Bytes(), s.Value.Bytes()).Draw(t, "entry")
		if rapid.Bool().Draw(t, "sane") {
			other := drawHost(t, "there")
			entry = shared(&s.Value, drawValue(t, s, other), other)
		}
		entry[0] %= 3
		written, err := s.Value.Host(nil, entry, rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "present"), h)
		if err != nil {
			return // The host lacks the interface, so nothing is written.
		}
		read := shared(&s.Value, written, h)
		if got, want := s.Value.Normal(nil, read, h), s.Value.Normal(nil, entry, h); !bytes.Equal(got, want) {
			t.Fatalf("%s\nentry    %x\nwritten  %x\nread     %x\nequals   %x\nwant     %x", s, entry, written, read, got, want)
		}
	})
}

// A value does not change when two hosts with the same tick length pass it back and forth, provided that its times are later than
// both boots.
func TestNoDrift(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, a, b := drawSchema(t), drawHost(t, "a"), drawHost(t, "b")
		b.Hz = a.Hz
		b.Booted = min(b.Booted, a.Booted)
		first := shared(&s.Value, drawValue(t, s, a), a)
		there, err := s.Value.Host(nil, first, nil, b)
		if err != nil {
			t.Fatal(err)
		}
		second := shared(&s.Value, there, b)
		if !bytes.Equal(s.Value.Normal(nil, first, a), s.Value.Normal(nil, second, a)) {
			t.Fatalf("%s\n%x came back from the other host as\n%x", s, first, second)
		}
	})
}

// A clock jump does not make an element look changed, and Reread computes how its times read after the jump.
func TestClocksMove(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, was := drawSchema(t), drawHost(t, "here")
		is := *was
		is.Booted += rapid.Int64Range(-int64(time.Hour), int64(time.Hour)).Draw(t, "moved")
		element := drawValue(t, s, was)
		before, now := shared(&s.Value, element, was), shared(&s.Value, element, &is)
		content := s.Value.Normal(nil, now, &is)
		if want := s.Value.Normal(nil, before, was); !bytes.Equal(content, want) {
			t.Fatalf("%s\n%x was\n%x and is\n%x", s, element, want, content)
		}
		if reread := s.Value.Reread(nil, before, was, &is); !bytes.Equal(s.Value.Normal(nil, reread, &is), content) {
			t.Fatalf("%s\n%x became\n%x, and is\n%x", s, before, reread, now)
		}
	})
}

// Bytes that no field covers, or whose field has a condition that does not hold, are the same on all hosts.
func TestOtherBytesStay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, a, b := drawSchema(t), drawHost(t, "a"), drawHost(t, "b")
		here := drawValue(t, s, a)
		there, err := s.Value.Host(nil, shared(&s.Value, here, a), nil, b)
		if err != nil {
			t.Fatal(err)
		}
		covered := make([]bool, 32)
		for _, f := range s.Value.fields {
			for i := range f.bytes {
				covered[f.at+i] = covered[f.at+i] || f.applies(here)
			}
		}
		for i := range here {
			if !covered[i] && here[i] != there[i] {
				t.Fatalf("%s\nbyte %d differs\n%x here\n%x there", s, i, here, there)
			}
		}
	})
}

// FuzzParseField checks that Field.String is the inverse of ParseField, and that no text makes Compile panic.
func FuzzParseField(f *testing.F) {
	for _, seed := range [][2]string{
		{"value.last_seen", "time"}, {"value[8:16]", "time jiffies/256 when type=1,value[1:2]=0x3"}, {"key", "interface"},
		{"value[8:12]", "number in /t at value.id by key[0:6]+key[8:10] where key.slot=0 when key[0:1]=4"}, {"value[0:6]", "hardware address"},
		{"value.packets", "local initial"}, {"value.packets", "local bits 6-31 initial"}, {"value.side", "local"}, {"value.last_seen", "time when type!=NAT"}, {"value[0]", "local"}, {"value[:", "time s"}, {"value.a[9].b", "local when ="},
	} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, name, text string) {
		field, err := ParseField(name, text)
		if err != nil {
			return
		}
		again, err := ParseField(name, field.String())
		if err != nil || again.String() != field.String() {
			t.Fatalf("%q became %q, and that %q (%v)", text, field, again, err)
		}
		for _, value := range []Type{conn, {Bytes: 24}} {
			s, err := Compile([]Field{field}, flowKey, value)
			if err != nil {
				continue
			}
			b := make([]byte, value.Bytes)
			if back, err := s.Value.Host(nil, shared(&s.Value, b, &Host{}), b, &Host{}); err != nil || !bytes.Equal(back, b) {
				t.Fatalf("%s: zeros came back as %x (%v)", s, back, err)
			}
		}
	})
}
