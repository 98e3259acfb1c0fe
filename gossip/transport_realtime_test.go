//go:build realtime

package gossip

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestRealSockets(t *testing.T) {
	if !alone(t) {
		return
	}
	before := runtime.NumGoroutine()
	t.Run("cluster", func(t *testing.T) {
		key := func(c *Config) { c.Keyring = [][]byte{bytes.Repeat([]byte{1}, 32)} }
		a := real(t, "a", key)
		a.fill("flows", 20_000, 1)
		join := func(c *Config) { key(c); c.Seeds = []string{a.addr} }
		b, c := real(t, "b", join), real(t, "c", join)
		within(t, time.Minute, "ready", ready(a, b, c))
		within(t, time.Minute, "three members", func() bool { return alive(a) == 3 && alive(b) == 3 && alive(c) == 3 })
		for i := range 20_000 {
			w := []*agent{a, b, c}[i%3]
			w.put("flows", key8(i), value(i))
		}
		t.Log("equal in", within(t, time.Minute, "equal", same("flows", a, b, c)))
		if n := a.len("flows"); n != 40_000 {
			t.Errorf("%d entries, want 40000", n)
		}
		s := b.Stats()
		if s.SessionsOut == 0 || s.SessionsOut > 2 || s.SessionsIn > 2 || s.StreamFramesOut < 10 {
			t.Errorf("%d frames by stream used %d sessions out, %d in", s.StreamFramesOut, s.SessionsOut, s.SessionsIn)
		}
		began := time.Now()
		// On a starved machine, Leave may run out of time to send its entries. Any other failure is
		// a bug.
		if err := c.Leave(context.Background()); err != nil && time.Since(began) < leaveLimit-leaveEnd {
			t.Error(err)
		}
		within(t, time.Minute, "left", func() bool { return stateOf(a, "c") == StateLeft && stateOf(b, "c") == StateLeft })
	})
	// memberlist and yamux do not wait for their last goroutines.
	within(t, time.Minute, "goroutines end", func() bool { return runtime.NumGoroutine() <= before })
}

func key8(n int) []byte { return key(n + 1<<40) }

func TestGarbageOnThePort(t *testing.T) {
	if !alone(t) {
		return
	}
	a := real(t, "a", nil)
	b := real(t, "b", func(c *Config) { c.Seeds = []string{a.addr} })
	within(t, time.Minute, "ready", ready(a, b))

	rng := rand.New(rand.NewPCG(1, 2))
	noise := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return b
	}
	label := []byte("\xf4\x09mapgossip")
	udp, err := net.Dial("udp", a.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	frame := encodeBatch(sampleBatch(), sampleSender)
	for i := range 300 {
		var p []byte
		switch i % 4 {
		case 0:
			p = noise(1 + rng.IntN(1400))
		case 1: // The packet is a user message with random content.
			p = append(append(bytes.Clone(label), 8), noise(1+rng.IntN(200))...)
		case 2: // The packet holds a truncated frame.
			p = append(append(bytes.Clone(label), 8), frame[:rng.IntN(len(frame))]...)
		case 3: // The packet is a corrupt memberlist message of any type.
			p = append(append(bytes.Clone(label), byte(rng.IntN(14))), noise(rng.IntN(100))...)
		}
		if _, err := udp.Write(p); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 40 {
		conn, err := net.Dial("tcp", a.addr)
		if err != nil {
			t.Fatal(err)
		}
		switch i % 4 {
		case 0:
			_, err = conn.Write(noise(100))
		case 1: // The handshake is truncated.
			_, err = conn.Write([]byte(preamble)[:5])
		case 2: // Random bytes follow the handshake instead of yamux.
			_, err = conn.Write(append([]byte(preamble), noise(1000)...))
		case 3: // A frame arrives without any handshake.
			_, err = conn.Write(frame)
		}
		if err != nil && !errors.Is(err, io.EOF) && !strings.Contains(err.Error(), "reset") && !strings.Contains(err.Error(), "pipe") {
			t.Fatal(err)
		}
		if i%4 == 1 {
			defer conn.Close() // The connection stays open, so the handshake's deadline must end it.
			continue
		}
		_ = conn.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, conn) // The copy ends when the member closes the connection.
		_ = conn.Close()
	}
	within(t, time.Minute, "connections are counted", func() bool { return a.Stats().BadConnections >= 30 })
	within(t, time.Minute, "frames are counted", func() bool { return a.Stats().Malformed > 0 })
	for i := range 100 {
		a.put("flows", key(i), value(i))
		b.put("flows", key(1000+i), value(i))
	}
	within(t, time.Minute, "still at work", func() bool { return same("flows", a, b)() && a.len("flows") == 200 })
	// A busy host may be suspect for a while.
	within(t, time.Minute, "both see both", func() bool { return alive(a) == 2 && alive(b) == 2 })
	if n := a.logged.count("level=WARN"); n > 30 {
		t.Errorf("%d warnings for 340 pieces of garbage:\n%s", n, a.logged)
	}
	// The member closes the connections that never completed the handshake.
	within(t, time.Minute, "silent connections end", func() bool { return a.Stats().SessionsIn <= 1 })
}
