package edit

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func declared(f *Format, kind string) *Format {
	with := *f
	with.Declared = keytext.Declaration{Kind: kind}
	return &with
}

// typedFormats returns a map for each way in which a key can be printed.
func typedFormats() []*Format {
	chars := layout.Layout{Kind: layout.Array, Bytes: 16, Count: 16, Element: &layout.Layout{Kind: layout.Char, Bytes: 1}}
	octets := layout.Layout{Kind: layout.Array, Bytes: 2, Count: 2, Element: &layout.Layout{Kind: layout.Int, Bytes: 1}}
	return []*Format{trie, hash4, hash6, array, ports, pairs, declared(trie, keytext.Prefix), declared(hash4, keytext.IPv4HostOrder), declared(hash6, keytext.IPv6),
		declared(ports, keytext.Port), declared(hash4, keytext.PortHostOrder), declared(formatOf(mapwatch.TypeHash, 6, layout.Layout{}), keytext.MAC),
		formatOf(mapwatch.TypeHash, 8, layout.Layout{Kind: layout.Int, Bytes: 8}), formatOf(mapwatch.TypeHash, 4, layout.Layout{Kind: layout.Int, Type: "ip_addr", Bytes: 4}),
		formatOf(mapwatch.TypeHash, 16, chars), formatOf(mapwatch.TypeHash, 2, octets), formatOf(mapwatch.TypeHash, 1, layout.Layout{})}
}

// Each key and value that a read prints is written back unchanged, by a load and by a put.
func TestTypedRoundTrip(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		for i, of := range typedFormats() {
			f := *of
			f.Value, f.Shape.ValueBytes = f.Key, f.Shape.KeyBytes
			b := rapid.SliceOfN(rapid.OneOf(rapid.Byte(), rapid.SampledFrom([]byte("\x00\x00\x00\x01\x10:1a"))), f.Shape.KeyBytes, f.Shape.KeyBytes).Draw(rt, "bytes")
			if f.Shape.IsArray() || f.Shape.Type == mapwatch.TypeLPMTrie {
				copy(b, []byte{1 + b[0]%32, 0, 0, 0})
				f.Shape.Canonicalize(b)
			}
			types := &keytext.Types{Shape: f.Shape, Key: f.Key, Value: f.Value, Declared: f.Declared}
			body := fmt.Sprintf(`{"key": %s, "value": %s}`, types.KeyJSON(b), types.ValueJSON(b))
			loaded, err := readAll(t, &f, strings.NewReader(body), Options{Typed: true})
			if err != nil || !bytes.Equal(loaded.key(0), b) || !bytes.Equal(loaded.valueAt(0), b) {
				rt.Fatalf("map %d: %x as %s is loaded as %x=%x, %v", i, b, body, loaded.keys, loaded.values, err)
			}
			// Without the option, only an entry that is also a dump in hex has another result, with a warning.
			guessed, err := readAll(t, &f, strings.NewReader(body), Options{})
			same := err == nil && bytes.Equal(guessed.keys, loaded.keys) && bytes.Equal(guessed.values, loaded.values)
			if !same && !strings.Contains(guessed.doubts.String(), string(doubtHexOrTyped)) {
				rt.Fatalf("map %d: %x as %s is recognized as %x=%x, %v", i, b, body, guessed.keys, guessed.values, err)
			}
			key, _ := types.ParseKey(types.KeyJSON(b))
			value, _ := types.ParseValue(types.ValueJSON(b))
			put := newList(&f)
			parsed, err := put.value(value.String())
			if err == nil {
				err = put.addText(key.String(), parsed, 0)
			}
			if err != nil || !bytes.Equal(put.key(0), b) || !bytes.Equal(parsed, b) || len(put.doubts) != len(loaded.doubts) {
				rt.Fatalf("map %d: %x as %s is put as %x=%x, %v, %s", i, b, body, put.keys, parsed, err, put.doubts)
			}
		}
	})
}

func TestTypedLoad(t *testing.T) {
	for _, c := range []struct {
		format     *Format
		file, want string
	}{
		{hash4, `{"key": "192.0.2.1", "value": 10}`, "c0000201=0a 0 skipped"},
		{ports, "[{\"key\": 8080, \"value\": \"0x10\"},\n{\"key\": 1, \"value\": null, \"deleted\": true}]", "901f=10 0 skipped"},
		{declared(ports, keytext.Port), `{"key": 443, "value": 1}`, "01bb=01 0 skipped"},
		{declared(ports, keytext.Port), `{"key": 70000, "value": 1}`, "want a port"},
		{declared(hash4, keytext.IPv4), `{"key": 12345678, "value": 1}`, "want a string"},
		{pairs, `{"key": {"a": 1}, "value": 1}`, "give every member"},
		{hash4, `{"key": {"a": 1}, "value": 1}`, "no types"},
		{array, `{"key": 100, "value": 1}`, "want at most 99"},
		{array, `{"key": 1, "value": 256}`, "not within 0 and 255"},
		{array, `{"key": 1, "value": ""}`, "it is empty"},
		{array, "{\"key\": 1, \"value\": 1}\n{\"key\": 2}", "line 2: key 2 has no value"},
		{array, `[{"key": 1, "value": 1}`, "no typed entry"},
		{array, `[] []`, "text follows"},
	} {
		if got := parsedWith(t, c.format, c.file, Options{Typed: true}); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.file, got, c.want)
		}
	}
}

func FuzzTyped(f *testing.F) {
	f.Add(`{"key": {"a": 1, "b": "0x2"}, "value": 1}`)
	f.Add("[{\"key\": \"10.0.0.0/8\", \"value\": \"0x01\"},\n{\"key\": 443, \"deleted\": true}]")
	f.Fuzz(func(t *testing.T, file string) {
		_, _ = DecodeEntry(strings.NewReader(file))
		if l, err := readAll(t, hash4, strings.NewReader(file), Options{Delete: true}); err == nil && l.hasValues {
			t.Fatalf("the deletes %q write a value", file)
		}
		for _, format := range typedFormats() {
			l, err := readAll(t, format, strings.NewReader(file), Options{Typed: true})
			for i := 0; err == nil && i < l.len(); i++ {
				if keytext.CheckRange(l.key(i), &format.Shape) != nil || len(l.keys) != l.len()*l.keyBytes {
					t.Fatalf("%q gives the keys %x", file, l.keys)
				}
			}
		}
	})
}
