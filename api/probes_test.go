package api

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestProbes: other hosts get /metrics, /healthz, /readyz and /fitz under any name of this
// host, and nothing else.
func TestProbes(t *testing.T) {
	left := false
	server := NewServer(fake.Node{State: node.Status{Ready: true, Unhealthy: []string{"the disk is full"}}}, nil, func() { left = true }, Config{}, fake.Now, slog.New(slog.DiscardHandler))
	for _, test := range []struct {
		method, path string
		code         int
		body         string
	}{
		{http.MethodGet, "/metrics", 200, "\nmapgossip_up "},
		{http.MethodGet, "/healthz", 503, "the disk is full"},
		{http.MethodGet, "/readyz", 200, `"ok": true`},
		{http.MethodHead, "/readyz", 200, ""},
		{http.MethodGet, "/fitz", 200, `"ok": true`},
		{http.MethodPost, "/readyz", 405, "GET and HEAD"},
		{http.MethodGet, "/", 404, "everything else is at --http"},
		{http.MethodGet, "/index.txt", 404, ""},
		{http.MethodGet, "/debug/maps", 404, ""},
		{http.MethodGet, "/debug/config", 404, ""},
		{http.MethodGet, "/debug/pprof/", 404, ""},
		{http.MethodGet, "/metrics/..%2fdebug/status", 404, ""},
		{http.MethodPost, "/debug/leave", 404, ""},
	} {
		for _, from := range []string{"127.0.0.1:99", "198.51.100.7:99"} {
			r := httptest.NewRequestWithContext(t.Context(), test.method, "http://lb-1.example:7948"+test.path, nil)
			r.RemoteAddr = from
			w := httptest.NewRecorder()
			server.probes.Handler.ServeHTTP(w, r)
			if w.Code != test.code || !strings.Contains(w.Body.String(), test.body) {
				t.Errorf("%s %s from %s: %d %.200s, want %d with %s", test.method, test.path, from, w.Code, w.Body, test.code, test.body)
			}
		}
	}
	if left {
		t.Error("the agent left")
	}
}

// TestProbesWithoutProgram: both listeners agree that a map has lost its program.
func TestProbesWithoutProgram(t *testing.T) {
	s := fake.Well()
	s.Findings = status.Findings{finding.ProgramGone("flows")}
	server := NewServer(fake.Node{State: s}, nil, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler))
	for listener, handler := range map[string]http.Handler{"http": server.Handler, "metrics": server.probes.Handler} {
		for path, want := range map[string]struct {
			code int
			body string
		}{
			"/fitz":                     {503, "no program uses it"},
			"/fitz?program=0":           {200, ""},
			"/fitz?map=flows":           {200, ""},
			"/fitz?map=flows&program=1": {503, "no program uses it"},
			"/fitz?program=perhaps":     {400, "want 0 or 1"},
		} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1"+path, nil))
			if w.Code != want.code || !strings.Contains(w.Body.String(), want.body) {
				t.Errorf("%s at %s: %d %.200s, want %+v", path, listener, w.Code, w.Body, want)
			}
		}
	}
}
