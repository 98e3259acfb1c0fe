package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
)

func TestUndoRefusesWhatItWouldIgnore(t *testing.T) {
	s := Server{node: fake.Node{State: fake.Well()}}
	for _, test := range []struct{ query, body, want string }{
		{"since=10m&by=lb-3", "", `"revert"`},
		{"since=10m", "dry_run=1", "takes no body"},
		{"since=10m&by=", "", "names no member"},
		{"since=10m&dryrun=1", "", "unknown parameter"},
		{"by=lb-3", "", "since is missing"},
		{"since=2030-01-31T12:00:00", "", "with its zone"},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/?"+test.query, strings.NewReader(test.body))
		r.SetPathValue("name", "flows")
		s.undo(w, r)
		if !strings.Contains(w.Body.String(), test.want) || (w.Code == http.StatusOK) != (test.want == `"revert"`) {
			t.Errorf("%+v: %d %s", test, w.Code, w.Body)
		}
	}
}
