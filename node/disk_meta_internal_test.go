package node

import (
	"encoding/json"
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
