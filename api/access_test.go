package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

const strangerUID = 47110

// ownedBy gives a new socket to a user.
func ownedBy(uid int) func(string, string, syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return err
	}
}

// sendAs sends a request, such as "GET /", from a socket of the user.
func sendAs(t *testing.T, uid int, to net.Addr, request string) net.Conn {
	t.Helper()
	conn, err := (&net.Dialer{Control: ownedBy(uid)}).Dial(to.Network(), to.String())
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n\r\n", request)
	return conn
}

func TestRouteLevels(t *testing.T) {
	need.Root(t)
	s := NewServer(fake.Node{State: fake.Well()}, nil, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler))
	server := httptest.NewServer(s.Handler)
	defer server.Close()
	for _, c := range []struct {
		method, paths string
		public        bool
	}{
		{"GET", "/ /healthz /readyz /fitz /metrics /v1/status /v1/overview /v1/members /v1/maps /v1/maps/flows /v1/convergence /v1/keys /v1/config", true},
		{"GET", "/v1/maps/m/entries /debug/maps/m/entries /v1/maps/m/entries/00 /v1/maps/m/entries/00/members /v1/maps/m/entries/00/8 " +
			"/v1/maps/m/entries/00/history /v1/maps/m/entries/00/8/history /v1/maps/m/entries/00/8/members /v1/maps/m/search /v1/maps/m/watch /v1/maps/m/recent /v1/maps/m/diff /v1/rehearsal /v1/survey /debug/pprof/cmdline", false},
		{"POST", "/v1/maps/m/scan /v1/roles/active /v1/members/a/handover /v1/sync /v1/leave /debug/leave /v1/members/a/remove /v1/clusters/a/merge", false},
		{"POST", "/v1/maps/m/put /v1/maps/m/delete /v1/maps/m/load /v1/maps/m/undo /debug/maps/m/load", false},
		{"POST", "/v1/keys/install /debug/keys/install /v1/keys/00/use /v1/keys/00/remove", false},
	} {
		for operators, admitted := range map[string]bool{"": c.public, "root": c.public, fmt.Sprint(strangerUID): true} {
			s.SetConfig(Config{Operators: strings.Fields(operators)})
			for path := range strings.FieldsSeq(c.paths) {
				for uid, want := range map[int]bool{0: true, strangerUID: admitted} {
					conn := sendAs(t, uid, server.Listener.Addr(), c.method+" "+path)
					line, err := bufio.NewReader(conn).ReadString('\n')
					conn.Close()
					if err != nil || strings.Contains(line, "403") == want {
						t.Errorf("%s by user %d, operators %q: %q, %v", path, uid, operators, line, err)
					}
				}
			}
		}
	}
}

// A foreign name that resolves to this host must not get the rights of an operator's browser.
func TestOperatorMustNameThisHost(t *testing.T) {
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(fake.Node{}, nil, func() {}, Config{HTTP: "lb-1.example:7947", HTTPHosts: []string{"maps.example"}}, fake.Now, slog.New(slog.DiscardHandler))
	root := func() access.Caller { return access.Caller{Known: true} }
	policy := access.NewPolicy(nil)
	for host, want := range map[string]bool{
		"192.0.2.1:7947": true, "[2001:db8::1]:7947": true, "[2001:db8::1]": true, clientHost: true,
		own: true, strings.ToUpper(own) + ".:7947": true, "lb-1.example:7947": true, "maps.example:7947": true,
		"evil.example:7947": false, own + ".evil.example": false, "192.0.2.1.evil.example": false, "": false,
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.RemoteAddr, r.Host = "192.0.2.1:99", host
		if err := s.admit(policy, access.Content, r, root); (err == nil) != want || !want && !strings.Contains(err.Error(), "http-host") {
			t.Errorf("host %q: %v", host, err)
		}
		if err := s.admit(policy, access.Public, r, root); err != nil {
			t.Errorf("host %q, where the user does not matter: %v", host, err)
		}
	}
}

// logLines passes on each line of a log.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// TestCommandLog: the log names each caller. A client that closes at once is unknown, though the
// kernel may list its socket as root's.
func TestCommandLog(t *testing.T) {
	need.Root(t)
	port, socket := Endpoint{"tcp", "127.0.0.1:0"}, Endpoint{"unix", filepath.Join(t.TempDir(), "s")}
	for _, c := range []struct {
		at            Endpoint
		uid           int
		closes        bool
		verdict, user string
	}{
		{port, 0, false, "received", "root"},
		{socket, 0, false, "received", "root"},
		{port, strangerUID, false, "denied", "47110"},
		{port, strangerUID, true, "denied", "unknown"},
	} {
		listener, err := c.at.Listen("http")
		if err != nil {
			t.Fatal(err)
		}
		conn := sendAs(t, c.uid, listener.Addr(), "POST /v1/keys/secret/use")
		if c.closes {
			conn.Close()
		}
		log := make(logLines, 8)
		s := NewServer(fake.Node{}, nil, func() {}, Config{}, fake.Now, slog.New(slog.NewTextHandler(log, nil)))
		go s.Run(listener)
		want := fmt.Sprintf(`msg="command %s" command="POST /v1/keys/{fingerprint}/use" user=%s`, c.verdict, c.user)
		if line := <-log; !strings.Contains(line, want) {
			t.Errorf("%+v: %s", c, line)
		}
		conn.Close()
		s.Stop()
	}
}

// reloadingNode calls reload after each change.
type reloadingNode struct {
	fake.Node
	reload func()
}

func (n reloadingNode) Follow(ctx context.Context, name string, fn func(node.Change) error) error {
	return n.Node.Follow(ctx, name, func(c node.Change) error {
		defer n.reload()
		return fn(c)
	})
}

func TestReloadEndsWatch(t *testing.T) {
	need.Root(t)
	var s *Server
	n := reloadingNode{fake.Node{State: fake.Well()}, func() { s.SetConfig(Config{}) }}
	s = NewServer(n, nil, func() {}, Config{Operators: []string{fmt.Sprint(strangerUID)}}, fake.Now, slog.New(slog.DiscardHandler))
	server := httptest.NewServer(s.Handler)
	defer server.Close()
	conn := sendAs(t, strangerUID, server.Listener.Addr(), "GET /v1/maps/flows/watch")
	defer conn.Close()
	text, _ := io.ReadAll(conn) // The agent cuts the connection.
	if strings.Count(string(text), "event: change") != 1 || !strings.Contains(string(text), "is not an operator") {
		t.Errorf("%s", text)
	}
}

// A command that reaches the agent by the host's own address looks like one from another host, so
// the refusal must help both.
func TestCommandOverOtherAddressNamesRemedy(t *testing.T) {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	r.RemoteAddr, r.Host = "192.0.2.1:99", clientHost
	if err := fromHere(r); err == nil || !strings.Contains(err.Error(), "leave out --http") {
		t.Errorf("%v, want a refusal with the remedy", err)
	}
}
