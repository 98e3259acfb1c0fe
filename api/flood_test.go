//go:build realtime

package api

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/test/poll"
)

// flood sends requests all at once, and returns how many were answered before an error.
func flood(addr, requests string) (answered int, err error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	go func() { _, _ = io.WriteString(c, requests) }() // ends with the connection
	for in := bufio.NewReader(c); answered < strings.Count(requests, "GET "); answered++ {
		response, err := http.ReadResponse(in, nil)
		if err == nil {
			_, err = io.Copy(io.Discard, response.Body)
		}
		if err != nil {
			return answered, err
		}
	}
	return answered, nil
}

// TestFlood: after a thousand connections and a flood of requests over real sockets, the
// server still answers, and has released everything.
func TestFlood(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, end := serveOn(l, fake.Node{State: fake.Sick()})
	defer end()
	before := used()

	conns := make([]net.Conn, 1000)
	for i := range conns {
		if conns[i], err = net.Dial("tcp", l.Addr().String()); err != nil {
			t.Fatal(err)
		}
	}
	poll.Eventually(t, patience, "the server has looked at all of them", func() error {
		if got := s.load.connections.displaced.Load(); got != 1000-maxConnections {
			return fmt.Errorf("%d refused", got)
		}
		return nil
	})
	under := used()
	for _, c := range conns {
		c.Close()
	}
	closed := func() error {
		if got := s.load.connections.count(); got != 0 {
			return fmt.Errorf("%d connections", got)
		}
		return nil
	}
	poll.Eventually(t, patience, "all are closed", closed)

	const clients, requests = 32, 100
	var flooding sync.WaitGroup
	for i := range clients {
		flooding.Go(func() {
			path := []string{"/v1/status", "/metrics", "/v1/maps/flows/entries", "/v1/convergence", "/debug/" + strings.Repeat("x", 4000)}[i%5]
			text := "GET " + path + " HTTP/1.1\r\nHost: localhost\r\n\r\n"
			for left := requests; left > 0; { // on a very busy host, the server ends connections that take too long
				answered, err := flood(l.Addr().String(), strings.Repeat(text, left))
				if left -= answered; left > 0 && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("%s: %v", path, err)
					return
				}
			}
		})
	}
	flooding.Wait()
	poll.Eventually(t, patience, "all are closed", closed)
	poll.Eventually(t, patience, "goroutines are as before", func() error {
		if got := used().goroutines; got > before.goroutines {
			return fmt.Errorf("%d goroutines, %d before", got, before.goroutines)
		}
		return nil
	})
	after := used()
	t.Logf("before %+v, under 1000 connections %+v, after %d requests %+v", before, under, clients*requests, after)
	if after.heapBytes > before.heapBytes+4<<20 {
		t.Errorf("heap grew from %d to %d bytes", before.heapBytes, after.heapBytes)
	}
}
