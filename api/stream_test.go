package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// sourceNode sends the changes and entries of a test.
type sourceNode struct {
	fake.Node
	changes chan node.Change
	entries func(fn func([]node.Entry) error) error
	ended   chan error // what Select returned
}

func (n sourceNode) Follow(ctx context.Context, _ string, fn func(node.Change) error) error {
	for {
		select {
		case c := <-n.changes:
			if err := fn(c); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (n sourceNode) Select(_ context.Context, _ string, _ status.Query, fn func([]node.Entry) error) error {
	err := n.entries(fn)
	n.ended <- err
	return err
}

// endless sends entries as long as fn takes them.
func endless(fn func([]node.Entry) error) error {
	for {
		if err := fn([]node.Entry{fake.Entry(), fake.Entry()}); err != nil {
			return err
		}
	}
}

// nextEvent reads up to a blank line.
func nextEvent(t *testing.T, r *bufio.Reader) string {
	t.Helper()
	var text string
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			t.Fatalf("read event: %v after %q", err, text)
		}
		if line == "\n" {
			return text
		}
		text += line
	}
}

// served runs a test in virtual time, with a server of n.
func served(t *testing.T, n Node, f func(*testing.T, *wire, *Server)) {
	synctest.Test(t, func(t *testing.T) {
		l := newWire()
		s, end := serveOn(l, n)
		defer end()
		f(t, l, s)
	})
}

const watchPath = "/v1/maps/flows/watch"

// TestWatch: the first change arrives at once, later ones after the pause between
// flushes, and a ping if there is none. The server disconnects a client that does not
// read.
func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, n := newWire(), sourceNode{changes: make(chan node.Change)}
		_, end := serveOn(l, n)
		defer end()
		c, response := l.request(t, http.MethodGet, watchPath)
		defer c.Close()
		if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != eventStream {
			t.Fatalf("%s %s", response.Status, response.Header)
		}
		events, begun := bufio.NewReader(response.Body), time.Now()
		wantChange := func(lost uint64, at time.Duration) {
			t.Helper()
			text := nextEvent(t, events)
			data, ok := strings.CutPrefix(text, "event: change\ndata: ")
			var change node.Change
			if err := json.Unmarshal([]byte(data), &change); !ok || err != nil || change.Lost != lost || time.Since(begun) != at {
				t.Errorf("after %s: %q, %v; want change %d at %s", time.Since(begun), text, err, lost, at)
			}
		}
		n.changes <- node.Change{Lost: 1}
		wantChange(1, 0)
		n.changes <- node.Change{Lost: 2}
		n.changes <- node.Change{Lost: 3}
		wantChange(2, flushPause)
		wantChange(3, flushPause)
		if text := nextEvent(t, events); text != ": ping\n" || time.Since(begun) != pingPeriod {
			t.Errorf("%q after %s, want a ping after %s", text, time.Since(begun), pingPeriod)
		}
		time.Sleep(10 * time.Minute)
		if _, err := io.Copy(io.Discard, response.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("a watcher that did not read for 10 minutes: %v", err)
		}
	})
}

// TestWatchLasts: a client that reads can watch for longer than any timeout.
func TestWatchLasts(t *testing.T) {
	served(t, sourceNode{}, func(t *testing.T, l *wire, _ *Server) {
		c, response := l.request(t, http.MethodGet, watchPath)
		defer c.Close()
		events, begun := bufio.NewReader(response.Body), time.Now()
		for time.Since(begun) < time.Hour {
			if text := nextEvent(t, events); text != ": ping\n" {
				t.Fatalf("%q", text)
			}
		}
	})
}

// TestWatchers: their number is limited, and one that leaves makes room.
func TestWatchers(t *testing.T) {
	served(t, sourceNode{}, func(t *testing.T, l *wire, s *Server) {
		var all []net.Conn
		for range maxWatchers {
			c, response := l.request(t, http.MethodGet, watchPath)
			if response.StatusCode != http.StatusOK {
				t.Fatal(response.Status)
			}
			all = append(all, c)
		}
		over, response := l.request(t, http.MethodGet, watchPath)
		body, _ := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusServiceUnavailable || response.Header.Get("Retry-After") == "" || !strings.Contains(string(body), "32 watchers") {
			t.Errorf("one more: %s %s", response.Status, body)
		}
		over.Close()
		all[0].Close()
		synctest.Wait()
		c, response := l.request(t, http.MethodGet, watchPath)
		if response.StatusCode != http.StatusOK {
			t.Errorf("after one has gone: %s", response.Status)
		}
		for _, c := range append(all, c) {
			c.Close()
		}
		synctest.Wait()
		if s.load.watchers.inProgress() != 0 || s.load.connections.count() != 0 || s.load.refusedRequests.Load() != 1 {
			t.Errorf("%d watchers and %d connections are left, %d refused", s.load.watchers.inProgress(), s.load.connections.count(), s.load.refusedRequests.Load())
		}
	})
}

// TestStreamEndsWithTheAgent: a stop does not wait for watchers, and tells them why the
// stream ends.
func TestStreamEndsWithTheAgent(t *testing.T) {
	served(t, sourceNode{}, func(t *testing.T, l *wire, s *Server) {
		c, response := l.request(t, http.MethodGet, watchPath)
		defer c.Close()
		stopped := make(chan error)
		go func() { stopped <- s.Shutdown(t.Context()) }()
		text, err := io.ReadAll(response.Body)
		if want := "event: end\ndata: {\"error\":\"the agent stops\"}\n\n"; string(text) != want || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%q, %v, want %q", text, err, want)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

func TestWatchOfANodeThatStops(t *testing.T) {
	var text []byte
	served(t, fake.Node{}, func(t *testing.T, l *wire, _ *Server) {
		c, response := l.request(t, http.MethodGet, watchPath)
		defer c.Close()
		text, _ = io.ReadAll(response.Body) // cut off
	})
	golden(t, "watch-events.txt", string(text))
}

// TestPartIsNotTheWhole: a stream that fails half way says so, and does not end like a
// complete one.
func TestPartIsNotTheWhole(t *testing.T) {
	n := sourceNode{entries: func(fn func([]node.Entry) error) error {
		return errors.Join(fn([]node.Entry{fake.Entry()}), node.ErrStopped)
	}}
	synctest.Test(t, func(t *testing.T) {
		n.ended = make(chan error, 1)
		l := newWire()
		_, end := serveOn(l, n)
		defer end()
		c, response := l.request(t, http.MethodGet, "/v1/maps/flows/entries")
		defer c.Close()
		text, err := io.ReadAll(response.Body)
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		if len(lines) != 2 || lines[1] != `{"error":"node has stopped"}` || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%q, %v", lines, err)
		}
	})
}

// TestSlowReaders: the server disconnects a client that reads a byte a second, or
// nothing. It keeps a slow one that takes its pieces in time.
func TestSlowReaders(t *testing.T) {
	for name, test := range map[string]struct {
		bytes int           // at once
		pause time.Duration // after that
		cut   bool
	}{
		"a byte a second":   {1, time.Second, true},
		"nothing":           {0, time.Second, true},
		"a piece each 10 s": {pieceBytes, 10 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := sourceNode{ended: make(chan error, 1), entries: endless}
				l := newWire()
				s, end := serveOn(l, n)
				defer end()
				c, response := l.request(t, http.MethodGet, "/v1/maps/flows/entries")
				begun, buffer := time.Now(), make([]byte, test.bytes)
				const long = 20 * time.Minute
				var err error
				for err == nil && time.Since(begun) < long && len(n.ended) == 0 {
					_, err = io.ReadFull(response.Body, buffer)
					time.Sleep(test.pause)
				}
				if took := time.Since(begun); test.cut != (took < long) || test.cut && took > stallLimit+2*time.Second {
					t.Errorf("cut off after %s: %v", took, err)
				}
				c.Close()
				if err := <-n.ended; err == nil {
					t.Error("entries were taken to the end")
				}
				synctest.Wait()
				if s.load.streams.inProgress() != 0 || s.load.connections.count() != 0 {
					t.Errorf("%d streams, %d connections are left", s.load.streams.inProgress(), s.load.connections.count())
				}
			})
		})
	}
}

// TestLongAnswer: a scan that takes nine minutes gets its answer despite the timeouts of
// the server. It ends when the client hangs up.
func TestLongAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, n := newWire(), scanningNode{given: make(chan error, 2)}
		_, end := serveOn(l, n)
		defer end()
		c, response := l.request(t, http.MethodPost, "/v1/maps/flows/scan")
		if response.StatusCode != http.StatusOK || <-n.given != nil {
			t.Errorf("%s", response.Status)
		}
		c.Close()
		c = l.ask(t, "POST /v1/maps/flows/scan HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
		synctest.Wait()
		c.Close()
		if err := <-n.given; !errors.Is(err, context.Canceled) {
			t.Errorf("a client that hung up: %v", err)
		}
	})
}

type scanningNode struct {
	fake.Node
	given chan error
}

func (n scanningNode) Scan(ctx context.Context, _ string) (node.ScanReport, error) {
	select {
	case <-time.After(9 * time.Minute):
	case <-ctx.Done():
	}
	n.given <- ctx.Err()
	return node.ScanReport{}, ctx.Err()
}

// TestStreamsPassProxies: without the header, nginx holds events and reports of progress back.
func TestStreamsPassProxies(t *testing.T) {
	crowded(t, func(t *testing.T, c *crowd) {
		for _, line := range []string{"GET " + watchPath, "GET /v1/maps/flows/entries", "POST /v1/maps/flows/load?progress=1"} {
			conn := c.send(c.http, thisHost, requestText(line))
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			if response.StatusCode != http.StatusOK || response.Header.Get("X-Accel-Buffering") != "no" {
				t.Errorf("%s: %s %v", line, response.Status, response.Header)
			}
		}
	})
}
