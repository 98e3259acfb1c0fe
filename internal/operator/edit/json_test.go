package edit

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestFormIsRecognized(t *testing.T) {
	u64 := layout.Layout{Kind: layout.Int, Bytes: 8}
	wide := formatOf(mapwatch.TypeHash, 8, u64)
	wide.Value, wide.Shape.ValueBytes = u64, 8
	likeEntry := formatOf(mapwatch.TypeHash, 4, layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "key", Layout: u16}, {Name: "value", Offset: 16, Layout: u16}}})
	const tombstone = `{"key":"192.0.2.9","value":null,"deleted":true,"node":"a","time":"2027-01-01T00:00:00Z"}`
	for _, c := range []struct {
		format            *Format
		file, value, want string
		warning           string
	}{
		{hash4, `[{"key":"192.0.2.1","value":10}]`, "", "c0000201=0a", ""},
		{hash4, `{"key":"192.0.2.1"}`, "07", "c0000201=07", ""},
		{hash4, `{"kernel":{"present":true},"key":"192.0.2.1","value":10}`, "", "c0000201=0a", ""},
		{hash4, tombstone + `{"key":"192.0.2.1","value":10}` + tombstone, "", "c0000201=0a", ""},
		{hash4, "[ ]", "07", "0 skipped", ""},
		{pairs, `{"value":1,"key":{"a":1,"b":2}}`, "07", "01000200=01", ""},
		{wide, `{"key":"10","value":"20"}`, "", "0a00000000000000=1400000000000000", ""},
		{likeEntry, `{"key": {"key": 1, "value": 2}, "value": 3}`, "07", "01000200=03", ""},

		// Release 0.7.0 has loaded these files.
		{hash4, `{"key":"c0000202","deleted":true}{"key":"c0000201","value":"10","expires":7}`, "", "c0000201=10", ""},
		{likeEntry, `{"key": 1, "value": 2}`, "07", "01000200=07", ""},
		{wide, `{"key":"1000000000000000","value":"2000000000000000"}`, "", "1000000000000000=2000000000000000", "add --typed"},
		{hash4, `[{"key":"192.0.2.1","deleted":true}]`, "", "0 skipped", "does not delete"},

		{hash4, `{"key":"192.0.2.1","value":1}{"key":"192.0.2.2","value":1,"deleted":true}`, "", "c0000201=01", "does not delete"},
		{hash4, `{"key":"c0000201","value":"0010"}`, "", "want a key of 4 and a value of 1 byte in hex", ""},
		{hash4, `{"key":"192.0.2.1","valeu":1}`, "", "unknown field", ""},
		{ports, "[{\n        \"key\": \"80\",\n        \"value\": 7\n    }\n]\n", "", "output for people", ""},
	} {
		got, warning, _ := strings.Cut(parsed(t, c.format, c.file, c.value), "\n")
		if !strings.Contains(got, c.want) || !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") {
			t.Errorf("%s: got %s and the warning %q, want %s and %q", c.file, got, warning, c.want, c.warning)
		}
	}
}
