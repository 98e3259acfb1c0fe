package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// agentAt serves h with the clock of the golden files, and returns its address.
func agentAt(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", fake.Now().Format(http.TimeFormat))
		h.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestAskTables(t *testing.T) {
	alone := fake.Well()
	alone.Members = alone.Members[:1]
	alone.Encrypted = true
	well := alone
	well.Members = fake.Well().Members
	for name, status := range map[string]node.Status{"sick": fake.Sick(), "well": well, "alone": alone} {
		at := agentAt(t, newMux(fake.Node{State: status}))
		for _, command := range []string{"members", "maps", "status"} {
			r, code := invoke(t, nil, command, "--http", at), 0
			if command == "status" && !status.InSync {
				code = 1
			}
			if r.code != code || r.stderr != "" {
				t.Errorf("%s: code %d, stderr %s", command, r.code, r.stderr)
			}
			golden(t, command+"-"+name+".txt", r.stdout)
		}
	}
}

func TestAskJSONIsTheAgentsAnswer(t *testing.T) {
	n := fake.Node{State: fake.Well()}
	at := agentAt(t, newMux(n))
	for _, name := range []string{"members", "maps", "status"} {
		wantResult(t, invoke(t, []string{"MAPGOSSIP_HTTP=" + at, "MAPGOSSIP_OUTPUT=json"}, name), result{0, answerOf(t, newMux(n), "/v1/"+name), ""})
	}
}

func TestAskOverUnixSocket(t *testing.T) {
	at := api.Endpoint{Network: "unix", Address: filepath.Join(t.TempDir(), "s")}
	listener, err := at.Listen("http")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(newMux(fake.Node{State: fake.Well()}))
	server.Listener.Close()
	server.Listener = listener
	server.Start()
	defer server.Close()
	if r := invoke(t, nil, "maps", "--http", at.String()); r.code != 0 || !strings.Contains(r.stdout, "flows") {
		t.Errorf("%+v", r)
	}
}

func TestAskFaults(t *testing.T) {
	nobody := freePort(t) // no agent gets this address
	text := func(code int, body string) string {
		return agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			fmt.Fprint(w, body)
		}))
	}
	const hint = "is 'mapgossip agent' running on this host? If so, pass its address with --http"
	for _, test := range []struct{ at, stderr string }{
		{nobody, "no agent answers (ADDR: connection refused): " + hint},
		{"unix:/nonexistent/s", "no agent answers (ADDR: no such file or directory): " + hint},
		{text(200, "<html>"), "the program at ADDR is no mapgossip agent: pass an agent's address with --http"},
		{text(404, `{"error":"no such path"}`), "no such path"},
		{text(502, `[]`), "the agent at ADDR answered 502 Bad Gateway"},
		{text(200, `{"maps":7}`), "read answer of agent at ADDR: json: cannot unmarshal number into Go struct field Maps.maps of type []status.MapStatus: is it of another version?"},
		{agentAt(t, newMux(fake.Node{Err: node.ErrStopped})), "node has stopped"},
		{agentAt(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })), "the agent at ADDR hung up: is it just stopping?"},
	} {
		want := "mapgossip: " + strings.ReplaceAll(test.stderr, "ADDR", test.at) + "\n"
		wantResult(t, invoke(t, nil, "maps", "--http", test.at), result{1, "", want})
	}
	var stdout, stderr strings.Builder
	if code := run(cancelled(t), []string{"maps", "--http", nobody}, nil, testPlaces(), &stdout, &stderr); code != 1 || stderr.String() != "mapgossip: interrupted before the agent at "+nobody+" answered\n" {
		t.Errorf("interrupted: %d %s", code, stderr.String())
	}
}
