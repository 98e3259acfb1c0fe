package api

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// handing is a Node that hands over to lb-2 only.
type handing struct{ fake.Node }

func (handing) Handover(_ context.Context, member string) (node.HandoverReport, error) {
	if member != "lb-2" {
		return node.HandoverReport{}, errors.New(member + " is not fit")
	}
	return node.HandoverReport{To: member}, nil
}

// TestHandoverRoute: only this host can ask for a handover, and a refusal is a conflict.
func TestHandoverRoute(t *testing.T) {
	for name, test := range map[string]struct {
		method, member, remote, origin string
		code                           int
	}{
		"here":         {"POST", "lb-2", "127.0.0.1:99", "", 200},
		"refused":      {"POST", "lb-3", "127.0.0.1:99", "", 409},
		"another host": {"POST", "lb-2", "192.0.2.1:99", "", 403},
		"another site": {"POST", "lb-2", "127.0.0.1:99", "https://other.example", 403},
		"not by GET":   {"GET", "lb-2", "127.0.0.1:99", "", 405},
	} {
		r := httptest.NewRequestWithContext(t.Context(), test.method, "/v1/members/"+test.member+"/handover", nil)
		r.RemoteAddr, r.Host = test.remote, "localhost:7947"
		if test.origin != "" {
			r.Header.Set("Origin", test.origin)
		}
		w := httptest.NewRecorder()
		if newMux(handing{}, nil).ServeHTTP(w, r); w.Code != test.code {
			t.Errorf("%s: %d %s, want %d", name, w.Code, w.Body, test.code)
		}
	}
}
