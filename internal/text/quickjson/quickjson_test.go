package quickjson

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json/jsontext"
)

type row struct {
	Key     json.RawMessage
	KeyText string `json:"key_text"`
	Time    time.Time
	Logical uint32
	Kernel  *struct{ Present bool }
}

// FuzzUnmarshal compares Unmarshal with encoding/json.
func FuzzUnmarshal(f *testing.F) {
	for _, seed := range []string{`{"key": {"a": [1, "\ud800"]}, "TIME": "2030-01-31T12:00:00Z", "kernel": {"present": true}}`, `{"key": null, "keytext": "a"}`,
		`{"logical": 1, "logical": 2, "other": []}`, "{\"key_text\": \"\xff\"}", `{"logical": -1}`, `{"logical": "1"}`, `{"time": null}`, `{} {}`, `404 not found`, ``} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var got, want row
		gotErr := Unmarshal(text, &got)
		wantErr := json.Unmarshal(text, &want)
		if (gotErr == nil) != (wantErr == nil) || (gotErr == nil && !reflect.DeepEqual(got, want)) {
			t.Errorf("got %+v, %v, want %+v, %v", got, gotErr, want, wantErr)
		}
	})
}

// FuzzText checks that Text finds only what a whole decoding finds.
func FuzzText(f *testing.F) {
	for _, seed := range []string{`{"map": "key", "a": {"key": "inner"}, "key": "0a\u0030"}`, `{"key": 1}`, `["key", "a"]`, `{"key": "a`, `{}`, ``} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := Text(text, "key")
		if !jsontext.Value(text).IsValid() {
			return
		}
		var object map[string]any
		_ = json.Unmarshal(text, &object) // Another kind of value leaves object empty.
		if want, has := object["key"].(string); has != (err == nil) || got != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}

func TestUnmarshalKnown(t *testing.T) {
	if err := UnmarshalKnown([]byte(`{"key": 1, "valeu": 2}`), new(row)); err == nil || !strings.Contains(err.Error(), `unknown field "valeu"`) {
		t.Errorf("got %v, want an error that names the member", err)
	}
}
