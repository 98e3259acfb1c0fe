package node

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
)

// TestMetaHasVersion checks that the metadata has its version under the JSON key where every
// release looks for it.
func TestMetaHasVersion(t *testing.T) {
	text, err := stateMeta{}.encode()
	if err != nil || !strings.HasPrefix(string(text), `{"version":1,`) {
		t.Errorf("%s, %v", text, err)
	}
}

// TestSavedTypes checks that the option types is read from saved metadata. No released state
// directory in testdata has that option.
func TestSavedTypes(t *testing.T) {
	var kept StateMeta
	if err := json.Unmarshal([]byte(`{"maps":{"flows":{"types":"/usr/lib/nat/nat.o"}}}`), &kept); err != nil || kept.Maps["flows"].Types == "" {
		t.Errorf("%+v, %v", kept, err)
	}
}

// An earlier release restores all that is under the key "maps".
func TestReleasedMapsAreSavedApart(t *testing.T) {
	kept := stateMeta{Version: plainMetaVersion, Maps: map[string]mapMeta{"stays": {ID: 1}, "gone": {ID: 2, Released: true}}}
	text, err := kept.encode()
	var earlier struct{ Maps map[string]mapMeta }
	if err := errors.Join(err, json.Unmarshal(text, &earlier)); err != nil || len(earlier.Maps) != 1 || earlier.Maps["stays"].ID != 1 {
		t.Errorf("the text is %s (%v)", text, err)
	}
	if read, err := decodeMeta(text); err != nil || !reflect.DeepEqual(read, kept) {
		t.Errorf("read %+v (%v)", read, err)
	}
}
