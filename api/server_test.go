package api

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/node"
)

// calledByRoot makes s take each caller for root, because a request without a socket has no user.
func calledByRoot(s *Server) *Server {
	s.callerOf = func(*http.Request) access.Caller { return access.Caller{Known: true} }
	return s
}

// newMux returns the HTTP handler of an agent around n, whose callers are all root.
func newMux(n Node, leaving <-chan struct{}) http.Handler {
	return calledByRoot(NewServer(n, leaving, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler))).Handler
}

// get sends a request as root does over an address other than loopback.
func get(t *testing.T, n Node, method, path string) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	newMux(n, nil).ServeHTTP(w, httptestRequest(t, method, path))
	return w
}

// here sends a request as a command on the agent's own host does.
func here(t *testing.T, n Node, method, path, body string) *httptest.ResponseRecorder {
	t.Helper()
	overSocket := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})
	r := httptest.NewRequestWithContext(overSocket, method, path, strings.NewReader(body))
	r.RemoteAddr, r.Host = "@", clientHost
	w := httptest.NewRecorder()
	newMux(n, nil).ServeHTTP(w, r)
	return w
}

func TestHTTPAnswers(t *testing.T) {
	sick, well := fake.Node{State: fake.Sick()}, fake.Node{State: fake.Well()}
	stopped := fake.Node{Err: node.ErrStopped}
	const json, lines = "application/json", "application/x-ndjson"
	const entry = "/v1/maps/flows/entries/01bb0600"
	for _, test := range []struct {
		name, path string
		node       Node
		code       int
		kind       string
	}{
		{"index.txt", "/index.txt", well, 200, "text/plain; charset=utf-8"},
		{"healthz.json", "/healthz", well, 200, json},
		{"healthz-sick.json", "/healthz", sick, 503, json},
		{"readyz.json", "/readyz", well, 200, json},
		{"readyz-sick.json", "/readyz", sick, 503, json},
		{"fitz.json", "/fitz", well, 200, json},
		{"fitz-sick.json", "/fitz", sick, 503, json},
		{"members.json", "/v1/members", sick, 200, json},
		{"members-none.json", "/v1/members", stopped, 200, json},
		{"maps.json", "/v1/maps", sick, 200, json},
		{"maps-none.json", "/v1/maps", fake.Node{}, 200, json},
		{"map.json", "/v1/maps/flows", sick, 200, json},
		{"unknown-map.json", "/v1/maps/none", sick, 404, json},
		{"status.json", "/v1/status", sick, 200, json},
		{"entry.json", entry, sick, 200, json},
		{"entry.json", "/v1/maps/flows/entries/port=443,proto=6%2Ftcp", sick, 200, json},
		{"unknown-key.json", "/v1/maps/flows/entries/00000000", sick, 404, json},
		{"malformed-key.json", "/v1/maps/flows/entries/0g", sick, 400, json},
		{"unknown-map.json", "/v1/maps/none/entries/00", sick, 404, json},
		{"held.json", entry + "/members", sick, 200, json},
		{"malformed-key.json", "/v1/maps/flows/entries/0g/members", sick, 400, json},
		{"entries.ndjson", "/v1/maps/flows/entries", sick, 200, lines},
		{"entries-tombstones.ndjson", "/v1/maps/flows/entries?tombstones=1", sick, 200, lines},
		{"malformed-tombstones.json", "/v1/maps/flows/entries?tombstones=maybe", sick, 400, json},
		{"unknown-map.json", "/v1/maps/none/entries", sick, 404, json},
		{"unknown-map.json", "/v1/maps/none/watch", sick, 404, json},
		{"search.json", "/v1/maps/flows/search?q=port=443", sick, 200, json},
		{"unknown-map.json", "/v1/maps/none/search", sick, 404, json},
		{"diff.ndjson", "/v1/maps/flows/diff?member=lb-3", sick, 200, lines},
		{"unknown-member.json", "/v1/maps/flows/diff?member=lb-9", sick, 404, json},
		{"no-member.json", "/v1/maps/flows/diff", sick, 400, json},
		{"rehearsal.json", "/v1/rehearsal", sick, 200, json},
		{"convergence.json", "/v1/convergence", sick, 200, json},
		{"keys.json", "/v1/keys", sick, 200, json},
		{"stopped.json", "/v1/maps", stopped, 503, json},
		{"stopped.json", "/v1/maps/flows", stopped, 503, json},
		{"stopped.json", "/v1/maps/flows/entries", stopped, 503, json},
		{"stopped.json", "/v1/maps/flows/watch", stopped, 503, json},
		{"stopped.json", "/v1/status", stopped, 503, json},
		{"stopped.json", "/v1/convergence", stopped, 503, json},
		{"stopped.json", "/v1/keys", stopped, 503, json},
		{"not-found.json", "/v1/nothing", well, 404, json},
		{"not-found.json", "/v1/maps/", well, 404, json},
	} {
		w := get(t, test.node, http.MethodGet, test.path)
		if w.Code != test.code || w.Header().Get("Content-Type") != test.kind || w.Header().Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s (%s): %d %s, want %d %s", test.path, test.name, w.Code, w.Header(), test.code, test.kind)
		}
		golden(t, test.name, w.Body.String())
		if path, is := strings.CutPrefix(test.path, "/v1/"); is { // where the API was first
			if first := get(t, test.node, http.MethodGet, "/debug/"+path); first.Code != w.Code || first.Body.String() != w.Body.String() {
				t.Errorf("/debug/%s does not answer as %s: %d %s", path, test.path, first.Code, first.Body)
			}
		}
	}
}

func TestHTTPChanges(t *testing.T) {
	sick, stopped := fake.Node{State: fake.Sick()}, fake.Node{Err: node.ErrStopped}
	key := base64.StdEncoding.EncodeToString(make([]byte, 32)) + "\n"
	for _, test := range []struct {
		name, path, body string
		node             Node
		code             int
	}{
		{"scan.json", "/v1/maps/flows/scan", "", sick, 200},
		{"unknown-map.json", "/v1/maps/none/scan", "", sick, 404},
		{"takeover.json", "/v1/roles/active?map=flows", "", sick, 200},
		{"standby.json", "/v1/roles/standby", "", sick, 200},
		{"unknown-map.json", "/v1/roles/active?map=flows&map=none", "", sick, 404},
		{"not-found.json", "/v1/roles/boss", "", sick, 404},
		{"sync.json", "/v1/sync", "", sick, 200},
		{"leave.json", "/v1/leave", "", sick, 200},
		{"keys.json", "/v1/keys/install", key, sick, 200},
		{"malformed-base64.json", "/v1/keys/install", "a key", sick, 400},
		{"malformed-size.json", "/v1/keys/install", "AAAA", sick, 400},
		{"too-long.json", "/v1/keys/install", strings.Repeat("A", maxBodyBytes+1), sick, 400},
		{"keys.json", "/v1/keys/8899aabbccddeeff/use", "", sick, 200},
		{"key-refused.json", "/v1/keys/0000000000000000/use", "", sick, 409},
		{"keys.json", "/v1/keys/8899aabbccddeeff/remove", "", sick, 200},
		{"stopped.json", "/v1/sync", "", stopped, 503},
		{"stopped.json", "/v1/maps/flows/scan", "", stopped, 503},
		{"stopped.json", "/v1/keys/install", key, stopped, 503},
	} {
		w := here(t, test.node, http.MethodPost, test.path, test.body)
		if w.Code != test.code || w.Header().Get("Content-Type") != "application/json" {
			t.Errorf("%s (%s): %d, want %d", test.path, test.name, w.Code, test.code)
		}
		golden(t, test.name, w.Body.String())
		if first := here(t, test.node, http.MethodPost, strings.Replace(test.path, "/v1/", "/debug/", 1), test.body); first.Code != test.code {
			t.Errorf("%s as /debug/: %d, want %d", test.path, first.Code, test.code)
		}
		if w := here(t, test.node, http.MethodGet, test.path, ""); w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "POST" {
			t.Errorf("GET %s: %d, Allow %q", test.path, w.Code, w.Header().Get("Allow"))
		}
	}
}

// TestJSONNames checks the names that other documents promise.
func TestJSONNames(t *testing.T) {
	for path, names := range map[string]string{
		"members": "node name addr state self boot_id version in_sync last_sync clock_offset_ms rtt_ms",
		"maps":    "name target id type key_bytes value_bytes max_entries capture direction entries tombstones digest pending_apply bound error",
	} {
		var a map[string][]map[string]any
		if err := json.Unmarshal(get(t, fake.Node{State: fake.Sick()}, http.MethodGet, "/v1/"+path).Body.Bytes(), &a); err != nil {
			t.Fatal(err)
		}
		for _, name := range strings.Fields(names) {
			if _, ok := a[path][0][name]; !ok {
				t.Errorf("/v1/%s has no %s", path, name)
			}
		}
	}
}

func TestHTTPMethods(t *testing.T) {
	for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions, "BREW"} {
		w := get(t, fake.Node{}, method, "/v1/maps")
		if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "GET, HEAD" {
			t.Errorf("%s: %d, Allow %q", method, w.Code, w.Header().Get("Allow"))
		}
	}
	if w := get(t, fake.Node{}, http.MethodHead, "/v1/maps"); w.Code != http.StatusOK {
		t.Errorf("HEAD: %d", w.Code)
	}
}

func TestNotReadyWhileLeaving(t *testing.T) {
	leaving := make(chan struct{})
	close(leaving)
	w := httptest.NewRecorder()
	newMux(fake.Node{State: fake.Well()}, leaving).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "leaving the cluster") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// waitingNode never answers.
type waitingNode struct{ fake.Node }

func (waitingNode) Maps(ctx context.Context) ([]node.MapStatus, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestHTTPGivesUpWithItsClient(t *testing.T) {
	w := httptest.NewRecorder()
	newMux(waitingNode{}, nil).ServeHTTP(w, httptest.NewRequestWithContext(cancelled(t), http.MethodGet, "/v1/maps", nil))
	if w.Code != http.StatusServiceUnavailable {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestServerIsBounded(t *testing.T) {
	var logged bytes.Buffer
	at := Endpoint{"tcp", "127.0.0.1:0"}
	listener, err := at.Listen("http")
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(&logged, nil))
	server := NewServer(fake.Node{}, nil, func() {}, Config{}, fake.Now, log)
	served := make(chan struct{})
	go func() { defer close(served); server.Run(listener) }()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprintf("http://%s/", listener.Addr()), nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Large", strings.Repeat("x", maxHeaderBytes+8<<10))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("a header of 24 KiB: %s, want 431", response.Status)
	}
	if server.ReadHeaderTimeout == 0 || server.ReadTimeout == 0 || server.WriteTimeout <= answerTimeout || server.IdleTimeout == 0 {
		t.Error("a timeout is missing, or too short to answer")
	}
	server.Close()
	<-served
	if logged.Len() > 0 {
		t.Errorf("an orderly stop was logged: %s", &logged)
	}
}
