package edit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// refusalOf returns why a load refuses a file, or nil if the load goes on to write.
func refusalOf(ctx context.Context, f *Format, file, value string) error {
	accepted := errors.New("the load has reached the event loop")
	m := Map{Format: *f, DeletesCount: true, Call: func(context.Context, func(Iteration)) error { return accepted }}
	_, err := m.Load(ctx, strings.NewReader(file), Options{Value: value})
	if errors.Is(err, accepted) {
		return nil
	}
	return err
}

// doubtFormats returns maps with many kinds of keys. Each map's value has the type of its key.
func doubtFormats() map[string]*Format {
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	be16 := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	typed := func(key layout.Layout) *Format { return formatOf(mapwatch.TypeHash, key.Bytes, key) }
	flow := func(port layout.Layout) *Format {
		return typed(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{
			{Name: "saddr", Layout: u32}, {Name: "sport", Offset: 32, Layout: port}, {Name: "dport", Offset: 48, Layout: port}}})
	}
	formats := make(map[string]*Format)
	for name, of := range map[string]*Format{
		"trie": trie, "2 bytes": formatOf(mapwatch.TypeHash, 2, layout.Layout{}), "4 bytes": hash4, "16 bytes": hash6, "array": array,
		"u16": ports, "be16": typed(be16), "u32": typed(u32), "u64": typed(layout.Layout{Kind: layout.Int, Bytes: 8}),
		"pair": pairs, "flow": flow(u16), "flow with be16": flow(be16),
		"string":   typed(layout.Layout{Kind: layout.Array, Bytes: 16, Count: 16, Element: &layout.Layout{Kind: layout.Char, Bytes: 1}}),
		"key=ipv4": declared(typed(u32), keytext.IPv4), "key=port": declared(ports, keytext.Port),
		"key=mac": declared(formatOf(mapwatch.TypeHash, 6, layout.Layout{}), keytext.MAC),
	} {
		f := *of
		f.Value = f.Key
		f.Shape.ValueBytes = f.Shape.KeyBytes
		formats[name] = &f
	}
	return formats
}

func zeroValue(f *Format) string { return "0x" + strings.Repeat("00", f.Shape.ValueBytes) }

// TestDoubtfulInputIsRefused checks each refusal's advice, too: the input in its other spellings is plain.
func TestDoubtfulInputIsRefused(t *testing.T) {
	for _, c := range []struct {
		format, file, value, want string
		plain                     []string
	}{
		{"trie", "198.51.100.0/2", "", "host bits", []string{"192.0.0.0/2"}},
		{"trie", "192.0.2.0;24", "", "further column", []string{"192.0.2.0 ;24"}},
		{"u32", "192.0.2.1", "", "in network order c0:00:02:01, in host order 'ntohl(192.0.2.1)'", []string{"c0:00:02:01", "ntohl(192.0.2.1)"}},
		{"u32", "0x00000001", "", "the number is 1, the bytes are 00:00:00:01", []string{"1", "00:00:00:01"}},
		{"u32", "7", "0x00000001", "the number is 1, the bytes are 00:00:00:01", nil},
		{"u64", "0x0000000000000001", "", "the bytes are 00:00:00:00:00:00:00:01", []string{"00:00:00:00:00:00:00:01"}},
		{"4 bytes", "10000000", "", "the number is 0x80969800, the bytes are 0x10000000", []string{"0x80969800", "0x10000000", "7", "01000000"}},
		{"2 bytes", "443", "", "in network order 0x01bb, in host order 0xbb01", []string{"0x01bb", "0xbb01", "0"}},
		{"2 bytes", "8080", "", "in network order 0x1f90, in host order 0x901f", nil},
		{"u16", "1f90\n8080", "", "other keys of the list are hex", []string{"22\n8080"}},
		{"flow", "saddr=1,sport=0,dport=443", "", "htons(PORT)", []string{"saddr=::ffff:10.0.0.1,sport=0,dport=htons(443)"}},
		{"string", "<html>", "", "each line would be a key", nil},
	} {
		f := doubtFormats()[c.format]
		value := cmp.Or(c.value, zeroValue(f))
		err := refusalOf(t.Context(), f, c.file, value)
		if !errors.Is(err, ErrInput) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, file %q: got %v, want a refusal with %q", c.format, c.file, err, c.want)
		}
		if err := refusalOf(Lenient(t.Context()), f, c.file, value); err != nil {
			t.Errorf("%s, file %q is refused by a lenient load: %v", c.format, c.file, err)
		}
		for _, file := range c.plain {
			if err := refusalOf(t.Context(), f, file, zeroValue(f)); err != nil {
				t.Errorf("%s, file %q: %v", c.format, file, err)
			}
		}
	}
}

// TestPrintedKeysArePlain checks that a load takes each key as 'dump -o list' prints it.
func TestPrintedKeysArePlain(t *testing.T) {
	formats := doubtFormats()
	delete(formats, "trie") // Random bytes are no prefix, and no index.
	delete(formats, "array")
	rapid.Check(t, func(rt *rapid.T) {
		f := formats[rapid.SampledFrom(slices.Sorted(maps.Keys(formats))).Draw(rt, "format")]
		key := rapid.SliceOfN(rapid.Byte(), f.Shape.KeyBytes, f.Shape.KeyBytes).Draw(rt, "key")
		text := f.Declared.List(key, &f.Shape, &f.Key)
		l, err := readAll(t, f, strings.NewReader(text), Options{Value: zeroValue(f)})
		if err != nil || len(l.doubts) > 0 || !bytes.Equal(l.keys, key) {
			rt.Fatalf("%x is printed as %s, and read as %x: %v %s", key, text, l.keys, err, l.doubts)
		}
	})
}

func TestMappedAddressesInIPv4Maps(t *testing.T) {
	for _, c := range []struct {
		format     *Format
		file, want string
	}{
		{hash4, "::ffff:203.0.113.7\n2001:db8::7", "cb007107=01 1 skipped"},
		{trie, "::ffff:192.0.2.0/120\n::ffff:198.51.100.0/24", "18000000c0000200=01 18000000c6336400=01 0 skipped"},
		{trie, "::ffff:0:0/96", "1 skipped"},
		{hash6, "::ffff:203.0.113.7", "00000000000000000000ffffcb007107=01 0 skipped"},
	} {
		if got := parsed(t, c.format, c.file, "01"); got != c.want {
			t.Errorf("%q: got %s, want %s", c.file, got, c.want)
		}
	}
	beside := *hash6
	beside.HasIPv4Map = true
	l, err := readAll(t, &beside, strings.NewReader("2001:db8::7\n::ffff:203.0.113.7"), Options{Value: "01"})
	if err != nil || len(l.doubts) > 0 || !strings.HasPrefix(l.warnings.String(), "line 2") {
		t.Errorf("beside a map for IPv4: %v, the doubt %q, and the warning %q", err, l.doubts, l.warnings)
	}
}
