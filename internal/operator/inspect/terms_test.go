package inspect

import (
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A narrowed filter keeps each reading of a value, and is not taken for a name.
func TestNarrowedValues(t *testing.T) {
	names := keytext.Types{Shape: mapwatch.Shape{KeyBytes: 256, ValueBytes: 16}, Declared: keytext.Declare(keytext.Text, "")}
	text, err := Narrow("value=10.0.0.1 value=10.0.0.0/8", &keytext.Types{Shape: names.Shape})
	if err != nil {
		t.Fatal(err)
	}
	names.Shape.KeyBytes = len(text)
	f, err := parseFilter(&status.Query{Text: text}, &names)
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[[16]byte]bool{{10, 0, 0, 1}: true, {10: 255, 255, 10, 0, 0, 1}: true, {10, 0, 0, 2}: false} {
		if f.matches(&crdt.Entry{Key: make([]byte, len(text)), Value: value[:]}, nil) != want {
			t.Errorf("%s: value %x: want a match: %t", text, value, want)
		}
	}
}

// FuzzNarrow: a narrowed filter is not empty, and matches the same entries with and without types.
func FuzzNarrow(f *testing.F) {
	for _, seed := range []string{"mark=1", "key.dport=0, value = {mark: 0}", `value="a, b=]"`, "value.=", "key=", "=", "} value=0x0000/0xffff", "saddr=0.0.0.0/8 backend.addr=0.0.0.0"} {
		f.Add(seed, make([]byte, 18))
	}
	f.Fuzz(func(t *testing.T, text string, element []byte) {
		typed := flowTypes()
		narrowed, err := Narrow(text, &typed)
		if err != nil || len(element) != typed.Shape.KeyBytes+typed.Shape.ValueBytes {
			return
		}
		e := crdt.Entry{Key: element[:typed.Shape.KeyBytes], Value: element[typed.Shape.KeyBytes:]}
		matches := func(by keytext.Types) bool {
			f, err := parseFilter(&status.Query{Text: narrowed}, &by)
			if err != nil || len(f) == 0 {
				t.Fatalf("%q became %q, which has %d terms: %v", text, narrowed, len(f), err)
			}
			return f.matches(&e, nil)
		}
		if matches(typed) != matches(keytext.Types{Shape: typed.Shape}) {
			t.Fatalf("%q became %q, whose meaning depends on the types", text, narrowed)
		}
	})
}
