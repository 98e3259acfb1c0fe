package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

type rolledOutNode struct{ fake.Node }

func (rolledOutNode) ReadyForRollout(context.Context) (bool, []string) { return true, nil }

// TestReadyForRollout: only the query changes the answer of /readyz.
func TestReadyForRollout(t *testing.T) {
	full := fake.Node{State: node.Status{NotReady: []string{"map flows: map is full"}}}
	left := make(chan struct{})
	close(left)
	for _, test := range []struct {
		name, path string
		node       Node
		leaving    chan struct{}
		want       int
	}{
		{"with the query", "/readyz?rollout", rolledOutNode{full}, nil, http.StatusOK},
		{"without the query", "/readyz", rolledOutNode{full}, nil, http.StatusServiceUnavailable},
		{"leaving", "/readyz?rollout", rolledOutNode{full}, left, http.StatusServiceUnavailable},
	} {
		w := httptest.NewRecorder()
		newMux(test.node, test.leaving).ServeHTTP(w, httptest.NewRequest(http.MethodGet, test.path, nil))
		if w.Code != test.want {
			t.Errorf("%s: %d %s, want %d", test.name, w.Code, w.Body, test.want)
		}
	}
}
