package keytext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

var nameShape = mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 16}

func padded(name string) []byte { return append([]byte(name), make([]byte, 16)...)[:16] }

func TestNames(t *testing.T) {
	names := Declaration{Kind: Text}
	for _, c := range []struct{ name, printed string }{
		{"/index", "/index"}, {"Web Content", "Web Content"}, {"café", "café"}, {"192.0.2.1", "192.0.2.1"}, {"0x01", "0x01"},
		{"sixteen-letters.", "sixteen-letters."}, {"", `""`}, {" a", `" a"`}, {`"a"`, `"\"a\""`},
		{"\x1b[2J", `"\x1b[2J"`}, {"a\x00b", `"a\x00b"`}, {"\xff", `"\xff"`}, {"a\u202eb", `"a\u202eb"`},
	} {
		key := padded(c.name)
		if got := names.Format(key); got != c.printed {
			t.Errorf("%q is printed as %s, want %s", c.name, got, c.printed)
		}
	}
	for _, text := range []string{"seventeen-letters", "00112233445566778899aabbccddeeff", `"open`, ""} {
		if key, _, err := names.Append(nil, text, &nameShape, &layout.Layout{}); err == nil || !strings.Contains(err.Error(), "want a name") {
			t.Errorf("%q is read as %q, %v", text, key, err)
		}
	}
	if names.Fits(&mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4}) == nil {
		t.Error("the index of an array passes for a name")
	}
}

// FuzzNames checks that each printed form of a name is harmless, and stands for the same key in
// writes and in lookups.
func FuzzNames(f *testing.F) {
	for _, name := range []string{"/index", "a #b", "", " a ", `"`, `\`, "\x1b[2J\n", "a\x00b", "\xff", "::1", "10.1", "<b>", "\u00a0"} {
		f.Add(name)
	}
	types := Types{Shape: nameShape, Declared: Declaration{Kind: Text}}
	names := types.Declared
	f.Fuzz(func(t *testing.T, name string) {
		key := padded(name)
		inJSON := types.KeyJSON(key)
		fromJSON, err := types.ParseKey(inJSON)
		if err != nil || !json.Valid(inJSON) {
			t.Fatalf("%q is %s in JSON: %v", key, inJSON, err)
		}
		for _, text := range []string{names.Format(key), names.List(key, &nameShape, &types.Key), fromJSON.Text, fmt.Sprintf("%#x", key)} {
			written, doubt, err := names.Append(nil, text, &nameShape, &types.Key)
			if err != nil || doubt != "" || !bytes.Equal(written, key) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
				t.Fatalf("%q as %q is written as %q: %v %s", key, text, written, err, doubt)
			}
			found, err := names.Parse(text, nameShape, types.Key)
			if err != nil || len(found.Exact()) != 1 || !found.Match(key) {
				t.Fatalf("%q as %q finds %q: %v", key, text, found.Exact(), err)
			}
		}
	})
}
