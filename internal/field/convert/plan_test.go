package convert

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/test/seed"
)

func unsigned(bytes int) layout.Layout { return layout.Layout{Kind: layout.Int, Bytes: bytes} }

func signed(bytes int) layout.Layout {
	return layout.Layout{Kind: layout.Int, Bytes: bytes, Signed: true}
}

func enum(names ...string) layout.Layout {
	l := layout.Layout{Kind: layout.Enum, Bytes: 4}
	for i, name := range names {
		l.Names = append(l.Names, layout.Name{Name: name, Value: int64(i)})
	}
	return l
}

func array(element layout.Layout, count int) layout.Layout {
	return layout.Layout{Kind: layout.Array, Bytes: count * element.Bytes, Element: &element, Count: count}
}

func field(name string, l layout.Layout) layout.Field { return layout.Field{Name: name, Layout: l} }

func bitField(name string, bits int) layout.Field {
	return layout.Field{Name: name, Bits: bits, Layout: unsigned(1)}
}

// record returns a packed struct.
func record(fields ...layout.Field) layout.Layout {
	l := layout.Layout{Kind: layout.Struct}
	offset := 0
	for _, f := range fields {
		if f.Bits == 0 {
			offset = (offset + 7) / 8 * 8
		}
		f.Offset = offset
		offset += member{Layout: &f.Layout, bitField: f.Bits}.bits()
		l.Fields = append(l.Fields, f)
	}
	l.Bytes = (offset + 7) / 8
	return l
}

func union(fields ...layout.Field) layout.Layout {
	l := layout.Layout{Kind: layout.Union, Fields: fields}
	for _, f := range fields {
		l.Bytes = max(l.Bytes, f.Layout.Bytes)
	}
	return l
}

// wide returns a struct whose members have 8 bytes each.
func wide(names string) layout.Layout {
	var fields []layout.Field
	for name := range strings.FieldsSeq(names) {
		fields = append(fields, field(name, unsigned(8)))
	}
	return record(fields...)
}

// layoutOf returns the layout of a hash map with the given declarations of fields.
func layoutOf(t testing.TB, value layout.Layout, fields ...string) Layout {
	t.Helper()
	parsed, err := schema.ParseFields(strings.Join(fields, "\n"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := schema.Compile(parsed, schema.Type{Bytes: 4, Layout: unsigned(4)}, schema.Type{Bytes: value.Bytes, Layout: value})
	if err != nil {
		t.Fatal(err)
	}
	return Layout{MapType: "hash", Types: Types(unsigned(4), value), Fields: s.String(), KeyBytes: 4, ValueBytes: s.Value.Bytes()}
}

func parse(t testing.TB, l layout.Layout, text string) []byte {
	t.Helper()
	value, err := l.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func TestValue(t *testing.T) {
	one := func(l layout.Layout) layout.Layout { return record(field("a", l)) }
	u8, u16, u32 := unsigned(1), unsigned(2), unsigned(4)
	be32 := layout.Layout{Kind: layout.Int, Bytes: 4, Reversed: true}
	lock := field("lock", layout.Layout{Kind: layout.Kernel, Bytes: 4})
	for _, c := range []struct {
		name      string
		from, to  layout.Layout
		old, want string
		refusal   string
	}{
		{name: "grown and reordered", from: wide("a b"), to: wide("b c a"), old: "a=1 b=2", want: "a=1 b=2"},
		{name: "shrunk", from: wide("a b"), to: wide("b"), old: "a=1 b=2", want: "b=2"},
		{name: "renamed", from: wide("a b"), to: wide("a c d"), refusal: "value.b is gone and value.c is new"},
		{name: "a lock is no new member", from: wide("a b"), to: record(lock, field("a", u32)), old: "a=1 b=2", want: "a=1"},
		{name: "padding is used", from: record(field("a", u8), field("pad", array(u8, 3))), to: record(field("a", u8), field("b", u32)), old: "a=1", want: "a=1"},
		{name: "widened", from: one(signed(1)), to: one(signed(8)), old: "a=-3", want: "a=-3"},
		{name: "narrowed", from: one(u32), to: one(u16), old: "a=65535", want: "a=65535"},
		{name: "too large", from: one(u32), to: one(u16), old: "a=65536", refusal: "value.a is 65536"},
		{name: "negative", from: one(signed(8)), to: one(unsigned(8)), old: "a=-1", refusal: "value.a is -1"},
		{name: "would be negative", from: one(unsigned(8)), to: one(signed(8)), old: "a=9223372036854775808", refusal: "does not fit"},
		{name: "no bool", from: one(u8), to: one(layout.Layout{Kind: layout.Bool, Bytes: 1}), old: "a=2", refusal: "does not fit"},
		{name: "byte order", from: one(u32), to: one(be32), refusal: "another byte order"},
		{name: "other kind", from: one(u32), to: one(array(u8, 4)), refusal: "value.a was of type int"},
		{name: "enum", from: one(enum("PASS", "DROP")), to: one(enum("UNSET", "PASS", "DROP")), old: "a=PASS", want: "a=PASS"},
		{name: "enum loses a name", from: one(enum("PASS", "LOG", "DROP")), to: one(enum("PASS", "DROP")), old: "a=LOG", refusal: "no common name"},
		{name: "enum without a name", from: one(enum("A", "B")), to: one(enum("B", "A")), old: "a=3", refusal: "no common name"},
		{name: "enum gains a name", from: one(enum("A", "B")), to: one(enum("A", "B", "C")), old: "a=7", want: "a=7"},
		{name: "array grows", from: one(array(u16, 2)), to: one(array(u32, 3)), old: "a=[1, 2]", want: "a=[1, 2, 0]"},
		{name: "array shrinks", from: one(array(u16, 3)), to: one(array(u16, 2)), old: "a=[1, 2, 0]", want: "a=[1, 2]"},
		{name: "array is cut", from: one(array(u16, 3)), to: one(array(u16, 2)), old: "a=[1, 2, 3]", refusal: "value.a is shorter"},
		{name: "array of other words", from: one(array(u16, 2)), to: one(array(u32, 1)), old: "a=[257, 257]", want: "a=[16843009]"},
		{name: "union grows", from: one(union(field("x", u16))), to: one(union(field("y", u32), field("x", u16))), old: "a={x=7}", want: "a={x=7}"},
		{name: "union changes", from: one(union(field("x", u16))), to: one(union(field("x", u32))), refusal: "is in a union"},
		{name: "struct becomes union", from: wide("x y"), to: union(wide("x y").Fields[0], field("y", unsigned(8))), refusal: "shares its bytes"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []byte
			plan, err := Compile(layoutOf(t, c.from), layoutOf(t, c.to))
			if err == nil {
				got, err = plan.Value(nil, parse(t, c.from, c.old))
				if err != nil && !plan.MayFail() {
					t.Error("a plan has failed that cannot fail")
				}
			}
			switch {
			case c.refusal != "":
				if !strings.Contains(private.Reveal(err), c.refusal) {
					t.Errorf("got %v, want a refusal with %q", err, c.refusal)
				}
			case err != nil || !bytes.Equal(got, parse(t, c.to, c.want)):
				t.Errorf("got %x and %v, want %s", got, err, c.want)
			}
		})
	}
}

func TestRefusedLayouts(t *testing.T) {
	withKey := func(key layout.Layout) Layout {
		return Layout{Types: Types(key, wide("a")), KeyBytes: key.Bytes, ValueBytes: 8}
	}
	of := func(names string, fields ...string) Layout { return layoutOf(t, wide(names), fields...) }
	trie := of("a b")
	trie.MapType = "lpm_trie"
	short := record(field("a", unsigned(4)))
	nested := record(field("a", unsigned(8)), field("legs", array(wide("m n"), 2)))
	for _, c := range []struct {
		from, to Layout
		want     string
	}{
		{of("a"), trie, "is of type lpm_trie now"},
		{Layout{MapType: "hash"}, of("a"), "are unknown"},
		{withKey(wide("x")), withKey(wide("x y")), "the key has changed"},
		{withKey(wide("x y")), withKey(wide("y x")), "the key has changed"},
		{withKey(record(field("x", unsigned(4)), field("pad", unsigned(4)))), withKey(wide("x")), "the key has changed"},
		{withKey(enum("A", "B")), withKey(enum("B", "A")), "the key has changed"},
		{of("a b", "value.b: time"), of("a b c"), "the field value.b is gone"},
		{of("a b", "value.a: time"), of("a b c", "value.b: time"), "has changed"},
		{of("a b", "value.a: time", "value.b: time"), of("b a c", "value.a: time", "value.b: time"), "its order"},
		{layoutOf(t, short, "value.a: interface"), of("a", "value.a: interface"), "the field value.a is gone, or has changed its size"},
		{of("a b c", "value.a: time when b=1"), of("a b c d", "value.a: time when c=1"), "its declaration"},
		{of("a"), of("b a", "value.a: count"), "the counter value.a is an old member that was no counter"},
		{of("a", "value.a: count"), of("a b"), "is no counter now"},
		{layoutOf(t, short, "value.a: count"), of("b a", "value.a: count"), "the counter value.a has another size"},
		{layoutOf(t, nested, "value.legs[1].n: count"), layoutOf(t, nested), "the counter value.legs[1].n has"},
		{layoutOf(t, unsigned(4), "value: count"), layoutOf(t, unsigned(8), "value: count"), "the counter value has"},
		{of("a", "value[4:8]: count"), of("a b"), "the counter value[4:8] count has"},
		{of("a t", "value.a: count since t"), of("a b t", "value.a: count since t", "value.b: count since t"), "with since"},
	} {
		if _, err := Compile(c.from, c.to); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("from %q to %q: got %v, want a refusal with %q", c.from.Fields, c.to.Fields, err, c.want)
		}
	}
}

func TestNameAppendedInKey(t *testing.T) {
	withKey := func(names ...string) Layout {
		return Layout{Types: Types(record(field("kind", enum(names...))), wide("a")), KeyBytes: 4, ValueBytes: 8}
	}
	if _, err := Compile(withKey("A", "KIND_MAX"), withKey("A", "B", "KIND_MAX")); err != nil {
		t.Error(err)
	}
}

func TestFieldsFollowTheirMembers(t *testing.T) {
	fields := []string{"value.until: time when kind=1", "value.out: interface", "value.own: local", "value.bytes: count", "value.packets: count"}
	from := layoutOf(t, wide("kind until out own bytes packets"), fields...)
	to := layoutOf(t, wide("packets drops own until kind out bytes"), append(fields, "value.drops: count")...)
	plan, err := Compile(from, to)
	if err != nil {
		t.Fatal(err)
	}
	numbers := func(n ...uint64) []byte {
		b, _ := binary.Append(nil, binary.BigEndian, n)
		return b
	}
	name := []byte("wan0            ")[:from.ValueBytes-48]
	got, err := plan.Value(nil, append(numbers(1, 2, 3, 4, 5, 6), name...))
	if want := append(numbers(6, 0, 4, 2, 1, 3, 5), name...); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the value is %x (%v), want %x", got, err, want)
	}
	if got, want := plan.Columns(), []int{1, -1, 0}; !slices.Equal(got, want) {
		t.Errorf("the columns are %v, want %v", got, want)
	}

	plan, err = Compile(layoutOf(t, wide("n t"), "value.n: count since t"), layoutOf(t, wide("t a n"), "value.n: count since t"))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := plan.Columns(), []int{0, 1}; !slices.Equal(got, want) {
		t.Errorf("the columns of a window are %v, want %v", got, want)
	}
}

// randomStructs returns a struct, and a later version whose members are reordered, wider and more.
func randomStructs(r *rand.Rand, depth int) (from, to layout.Layout) {
	var was, is []layout.Field
	for i := range 1 + r.IntN(5) {
		name := fmt.Sprintf("m%d", i)
		size := 1 << r.IntN(3)
		var a, b layout.Field
		switch kind := r.IntN(6); {
		case kind == 0:
			a, b = bitField(name, size), bitField(name, size+r.IntN(3))
		case kind == 1:
			a, b = field(name, signed(size)), field(name, signed(size<<r.IntN(2)))
		case kind == 2:
			a, b = field(name, array(unsigned(2), size)), field(name, array(unsigned(2), size+r.IntN(3)))
		case kind == 3 && depth > 0:
			inner, grown := randomStructs(r, depth-1)
			a, b = field(name, array(inner, size)), field(name, array(grown, size))
		default:
			a, b = field(name, unsigned(size)), field(name, unsigned(size<<r.IntN(2)))
		}
		was = append(was, a)
		is = append(is, b)
	}
	for i := range r.IntN(3) {
		is = append(is, field(fmt.Sprintf("n%d", i), unsigned(1<<r.IntN(4))))
	}
	r.Shuffle(len(is), func(i, j int) { is[i], is[j] = is[j], is[i] })
	return record(was...), record(is...)
}

// randomValue returns a value whose padding is zero.
func randomValue(r *rand.Rand, l layout.Layout) []byte {
	value := make([]byte, l.Bytes)
	var fill func(m member)
	fill = func(m member) {
		if isNumber(m.Layout) {
			m.store(value, r.Uint64())
		}
		for i := range m.Count {
			fill(m.element(i))
		}
		for _, inner := range m.members() {
			fill(inner)
		}
	}
	fill(member{Layout: &l})
	return value
}

// TestLaws checks that a plan agrees with the conversion by way of text, that a rollback restores each
// value, and that the added bits neither hold an old member nor survive a rollback.
func TestLaws(t *testing.T) {
	for s := range seed.Range(500) {
		r := rand.New(rand.NewPCG(s, 0))
		from, to := randomStructs(r, 2)
		forward, err := Compile(layoutOf(t, from), layoutOf(t, to))
		if err != nil {
			t.Fatalf("seed %d: %v", s, err)
		}
		back, err := Compile(layoutOf(t, to), layoutOf(t, from))
		if err != nil {
			t.Fatalf("seed %d: %v", s, err)
		}
		old := randomValue(r, from)
		got, err := forward.Value(nil, old)
		want, textErr := layout.Convert(to, from.Format(old))
		if err != nil || textErr != nil || !bytes.Equal(got, want.Bytes) {
			t.Fatalf("seed %d: %s became %s (%v), want %s (%v)", s, from.Format(old), to.Format(got), err, to.Format(want.Bytes), textErr)
		}
		for i, bits := range forward.Added() {
			if got[i]&bits != 0 {
				t.Fatalf("seed %d: byte %d of a new member is not zero", s, i)
			}
			if len(back.cut) == 0 {
				got[i] |= bits
			}
		}
		if again, err := back.Value(nil, got); err != nil || !bytes.Equal(again, old) {
			t.Fatalf("seed %d: %x came back as %x (%v)", s, old, again, err)
		}
	}
}

func TestAdded(t *testing.T) {
	inner := func(names string, count int) layout.Layout { return record(field("legs", array(wide(names), count))) }
	plan, err := Compile(layoutOf(t, inner("a", 2)), layoutOf(t, inner("a b", 3)))
	if err != nil {
		t.Fatal(err)
	}
	old, fresh := make([]byte, 8), bytes.Repeat([]byte{0xff}, 8)
	if want := slices.Concat(old, fresh, old, fresh, fresh, fresh); !bytes.Equal(plan.Added(), want) {
		t.Errorf("got %x, want %x", plan.Added(), want)
	}
}

// FuzzCompile gives Compile what a damaged state directory may hold.
func FuzzCompile(f *testing.F) {
	from, to := randomStructs(rand.New(rand.NewPCG(1, 0)), 1)
	f.Add(layoutOf(f, from).Types, layoutOf(f, to).Types, "", from.Bytes, to.Bytes)
	f.Add(layoutOf(f, wide("a b")).Types, layoutOf(f, wide("a b c")).Types, "value[0:8] count, value[8:16] time ns", 16, 24)
	f.Fuzz(func(t *testing.T, was, is, fields string, oldBytes, newBytes int) {
		plan, err := Compile(Layout{Types: was, Fields: fields, ValueBytes: oldBytes}, Layout{Types: is, Fields: fields, ValueBytes: newBytes})
		if err != nil || oldBytes > 1<<16 {
			return
		}
		if got, err := plan.Value(nil, bytes.Repeat([]byte{1}, oldBytes)); err == nil && len(got) != newBytes {
			t.Errorf("the value has %d bytes, want %d", len(got), newBytes)
		}
	})
}

// BenchmarkValue compares a plan with the conversion by way of text, which 'load' uses.
func BenchmarkValue(b *testing.B) {
	from, to := wide("tenant action limit until"), wide("port tenant action limit until")
	plan, err := Compile(layoutOf(b, from), layoutOf(b, to))
	if err != nil {
		b.Fatal(err)
	}
	old := parse(b, from, "tenant=12345 action=1 limit=1000")
	const texts = 10000
	began := time.Now()
	for range texts {
		_, _ = layout.Convert(to, from.Format(old))
	}
	byText := time.Since(began) / texts
	var value []byte
	for b.Loop() {
		value, _ = plan.Value(value[:0], old)
	}
	b.ReportMetric(float64(byText)*float64(b.N)/float64(b.Elapsed()), "text/plan")
}
