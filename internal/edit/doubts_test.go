package edit

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// strictRefusal returns why a load with --strict refuses a file, or nil if the load goes on to write.
func strictRefusal(t *testing.T, f *Format, file, value string) error {
	accepted := errors.New("the load has reached the event loop")
	m := Map{Format: *f, DeletesCount: true, Call: func(context.Context, func(Iteration)) error { return accepted }}
	_, err := m.Load(t.Context(), strings.NewReader(file), Options{Value: value, Strict: true})
	if errors.Is(err, accepted) {
		return nil
	}
	return err
}

// strictFormats returns the maps that testdata/strict-0.7.0.json names. Each map's value has the
// type of its key.
func strictFormats() map[string]*Format {
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	be16 := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	typed := func(key layout.Layout) *Format { return formatOf(mapwatch.TypeHash, key.Bytes, key) }
	flow := func(port layout.Layout) *Format {
		return typed(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{
			{Name: "saddr", Layout: u32}, {Name: "sport", Offset: 32, Layout: port}, {Name: "dport", Offset: 48, Layout: port}}})
	}
	formats := make(map[string]*Format)
	for name, of := range map[string]*Format{
		"trie": trie, "4 bytes": hash4, "16 bytes": hash6, "array": array,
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

// TestStrictAcceptsWhatWasReleased loads lists, dumps and values that release 0.7.0 has accepted
// under --strict. If the test fails, give the new case a warning of its own, which --strict lets
// pass. Never remove a text from the file.
func TestStrictAcceptsWhatWasReleased(t *testing.T) {
	text, err := os.ReadFile("testdata/strict-0.7.0.json")
	if err != nil {
		t.Fatal(err)
	}
	var accepted map[string]struct{ Files, Values, Dumps []string }
	if err := json.Unmarshal(text, &accepted); err != nil {
		t.Fatal(err)
	}
	for name, f := range strictFormats() {
		files := accepted[name].Files
		if len(files) == 0 {
			t.Fatalf("no file is recorded for the map %q", name)
		}
		for _, file := range files {
			if err := strictRefusal(t, f, file, zeroValue(f)); err != nil {
				t.Errorf("%s, file %q: %v", name, file, err)
			}
		}
		for _, dump := range accepted[name].Dumps {
			if err := strictRefusal(t, f, dump, ""); err != nil {
				t.Errorf("%s, dump %s: %v", name, dump, err)
			}
		}
		for _, value := range accepted[name].Values {
			if err := strictRefusal(t, f, files[0], value); err != nil {
				t.Errorf("%s, value %q: %v", name, value, err)
			}
		}
	}
}

// Release 0.6.0 has printed the port 8080 as 0x901f, and has accepted that text under --strict.
func TestStrictAcceptsHexNumbers(t *testing.T) {
	f := strictFormats()["u16"]
	for file, value := range map[string]string{"22\n443\n0x901f\n": "1", "22\n": "0x901f"} {
		if err := strictRefusal(t, f, file, value); err != nil {
			t.Errorf("%q with the value %s: %v", file, value, err)
		}
		if got := parsed(t, f, file, value); !strings.Contains(got, "901f") || !strings.Contains(got, "in memory order") {
			t.Errorf("%q with the value %s lacks the bytes or the warning: %s", file, value, got)
		}
	}
}

func TestStrictRefusals(t *testing.T) {
	for _, c := range []struct{ format, file, want string }{
		{"trie", "198.51.100.0/2", "host bits"},
		{"trie", "192.0.2.0;24", "further column"},
		{"u32", "192.0.2.1", "network byte order"},
		{"4 bytes", "10000000", "read as hex"},
		{"4 bytes", "7", "no types"},
		{"u16", "1f90\n8080", "other keys of the list are hex"},
		{"string", "<html>", "each line is taken for a key"},
		{"u16", "0x901f\n22;tcp", "further column"}, // A warning that passes hides no refusal.
	} {
		f := strictFormats()[c.format]
		err := strictRefusal(t, f, c.file, zeroValue(f))
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "--strict refuses") {
			t.Errorf("%s, file %q: got %v, want a refusal with %q", c.format, c.file, err, c.want)
		}
	}
}

func TestStrictAcceptsNewWarning(t *testing.T) {
	var ds doubts
	ds.add("a warning of a later release", 1, quoted("key", "22"))
	if err := ds.strictFault(); err != nil {
		t.Error(err)
	}
}
