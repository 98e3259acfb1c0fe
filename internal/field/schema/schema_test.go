package schema

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// conn is struct conn { __u8 type; char flags:4; …; __u64 last_seen; __u32 ifindex; __u32 packets; }.
var conn = Type{Bytes: 24, Layout: layout.Layout{Kind: layout.Struct, Type: "struct conn", Bytes: 24, Fields: []layout.Field{
	{Name: "type", Layout: layout.Layout{Kind: layout.Enum, Type: "enum kind", Bytes: 1, Names: []layout.Name{{Name: "DIRECT", Value: 0}, {Name: "NAT", Value: 1}}}},
	{Name: "side", Offset: 8, Bits: 4, Layout: number("__u8", 1)},
	{Name: "last_seen", Offset: 64, Layout: number("__u64", 8)},
	{Name: "ifindex", Offset: 128, Layout: number("__u32", 4)},
	{Name: "packets", Offset: 160, Layout: number("__u32", 4)},
}}}

var flowKey = Type{Bytes: 8, Layout: layout.Layout{Kind: layout.Struct, Type: "struct flow", Bytes: 8, Fields: []layout.Field{
	{Name: "addr", Layout: number("__be32", 4)},
	{Name: "ifindex", Offset: 32, Layout: number("__u32", 4)},
}}}

func number(name string, size int) layout.Layout {
	return layout.Layout{Kind: layout.Int, Type: name, Bytes: size}
}

// TestCompileErrors checks that each error names the field, the cause and the remedy.
func TestCompileErrors(t *testing.T) {
	bare := Type{Bytes: 24}
	for _, c := range []struct {
		name, kind string
		value      Type
		want       string
	}{
		{"value.last_sen", "time", conn, "field value.last_sen: no member last_sen in struct conn; it has: type, side, last_seen, ifindex, packets"},
		{"value.last_seen", "time", bare, "or name the bytes, such as value[8:16]"},
		{"last_seen", "time", conn, "want key or value, and a member"},
		{"value.side", "time", conn, "it is a bit field, which can only be local"},
		{"value.packets", "local bits 6-32", conn, "want FROM-TO, such as 6-31; the lowest bit is 0, the highest 31"},
		{"value.packets", "local bits 6", conn, "want FROM-TO"},
		{"value.packets", "time bits 6-31", conn, "unexpected"},
		{"value[8:16]", "local bits 6-64", conn, "want FROM-TO, such as 6-63"},
		{"value.type", "local bits 6-7", conn, "bits are for numbers of 1, 2, 4 or 8 bytes; this is enum kind"},
		{"value[20:32]", "local", conn, "the value has 24 bytes"},
		{"value[8:12]", "time", bare, "4 bytes count ns for 4s only and then begin again"},
		{"value[8:12]", "time jiffies", bare, "make it local"},
		{"value[8:11]", "time", bare, "a time is a number of 4 or 8 bytes; this is bytes of 3 bytes"},
		{"value.type", "interface", conn, "an interface index is a number of 2, 4 or 8 bytes; this is enum kind of 1 byte"},
		{"key.addr", "local", conn, "in a key, only interface, hardware address and number are possible"},
		{"value.last_seen", "time when key.addr=1", conn, "a field of the value can depend on the value only"},
		{"value.last_seen", "time when type=NAP", conn, "none of DIRECT, NAT"},
		{"value.packets", "count since last_sen", conn, "since last_sen: no member last_sen in struct conn"},
		{"value.packets", "count since side", conn, "this must be a number of 4 or 8 bytes"},
		{"value.packets", "count since key.addr", conn, "the value must say it"},
		{"value.packets", "local since last_seen", conn, "unexpected"},
		{"value.last_seen", "time when packets.x=1", conn, "no member x in __u32, which has no members"},
	} {
		f, err := ParseField(c.name, c.kind)
		if err == nil {
			_, err = Compile([]Field{f}, flowKey, c.value)
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %s: %v, want %q in it", c.name, c.kind, err, c.want)
		}
	}
}

// TestFieldsThatShareBytes checks that overlapping fields compile only if their conditions exclude each other.
func TestFieldsThatShareBytes(t *testing.T) {
	compile := func(texts ...string) error {
		var fields []Field
		for _, text := range texts {
			name, kind, _ := strings.Cut(text, ": ")
			f, err := ParseField(name, kind)
			if err != nil {
				t.Fatal(err)
			}
			fields = append(fields, f)
		}
		_, err := Compile(fields, flowKey, conn)
		return err
	}
	if err := compile("value.last_seen: time", "value[12:16]: local"); err == nil || !strings.Contains(err.Error(), "share bytes") {
		t.Errorf("a time and a local field in the same bytes: %v", err)
	}
	if err := compile("value.last_seen: time when type=NAT", "value[12:16]: local when type=DIRECT"); err != nil {
		t.Errorf("the same with conditions: %v", err)
	}
	if err := compile("value.last_seen: time when type=NAT", "value[12:16]: local when type!=NAT"); err != nil {
		t.Errorf("the same with a condition and its reverse: %v", err)
	}
	if err := compile("value.last_seen: time when type!=NAT", "value[12:16]: local when type!=DIRECT"); err == nil {
		t.Error("a value can be neither NAT nor DIRECT, and yet two fields may share its bytes")
	}
	if err := compile("value.last_seen: time when type=NAT", "value[0:1]: local"); err == nil || !strings.Contains(err.Error(), "choose another member") {
		t.Errorf("a condition on a local field: %v", err)
	}
}

// TestTimes checks what a time becomes on a host that booted later.
func TestTimes(t *testing.T) {
	const booted = int64(1_700_000_000_000_000_000)
	for _, c := range []struct {
		unit       string
		bytes      int
		here, want uint64 // on hosts whose monotonic clocks differ by an hour
	}{
		{"ns", 8, 0, 0},                                         // Zero means never.
		{"ns", 8, 1<<64 - 1, 1<<64 - 1},                         // The maximum also means never.
		{"ns", 8, 3600e9 + 7, 7},                                // after both boots
		{"ns", 8, 5, 1},                                         // before the boot of the other host
		{"s", 4, 3600 + 9, 9},                                   //
		{"s", 4, 1<<32 - 1, 1<<32 - 1},                          //
		{"us", 8, 3600e6 + 1, 1},                                //
		{"jiffies/256", 4, 1<<24 + 3600*250/256 + 8, 1<<24 + 8}, // 3515.625 ticks
	} {
		a := &Host{Booted: booted, Hz: 250, Jiffies: 1 << 32}
		b := &Host{Booted: booted + int64(time.Hour), Hz: 250, Jiffies: 1 << 32}
		s, err := Compile([]Field{{Name: "value", Kind: Time, Unit: c.unit}}, Type{Bytes: 4}, Type{Bytes: c.bytes})
		if err != nil {
			t.Fatal(err)
		}
		held := make([]byte, c.bytes)
		number("", c.bytes).Store(held, c.here)
		there, err := s.Value.Host(nil, shared(&s.Value, held, a), nil, b)
		if got := number("", c.bytes).Load(there); err != nil || got != c.want && !(c.unit[0] == 'j' && got == c.want-1) {
			t.Errorf("%d %s here is %d there (%v), want %d", c.here, c.unit, got, err, c.want)
		}
	}
}

// TestInterfaces checks the translation of interface indexes, including those of removed interfaces.
func TestInterfaces(t *testing.T) {
	s, err := Compile([]Field{{Name: "key.ifindex", Kind: Interface}}, flowKey, conn)
	if err != nil {
		t.Fatal(err)
	}
	key := func(index uint64) []byte {
		b := []byte{10, 0, 0, 1, 0, 0, 0, 0}
		number("", 4).Store(b[4:], index)
		return b
	}
	a, b := &Host{}, &Host{}
	a.Interfaces, _ = a.Interfaces.Update(map[string]int{"eth0": 2, "wan0": 5}, nil)
	b.Interfaces, _ = b.Interfaces.Update(map[string]int{"eth0": 7}, nil)
	if there, err := s.Key.Host(nil, shared(&s.Key, key(2), a), nil, b); err != nil || string(there) != string(key(7)) {
		t.Errorf("eth0 there: %x, %v", there, err)
	}
	wan0 := shared(&s.Key, key(5), a)
	var missing *MissingInterface
	if _, err := s.Key.Host(nil, wan0, nil, b); !errors.As(err, &missing) || missing.Name != "wan0" {
		t.Errorf("wan0 there: %v, want a MissingInterface", err)
	}
	b.Interfaces, _ = b.Interfaces.Update(nil, map[string]int{"wan0": 7})
	if _, err := s.Key.Host(nil, wan0, nil, b); !errors.As(err, &missing) || missing.Of != "eth0" {
		t.Errorf("wan0 is a second name there: %v; want a MissingInterface, or the element would have two keys", err)
	}
	known := func(index uint64) bool {
		_, known := s.Key.Shared(nil, key(index), a)
		return known
	}
	var moved bool
	if a.Interfaces, moved = a.Interfaces.Update(map[string]int{"eth0": 2}, nil); moved || !known(5) {
		t.Error("the interface is gone, and its elements are no longer known")
	}
	if a.Interfaces, moved = a.Interfaces.Update(map[string]int{"eth0": 2, "wan0": 9}, nil); !moved || known(5) || !known(9) || known(77) {
		t.Error("after wan0 came back with another index, two indexes have one name, or an unknown one has any")
	}
	if a.Interfaces, moved = a.Interfaces.Update(map[string]int{"eth0": 9, "wan0": 2}, nil); !moved || !bytes.Equal(shared(&s.Key, key(2), a), wan0) {
		t.Error("two interfaces have changed places, and keep their names")
	}
	if again, _ := (Interfaces{}).Update(a.Interfaces.Indexes()); !reflect.DeepEqual(again, a.Interfaces) {
		t.Errorf("%v was restored as %v", a.Interfaces, again)
	}
}

// TestLocal checks which bytes a Local field has after an apply.
func TestLocal(t *testing.T) {
	value := func(kind, packets uint64) []byte {
		b := make([]byte, 24)
		b[0] = byte(kind)
		number("", 4).Store(b[20:], packets)
		return b
	}
	for _, c := range []struct {
		kind          string
		present, want []byte
	}{
		{"local", nil, value(1, 0)},
		{"local", value(1, 7), value(1, 7)},
		{"local", value(0, 7), value(1, 7)},
		{"local initial", nil, value(1, 3)},
		{"local initial", value(1, 7), value(1, 7)},
		{"local bits 1-31", nil, value(1, 1)},
		{"local bits 1-31", value(1, 6), value(1, 7)},
		{"local bits 0-1", value(1, 8+2), value(1, 2)},
		{"local bits 1-31 initial", nil, value(1, 3)},
		{"local when type=NAT", value(1, 7), value(1, 7)},
		{"local when type=NAT", value(0, 7), value(1, 0)}, // The old bytes belonged to another union variant.
		{"local when type=DIRECT", value(0, 7), value(1, 3)},
		{"local when type!=DIRECT", value(1, 7), value(1, 7)},
		{"local when type!=NAT", value(1, 7), value(1, 3)},
	} {
		f, err := ParseField("value.packets", c.kind)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Compile([]Field{f}, flowKey, conn)
		if err != nil {
			t.Fatal(err)
		}
		h := &Host{}
		if got, err := s.Value.Host(nil, shared(&s.Value, value(1, 3), h), c.present, h); err != nil || string(got) != string(c.want) {
			t.Errorf("%s: %x over %x makes %x (%v), want %x", c.kind, value(1, 3), c.present, got, err, c.want)
		}
	}
}

// With local bits, the flags in the low bits of an integer are replicated, and the counter above them is not. The same holds for
// C bit fields.
func TestLocalBits(t *testing.T) {
	for name, kind := range map[string]string{"value.packets": "local bits 6-31", "value.side": "local"} {
		f, err := ParseField(name, kind)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Compile([]Field{f}, flowKey, conn)
		if err != nil {
			t.Fatal(err)
		}
		value := func(flags, count byte) []byte {
			b := make([]byte, conn.Bytes)
			if name == "value.side" { // the lower half of a byte
				b[1] = flags<<4 | count&15
			} else {
				number("", 4).Store(b[20:], uint64(count)<<6|uint64(flags))
			}
			return b
		}
		h := &Host{}
		equal := func(a, b []byte) bool {
			return bytes.Equal(s.Value.Normal(nil, shared(&s.Value, a, h), h), s.Value.Normal(nil, shared(&s.Value, b, h), h))
		}
		if !equal(value(1, 2), value(1, 13)) || equal(value(1, 2), value(3, 2)) {
			t.Errorf("%s: %s: what counts is not the flags alone", name, kind)
		}
		if a, b := s.Value.State(nil, value(1, 2)), s.Value.State(nil, value(1, 13)); !bytes.Equal(a, b) || bytes.Equal(a, s.Value.State(nil, value(3, 2))) {
			t.Errorf("%s: %s: the state is not the flags alone", name, kind)
		}
		merged, keep := value(3, 0), s.Value.Keep(nil, value(3, 0), nil)
		for i, present := range value(1, 13) {
			merged[i] = present&keep[i] | merged[i]&^keep[i]
		}
		if !bytes.Equal(merged, value(3, 13)) {
			t.Errorf("%s: %s: %x over %x makes %x", name, kind, value(3, 0), value(1, 13), merged)
		}
	}
}

// Steady ignores a change of a time alone, KeepLater never moves a time backwards, and Later finds the later time.
func TestUse(t *testing.T) {
	seen, err := ParseField("value.last_seen", "time")
	if err != nil {
		t.Fatal(err)
	}
	s, err := Compile([]Field{seen}, flowKey, conn)
	if err != nil {
		t.Fatal(err)
	}
	host := &Host{Booted: int64(time.Hour)}
	value := func(lastSeen, packets byte) []byte { // in host form
		b := make([]byte, conn.Bytes)
		seen := conn.Layout.Fields[2].Layout
		seen.Store(b[8:16], uint64(lastSeen))
		b[20] = packets
		return b
	}
	steady := func(b []byte) []byte {
		shared, _ := s.Value.Shared(nil, b, host)
		return s.Value.Steady(nil, shared, host)
	}
	if !bytes.Equal(steady(value(5, 1)), steady(value(9, 1))) || bytes.Equal(steady(value(5, 1)), steady(value(5, 2))) {
		t.Error("Steady must leave out the time, and nothing else")
	}
	now := host.Booted + 7
	for _, c := range []struct{ written, present, want byte }{{5, 9, 9}, {9, 5, 9}, {0, 0, 0}, {0, 9, 0}, {8, 9, 8}} {
		b := value(c.written, 1)
		entry, _ := s.Value.Shared(nil, b, host)
		if s.Value.KeepLater(b, value(c.present, 2), entry, now, host, nil); !bytes.Equal(b, value(c.want, 1)) {
			t.Errorf("%d over %d: %x", c.written, c.present, b)
		}
	}

	for _, c := range []struct {
		a, b byte
		want int64
	}{{9, 5, host.Booted + 9}, {5, 9, 0}, {5, 5, 0}, {9, 0, host.Booted + 9}} {
		a, _ := s.Value.Shared(nil, value(c.a, 1), host)
		b, _ := s.Value.Shared(nil, value(c.b, 2), host)
		if got, by := s.Value.Later(a, b, host); got != c.want || c.b != 0 && by != max(0, time.Duration(c.a)-time.Duration(c.b)) {
			t.Errorf("later in %d than in %d: %d, want %d, by %d", c.a, c.b, got, c.want, by)
		}
	}

	// The entry has the time 5, and the clocks have jumped by 3. So an element's 8 is the same 5, written before the jump, and a
	// 7 is from an older entry. Only a 9 is from a packet, and must be kept.
	before := []*Host{{Booted: host.Booted - 3}}
	for _, c := range []struct{ present, want byte }{{7, 5}, {8, 5}, {9, 9}} {
		b := value(5, 1)
		entry, _ := s.Value.Shared(nil, b, host)
		if s.Value.KeepLater(b, value(c.present, 2), entry, now, host, before); !bytes.Equal(b, value(c.want, 1)) {
			t.Errorf("5 over %d after the clocks moved: %x", c.present, b)
		}
	}
}

// The start time of a counting window becomes a local field without being declared.
func TestSince(t *testing.T) {
	compile := func(fields string) (*Schema, error) {
		parsed, err := ParseFields(fields)
		if err != nil {
			t.Fatal(err)
		}
		return Compile(parsed, Type{Bytes: 4}, conn)
	}
	s, err := compile("value.packets: count since last_seen")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := s.String(), "value[8:16] local, value[20:24] count since [8:16]"; got != want || s.Value.Since() != (Counter{8, 8}) {
		t.Errorf("the fields are %s, and the counters begin again at %v; want %s", got, s.Value.Since(), want)
	}
	if again, err := compile("value.packets: count since value[8:16]\nvalue.last_seen: local"); err != nil || again.String() != s.String() {
		t.Errorf("named twice, the fields are %v, %v", again, err)
	}
	for fields, want := range map[string]string{
		"value.packets: count since last_seen\nvalue.last_seen: time": "leave the field out",
		"value.packets: count since last_seen\nvalue.ifindex: count":  "make the others local",
	} {
		if _, err := compile(fields); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("for %q, the error is %v, want %q", fields, err, want)
		}
	}
}
