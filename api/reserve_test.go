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
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// These are the numbers of requests that release 0.7.0 served at once.
const releasedRequests, releasedOthersRequests, releasedHostRequests = 128, 96, 32

const (
	thisHost     = "127.0.0.1:99"
	waitingWrite = "POST /v1/maps/flows/put?key=01&value=01&wait=10m HTTP/1.1\r\nHost: localhost\r\n\r\n"
)

// busyNode confirms no write, and takes time for all else.
type busyNode struct {
	sourceNode
	writes *atomic.Int64
}

func newBusyNode() busyNode {
	return busyNode{sourceNode{Node: fake.Node{State: fake.Well()}}, new(atomic.Int64)}
}

func work(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n busyNode) Put(context.Context, string, string, string) (node.WriteReport, error) {
	n.writes.Add(1)
	return node.WriteReport{}, nil
}

func (n busyNode) Delete(ctx context.Context, name, key string) (node.WriteReport, error) {
	return n.Put(ctx, name, key, "")
}

func (n busyNode) Load(_ context.Context, _ string, file io.Reader, _ node.LoadOptions) (node.WriteReport, error) {
	_, err := io.Copy(io.Discard, file)
	return node.WriteReport{}, err
}

func (n busyNode) StatusWithin(context.Context, time.Duration) (node.Status, error) {
	return fake.Sick(), nil
}

func (n busyNode) Select(_ context.Context, _ string, _ status.Query, fn func([]node.Entry) error) error {
	return endless(fn)
}

func (n busyNode) Flush(ctx context.Context) error { return work(ctx, time.Second) }
func (n busyNode) Sync(ctx context.Context) error  { return work(ctx, time.Hour) }

func (n busyNode) Observe(ctx context.Context) node.Observation {
	_ = work(ctx, 10*time.Millisecond) // A scrape that has ended needs no observation.
	return n.sourceNode.Observe(ctx)
}

// socket is a wire whose clients count as callers over a unix socket, so that they may write.
type socket struct{ *wire }

type socketConn struct{ net.Conn }

func (socketConn) LocalAddr() net.Addr { return &net.UnixAddr{Net: "unix"} }

func (s socket) Accept() (net.Conn, error) {
	conn, err := s.wire.Accept()
	return socketConn{conn}, err
}

// crowd is a Server with both of its listeners, and clients that hold connections to them.
type crowd struct {
	t             *testing.T
	node          busyNode
	server        *Server
	http, metrics *wire
	conns         []net.Conn
}

// crowded runs a test in virtual time.
func crowded(t *testing.T, test func(*testing.T, *crowd)) {
	synctest.Test(t, func(t *testing.T) {
		c := &crowd{t: t, node: newBusyNode(), http: newWire(), metrics: newWire()}
		c.server = calledByRoot(NewServer(c.node, nil, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler)))
		var serving sync.WaitGroup
		serving.Go(func() { c.server.Run(socket{c.http}) })
		serving.Go(func() { c.server.RunProbes(c.metrics) })
		defer func() {
			for _, conn := range c.conns {
				conn.Close()
			}
			c.server.Stop()
			serving.Wait()
			time.Sleep(time.Minute) // Handlers that have lost their client end meanwhile.
		}()
		test(t, c)
	})
}

// send connects and sends text. It reads nothing.
func (c *crowd) send(l *wire, from, text string) net.Conn {
	conn := l.dial(from)
	c.conns = append(c.conns, conn)
	if text != "" {
		_, _ = io.WriteString(conn, text) // The write fails if the server has hung up, and so does the next read.
	}
	synctest.Wait()
	return conn
}

// answerOn reads an answer. Its code is 0 if the server has hung up.
func answerOn(conn net.Conn) (code int, header http.Header, body string) {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, nil, err.Error()
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, nil, err.Error()
	}
	return response.StatusCode, response.Header, string(text)
}

func requestText(line string) string { return line + " HTTP/1.1\r\nHost: localhost\r\n\r\n" }

func withoutItsBody(line string) string {
	return line + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 44\r\n\r\n"
}

// wantReserve demands an answer to each request of the probes, the metrics, status and keepalived,
// before the shortest of the server's timeouts could have removed a client.
func (c *crowd) wantReserve(from string) {
	c.t.Helper()
	begun := time.Now()
	want := func(l *wire, line string) {
		c.t.Helper()
		conn := c.send(l, from, requestText(line))
		defer conn.Close()
		code, _, body := answerOn(conn)
		if code != http.StatusOK {
			c.t.Errorf("%s from %s: %d %.200s", line, from, code, body)
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/readyz?rollout", "/fitz", "/metrics", "/metrics?members=few"} {
		want(c.http, "GET "+path)
		want(c.metrics, "GET "+path)
	}
	for _, path := range []string{"/v1/status", "/debug/status", "/v1/status?within=1s", "/v1/status?flush=1", "/v1/convergence?member=lb-2&rows=0"} {
		want(c.http, "GET "+path)
	}
	if from == thisHost {
		want(c.http, "POST /v1/roles/active")
		want(c.http, "POST /v1/roles/standby")
	}
	if took := time.Since(begun); took >= headerTimeout {
		c.t.Errorf("the answers took %s of virtual time", took)
	}
}

// TestNoClientStarvesTheReserve: each kind of client opens more connections than the server keeps.
func TestNoClientStarvesTheReserve(t *testing.T) {
	for name, text := range map[string]string{
		"no header":             "",
		"half a header":         "GET /readyz HTTP/1.1\r\n",
		"waiting writes":        waitingWrite,
		"watches":               requestText("GET " + watchPath),
		"unread listings":       requestText("GET /v1/maps/flows/entries"),
		"syncs":                 requestText("POST /v1/sync"),
		"flushes":               requestText("GET /v1/status?flush=1"),
		"unread statuses":       requestText("GET /v1/status"),
		"unread metrics":        requestText("GET /metrics"),
		"unread files":          requestText("GET /openapi.json"),
		"unread unknown paths":  requestText("GET /nothing"),
		"slow writes":           withoutItsBody("POST /v1/maps/flows/put"),
		"slow loads":            withoutItsBody("POST /v1/maps/flows/load"),
		"slow profiles":         withoutItsBody("GET /debug/pprof/profile"),
		"slow probes":           withoutItsBody("GET /readyz"),
		"slow flushes":          withoutItsBody("GET /v1/status?flush=1"),
		"slow takeovers":        withoutItsBody("POST /v1/roles/active"),
		"slow queries of views": withoutItsBody("GET /v1/convergence?member=lb-2&rows=0"),
	} {
		t.Run(name, func(t *testing.T) {
			crowded(t, func(t *testing.T, c *crowd) {
				for range 300 {
					c.send(c.http, thisHost, text)
				}
				c.wantReserve(thisHost)
				c.wantReserve("192.0.2.1:99")
			})
		})
	}
}

// TestIdleConnectionsYield: other hosts keep connections alive on both listeners.
func TestIdleConnectionsYield(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		for i := range 400 {
			l := []*wire{c.http, c.metrics}[i%2]
			conn := c.send(l, fmt.Sprintf("192.0.2.%d:99", i/80), requestText("GET /healthz"))
			code, _, body := answerOn(conn)
			if code != http.StatusOK {
				t.Fatalf("connection %d: %d %s", i, code, body)
			}
		}
		for _, from := range []string{thisHost, "192.0.2.4:99", "198.51.100.1:99"} {
			c.wantReserve(from)
		}
	})
}

// TestWaitingWrites: as many writes wait as in release 0.7.0, whatever else connects. A further
// write is refused without effect, also before its body has arrived.
func TestWaitingWrites(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		var waiting []net.Conn
		for range releasedRequests {
			waiting = append(waiting, c.send(c.http, thisHost, waitingWrite))
		}
		for range 300 {
			c.send(c.http, thisHost, "")
		}
		c.wantReserve(thisHost)
		for _, text := range []string{waitingWrite, withoutItsBody("POST /v1/maps/flows/load")} {
			begun := time.Now()
			code, header, body := answerOn(c.send(c.http, thisHost, text))
			explained := header.Get("Retry-After") != "" && strings.Contains(body, "128 requests") && strings.Contains(body, "again")
			if code != http.StatusServiceUnavailable || !explained || time.Since(begun) >= readTimeout {
				t.Errorf("one more, after %s: %d %v %s", time.Since(begun), code, header, body)
			}
		}
		if got := c.node.writes.Load(); got != releasedRequests {
			t.Errorf("%d writes were made, want %d", got, releasedRequests)
		}
		for i, conn := range waiting {
			code, _, body := answerOn(conn)
			if code != http.StatusGatewayTimeout {
				t.Fatalf("write %d: %d %s", i, code, body)
			}
		}
		code, _, body := answerOn(c.send(c.http, thisHost, requestText("POST /v1/maps/flows/put?key=01&value=01")))
		if code != http.StatusOK {
			t.Errorf("after the waits: %d %s", code, body)
		}
	})
}

// TestRequestsAreShared: other hosts get the shares of release 0.7.0, and this host gets the rest.
func TestRequestsAreShared(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		for _, test := range []struct {
			from string
			want int
		}{
			{"192.0.2.1:99", releasedHostRequests},
			{"192.0.2.2:99", releasedHostRequests},
			{"192.0.2.3:99", releasedHostRequests},
			{"192.0.2.4:99", 0},
			{thisHost, releasedRequests - releasedOthersRequests},
		} {
			served := 0
			for range releasedHostRequests + 1 {
				conn := c.send(c.http, test.from, requestText("GET /openapi.json"))
				line, _ := bufio.NewReaderSize(conn, 16).ReadString('\n') // The rest stays unread.
				if strings.Contains(line, "200") {
					served++
				}
			}
			if served != test.want {
				t.Errorf("%s has %d requests in progress, want %d", test.from, served, test.want)
			}
			c.wantReserve(test.from)
		}
	})
}

// TestProbeOutlastsAFlood: a request in progress keeps its connection while thousands of silent
// connections come and go.
func TestProbeOutlastsAFlood(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		conn := c.send(c.http, thisHost, requestText("GET /v1/status?flush=1"))
		for range 2000 {
			c.send(c.http, thisHost, "")
		}
		code, _, body := answerOn(conn)
		if code != http.StatusOK {
			t.Errorf("%d %s", code, body)
		}
	})
}

// TestProbeGetsTimeToSend: a flood does not displace a client between its connect and its request.
func TestProbeGetsTimeToSend(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		conn := c.send(c.http, thisHost, "")
		time.AfterFunc(10*time.Millisecond, func() { _, _ = io.WriteString(conn, requestText("GET /readyz")) })
		answered := make(chan int, 1)
		go func() {
			code, _, _ := answerOn(conn)
			answered <- code
		}()
		for range 600 {
			c.send(c.http, thisHost, "")
		}
		if code := <-answered; code != http.StatusOK {
			t.Errorf("/readyz answered %d", code)
		}
	})
}

// TestBusyConnectionsYield: clients hold all connections, and never pause for as long as the grace.
func TestBusyConnectionsYield(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		ctx, cancel := context.WithTimeout(t.Context(), headerTimeout)
		defer cancel()
		for range maxConnections {
			conn := c.send(c.http, thisHost, "")
			go func() {
				for work(ctx, displaceGrace*4/5) == nil {
					_, _ = io.WriteString(conn, requestText("GET /healthz")) // The read fails, too.
					code, _, _ := answerOn(conn)
					if code == 0 {
						return
					}
				}
			}()
		}
		c.wantReserve(thisHost)
	})
}

// TestOwnServerHasNoTotal: a program that serves the handler itself decides about its connections,
// and so about the total of requests.
func TestOwnServerHasNoTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes = 300
		n := newBusyNode()
		handler := newMux(n, nil)
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})
		ctx, cancel := context.WithCancel(ctx)
		var clients sync.WaitGroup
		defer clients.Wait()
		defer cancel()
		for range writes {
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/v1/maps/flows/put?key=01&value=01&wait=10m", nil)
			clients.Go(func() { record(handler, r) })
		}
		synctest.Wait()
		w := record(handler, httptest.NewRequestWithContext(ctx, http.MethodGet, "/readyz", nil))
		if n.writes.Load() != writes || w.Code != http.StatusOK {
			t.Errorf("%d of %d writes were made, and /readyz answered %d", n.writes.Load(), writes, w.Code)
		}
	})
}
