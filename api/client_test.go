package api

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// agentOn serves a fake agent at an endpoint.
func agentOn(t *testing.T, at Endpoint, n node.Status) Endpoint {
	t.Helper()
	listener, err := at.Listen("http")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(newMux(fake.Node{State: n}, nil))
	server.Listener.Close()
	server.Listener = listener
	server.Start()
	t.Cleanup(server.Close)
	if at.Network == "tcp" {
		at.Address = listener.Addr().String()
	}
	return at
}

func TestClientErrorsMatchThoseOfTheNode(t *testing.T) {
	c := Client{At: []Endpoint{agentOn(t, Endpoint{"tcp", "127.0.0.1:0"}, fake.Well())}}
	_, err := c.Entry(t.Context(), "none", "0x01")
	if !errors.Is(err, node.ErrUnknownMap) || errors.Is(err, node.ErrUnknownKey) {
		t.Errorf("an unknown map: %v", err)
	}
	_, err = c.Entry(t.Context(), "flows", "ffffffff")
	if !errors.Is(err, node.ErrUnknownKey) || errors.Is(err, node.ErrUnknownMap) {
		t.Errorf("an unknown key: %v", err)
	}
}

// TestClientFindsTheAgent: of several endpoints, the first one where an agent listens
// answers. If none does, the error names them all, and the way out.
func TestClientFindsTheAgent(t *testing.T) {
	nobody, err := Endpoint{"tcp", "127.0.0.1:0"}.Listen("http")
	if err != nil {
		t.Fatal(err)
	}
	closed := Endpoint{"tcp", nobody.Addr().String()}
	nobody.Close()
	socket := Endpoint{"unix", filepath.Join(t.TempDir(), "http.sock")}
	c := Client{At: []Endpoint{closed, socket}}

	_, err = c.Status(t.Context())
	want := fmt.Sprintf("no agent answers (%s: connection refused, and %s: no such file or directory): %s", closed, socket, askWhere)
	if err == nil || err.Error() != want {
		t.Errorf("error %v\nwant  %s", err, want)
	}

	agentOn(t, socket, fake.Well())
	if a, err := c.Status(t.Context()); err != nil || a.From != socket || !a.Value.InSync {
		t.Errorf("by the socket: %+v, %v", a, err)
	}
	c.At = append([]Endpoint{agentOn(t, Endpoint{"tcp", "127.0.0.1:0"}, fake.Sick())}, c.At...)
	if a, err := c.Status(t.Context()); err != nil || a.From != c.At[0] || a.Value.InSync {
		t.Errorf("by the first endpoint: %+v, %v", a, err)
	}
}

// TestClientOfThisHost: the zero Client looks where the program and the shipped systemd unit
// let an agent listen.
func TestClientOfThisHost(t *testing.T) {
	places := Client{}.places()
	if len(places) != 2 || places[0].String() != DefaultHTTP {
		t.Fatalf("%v", places)
	}
	config, err := os.ReadFile("../deploy/agent.yaml") // of the unit
	if err != nil {
		t.Fatal(err)
	}
	if want := "\nhttp: " + places[1].String() + "\n"; !strings.Contains(string(config), want) {
		t.Errorf("deploy/agent.yaml has no %s", want)
	}
}

// TestFeedStalls: a feed fails when the agent falls silent, also after it has sent
// something.
func TestFeedStalls(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/row" {
			fmt.Fprintln(w, `{"key":"00"}`)
			w.(http.Flusher).Flush()
		}
		<-r.Context().Done()
	}))
	defer server.Close()
	c := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	if _, err := c.follow(t.Context(), "/silence", 300*time.Millisecond); err == nil || !strings.Contains(err.Error(), "no answer in time") {
		t.Errorf("%v", err)
	}
	rows, err := c.follow(t.Context(), "/row", patience)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.close()
	rows.stall = 300 * time.Millisecond // from the first row on
	if line, err := rows.next(); err != nil || string(line) != `{"key":"00"}` {
		t.Fatalf("%s %v", line, err)
	}
	if _, err := rows.next(); err == nil || !strings.Contains(err.Error(), "no answer in time") {
		t.Errorf("%v", err)
	}
}

// TestDefaultPlaces: where commands look for an agent.
func TestDefaultPlaces(t *testing.T) {
	var got []string
	for _, at := range (Client{}).places() {
		got = append(got, at.String())
	}
	if want := []string{"127.0.0.1:7947", "unix:/run/mapgossip/http.sock"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// TestClientFit: a no of /fitz is an answer, and no error.
func TestClientFit(t *testing.T) {
	s := fake.Well()
	s.Findings = status.Findings{finding.ProgramGone("flows")}
	server := httptest.NewServer(newMux(fake.Node{State: s}, nil))
	defer server.Close()
	c := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	if a, err := c.Fit(t.Context(), nil, true); err != nil || a.Value.OK || len(a.Value.Reasons) != 1 {
		t.Errorf("with the programs: %+v, %v", a.Value, err)
	}
	if a, err := c.Fit(t.Context(), []string{"flows"}, false); err != nil || !a.Value.OK {
		t.Errorf("without the programs: %+v, %v", a.Value, err)
	}
	a, err := c.Status(t.Context())
	if fit, _ := a.Value.Findings.Verdict(status.Unfit); err != nil || fit {
		t.Errorf("the findings are %+v: %v", a.Value.Findings, err)
	}
}
