package api

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/access"
)

// The module test/openapi also compares the types, and checks answers against the file.
func TestOpenAPIHasEveryRoute(t *testing.T) {
	var served struct {
		Paths map[string]map[string]json.RawMessage
	}
	if err := json.Unmarshal(get(t, fake.Node{}, http.MethodGet, "/openapi.json").Body.Bytes(), &served); err != nil {
		t.Fatal(err)
	}
	routes := newMux(fake.Node{}, nil).(access.Router).Routes()
	for _, r := range routes {
		if served.Paths[r.Path()][strings.ToLower(r.Method)] == nil {
			t.Errorf("openapi.json lacks %s %s: run 'go -C test/openapi test -update'", r.Method, r.Path())
		}
	}
	if len(served.Paths) != len(routes) {
		t.Errorf("openapi.json has %d paths, and the server %d", len(served.Paths), len(routes))
	}
}

// What go.mod does not require can be neither in the agent nor in the go.mod of a program that embeds it.
func TestOpenAPILibraryStaysOut(t *testing.T) {
	const library = "github.com/getkin/kin-openapi "
	for file, want := range map[string]bool{"../go.mod": false, "../test/openapi/go.mod": true} {
		if text, err := os.ReadFile(file); err != nil || strings.Contains(string(text), library) != want {
			t.Errorf("%s requires %s: want %v; %v", file, library, want, err)
		}
	}
}
