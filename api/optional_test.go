package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
)

// TestNodeWithoutOptionalMethods: a Server of a Node that has only the methods of the interface says
// what it cannot do, and answers the other paths as usual.
func TestNodeWithoutOptionalMethods(t *testing.T) {
	server := httptest.NewServer(newMux(struct{ Node }{fake.Node{State: fake.Well()}}, nil))
	defer server.Close()
	c := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	if _, err := c.Rehearse(t.Context(), ""); err == nil || !strings.Contains(err.Error(), "method Rehearse") {
		t.Errorf("rehearse: %v", err)
	}
	if _, err := c.Handover(t.Context(), "lb-2"); err == nil || !strings.Contains(err.Error(), "method Handover") {
		t.Errorf("handover: %v", err)
	}
	if _, err := c.Delete(t.Context(), "flows", "00"); err == nil || !strings.Contains(err.Error(), "methods Put, Delete and Load") {
		t.Errorf("delete: %v", err)
	}
	if _, err := c.Merge(t.Context(), "lb-2"); err == nil || !strings.Contains(err.Error(), "does not merge clusters") {
		t.Errorf("merge: %v", err)
	}
	for path, want := range map[string]int{"/v1/rehearsal": http.StatusNotImplemented, "/v1/status": http.StatusOK, "/fitz": http.StatusOK, "/metrics": http.StatusOK} {
		r, err := server.Client().Get(server.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != want {
			t.Errorf("%s: %s, want %d", path, r.Status, want)
		}
	}
}
