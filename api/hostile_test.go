package api

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// TestClientsThatNeverSend: the server disconnects each of them after its timeout.
func TestClientsThatNeverSend(t *testing.T) {
	const head = " / HTTP/1.1\r\nHost: localhost\r\n"
	for name, test := range map[string]struct {
		text  string
		after time.Duration
	}{
		"nothing":                  {"", headerTimeout},
		"half a header":            {"GET" + head, headerTimeout},
		"half a key":               {"POST /v1/keys/install HTTP/1.1\r\nHost: localhost\r\nContent-Length: 44\r\n\r\nAAAA", readTimeout},
		"half the body of a scan":  {"POST /v1/maps/flows/scan HTTP/1.1\r\nHost: localhost\r\nContent-Length: 44\r\n\r\nAAAA", readTimeout},
		"half the body of a watch": {"GET " + watchPath + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 44\r\n\r\nAAAA", readTimeout},
		"no second request":        {"GET" + head + "\r\n", idleTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			served(t, sourceNode{}, func(t *testing.T, l *wire, s *Server) {
				begun := time.Now()
				c := l.dial("127.0.0.1:99")
				defer c.Close()
				_, _ = io.WriteString(c, test.text)
				_, _ = io.Copy(io.Discard, c)
				if took := time.Since(begun); took > test.after+time.Second {
					t.Errorf("hung up on after %s, want %s", took, test.after)
				}
				synctest.Wait()
				if s.load.connections.count() != 0 {
					t.Errorf("%d connections are left", s.load.connections.count())
				}
			})
		})
	}
}

// TestConnectionsAreShared: a host that opens a thousand connections gets 64. Other hosts
// get theirs, and this host always gets through.
func TestConnectionsAreShared(t *testing.T) {
	served(t, fake.Node{}, func(t *testing.T, l *wire, s *Server) {
		var all []net.Conn
		open := func(n int, from string) {
			for range n {
				all = append(all, l.dial(from))
			}
			synctest.Wait()
		}
		open(1000, "192.0.2.1:99")
		if got := s.load.connections.count(); got != maxHostConnections {
			t.Errorf("one host has %d connections, want %d", got, maxHostConnections)
		}
		for i := range 1000 { // all of one network
			open(1, fmt.Sprintf("[2001:db8::%x]:99", i+1))
		}
		if got := s.load.connections.count(); got != 2*maxHostConnections {
			t.Errorf("a host and an IPv6 network have %d connections, want %d", got, 2*maxHostConnections)
		}
		for i := range 100 {
			open(1, fmt.Sprintf("198.51.100.%d:99", i))
		}
		if got := s.load.connections.count(); got != maxOthersConnections {
			t.Errorf("other hosts have %d connections, want %d", got, maxOthersConnections)
		}
		if c, response := l.request(t, http.MethodGet, "/healthz"); response.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("this host: %s", response.Status)
		} else {
			c.Close()
			synctest.Wait()
		}
		open(1000, "127.0.0.1:99")
		if got := s.load.connections.count(); got != maxConnections {
			t.Errorf("%d connections, want %d", got, maxConnections)
		}
		for _, c := range all {
			c.Close()
		}
		synctest.Wait()
		if s.load.connections.count() != 0 {
			t.Errorf("%d connections are left", s.load.connections.count())
		}
	})
}

// use is what the process needs at one moment.
type use struct {
	goroutines int
	heapBytes  uint64
}

func used() use {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return use{runtime.NumGoroutine(), m.HeapAlloc}
}

// TestEntriesInBoundedMemory: the server sends 200 000 entries of 250 bytes with less
// than a tenth of that in memory.
func TestEntriesInBoundedMemory(t *testing.T) {
	const chunks, chunk = 50, 4000
	before, most := used(), use{}
	n := sourceNode{ended: make(chan error, 1), entries: func(fn func([]node.Entry) error) error {
		for i := range chunks {
			entries := make([]node.Entry, chunk)
			for j := range entries {
				entries[j] = fake.Entry()
			}
			if err := fn(entries); err != nil {
				return err
			}
			if i%10 == 9 {
				most.heapBytes = max(most.heapBytes, used().heapBytes)
			}
		}
		return nil
	}}
	l := newWire()
	_, end := serveOn(l, n)
	defer end()
	c, response := l.request(t, http.MethodGet, "/v1/maps/flows/entries")
	defer c.Close()
	lines, bytes := 0, 0
	for scanner := bufio.NewScanner(response.Body); scanner.Scan(); lines++ {
		bytes += len(scanner.Bytes())
	}
	<-n.ended
	t.Logf("%d entries in %d bytes; heap %d KiB before, %d KiB at most", lines, bytes, before.heapBytes>>10, most.heapBytes>>10)
	if lines != chunks*chunk || most.heapBytes > before.heapBytes+4<<20 {
		t.Errorf("%d lines, heap grew from %d to %d bytes", lines, before.heapBytes, most.heapBytes)
	}
}

// TestAccess: what other hosts, other names and other sites may ask for.
func TestAccess(t *testing.T) {
	const status, sync, profile = "/v1/status", "/v1/sync", "/debug/pprof/cmdline"
	site := func(mode string) http.Header {
		return http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {mode}}
	}
	for _, test := range []struct {
		method, path, remote, host string
		header                     http.Header
		code                       int
	}{
		{"GET", status, "127.0.0.1:99", "localhost:7947", nil, 200},
		{"GET", status, "[::1]:99", "[::1]", nil, 200},
		{"GET", status, "[::ffff:127.0.0.1]:99", "127.0.0.1", nil, 200},
		{"GET", status, "192.0.2.1:99", "lb-1.example:7947", nil, 200},
		{"GET", status, "127.0.0.1:99", "evil.example:7947", nil, 403},
		{"GET", status, "127.0.0.1:99", "192.0.2.1:7947", nil, 403},
		{"GET", status, "127.0.0.1:99", "", nil, 403},
		{"GET", status, "192.0.2.1:99", "lb-1.example", site("no-cors"), 403},
		{"GET", status, "127.0.0.1:99", "localhost", site("navigate"), 200},
		{"POST", sync, "127.0.0.1:99", "localhost", nil, 200},
		{"POST", sync, "127.0.0.1:99", "localhost", site("navigate"), 403},
		{"POST", sync, "127.0.0.1:99", "localhost", http.Header{"Origin": {"https://evil.example"}}, 403},
		{"POST", sync, "127.0.0.1:99", "localhost", http.Header{"Origin": {"http://localhost"}}, 200},
		{"POST", sync, "192.0.2.1:99", "localhost", nil, 403},
		{"POST", "/v1/leave", "192.0.2.1:99", "localhost", nil, 403},
		{"POST", "/v1/keys/install", "192.0.2.1:99", "localhost", nil, 403},
		{"GET", profile, "127.0.0.1:99", "localhost", nil, 200},
		{"GET", profile, "192.0.2.1:99", "localhost", nil, 403},
		{"GET", "/debug/pprof/heap", "192.0.2.1:99", "localhost", nil, 403},
		{"GET", "/debug/pprof/profile?seconds=1e9", "127.0.0.1:99", "localhost", nil, 400},
		{"POST", profile, "127.0.0.1:99", "localhost", nil, 405},
	} {
		r := httptestRequest(t, test.method, test.path)
		r.RemoteAddr, r.Host = test.remote, test.host
		for name, values := range test.header {
			r.Header[name] = values
		}
		if w := record(newMux(fake.Node{State: fake.Sick()}, nil), r); w.Code != test.code {
			t.Errorf("%+v: %d %s", test, w.Code, w.Body)
		}
	}
}

// TestRemoveFromHereOnly: other hosts cannot remove a member, and neither can a page in a
// browser.
func TestRemoveFromHereOnly(t *testing.T) {
	for name, test := range map[string]struct {
		method, remote, host, header string
		code                         int
	}{
		"here":            {"POST", "127.0.0.1:99", "localhost:7947", "", 200},
		"here by IPv6":    {"POST", "[::1]:99", "[::1]:7947", "", 200},
		"another host":    {"POST", "192.0.2.1:99", "localhost:7947", "", 403},
		"another name":    {"POST", "127.0.0.1:99", "evil.example:7947", "", 403},
		"another site":    {"POST", "127.0.0.1:99", "localhost:7947", "https://evil.example", 403},
		"not by GET":      {"GET", "127.0.0.1:99", "localhost:7947", "", 405},
		"nor by anything": {"DELETE", "127.0.0.1:99", "localhost:7947", "", 405},
	} {
		r := httptest.NewRequestWithContext(t.Context(), test.method, "/v1/members/lb-3/remove", nil)
		r.RemoteAddr, r.Host = test.remote, test.host
		if test.header != "" {
			r.Header.Set("Origin", test.header)
		}
		w := httptest.NewRecorder()
		newMux(fake.Node{}, nil).ServeHTTP(w, r)
		if w.Code != test.code || w.Code != http.StatusOK && !strings.Contains(w.Body.String(), "error") {
			t.Errorf("%s: %d %s, want %d", name, w.Code, w.Body, test.code)
		}
	}
}

// TestLeaveAnswersFirst: the client has its answer before the agent leaves.
func TestLeaveAnswersFirst(t *testing.T) {
	r := httptestRequest(t, http.MethodPost, "/v1/leave")
	r.RemoteAddr, r.Host = "127.0.0.1:99", "localhost"
	left := false
	w := record(nil, nil)
	s := calledByRoot(NewServer(fake.Node{}, nil, func() { left = w.Flushed }, Config{}, fake.Now, slog.New(slog.DiscardHandler)))
	s.Handler.ServeHTTP(w, r)
	if !left {
		t.Error("not left, or left before the answer was out")
	}
}
