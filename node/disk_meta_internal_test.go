package node

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestMetaHasVersion: every release finds the version under this key.
func TestMetaHasVersion(t *testing.T) {
	text, err := stateMeta{}.encode()
	if err != nil || !strings.HasPrefix(string(text), `{"version":1,`) {
		t.Errorf("%s, %v", text, err)
	}
}

// TestSavedTypes: no directory above has a map with types of its own.
func TestSavedTypes(t *testing.T) {
	var kept StateMeta
	if err := json.Unmarshal([]byte(`{"maps":{"flows":{"types":"/usr/lib/nat/nat.o"}}}`), &kept); err != nil || kept.Maps["flows"].Types == "" {
		t.Errorf("%+v, %v", kept, err)
	}
}
