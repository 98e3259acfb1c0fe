package gossip

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// wiretap notes the messages of a session that members without encryption send.
type wiretap struct {
	mu    sync.Mutex
	lines []string
}

type tapped struct {
	memberlist.Transport
	tap *wiretap
}

func (t tapped) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	conn, err := t.Transport.DialTimeout(addr, timeout)
	return tappedConn{conn, t.tap}, err
}

type tappedConn struct {
	net.Conn
	tap *wiretap
}

func (c tappedConn) Write(b []byte) (int, error) {
	if at := bytes.Index(b, []byte{0xb6, 1}); at >= 0 && b[0] == mlUser {
		if f, err := wire.Open(b[at:]); err == nil {
			if m, err := new(wire.Decoder).Decode(f); err == nil {
				c.tap.note(m)
			}
		}
	}
	return c.Conn.Write(b)
}

// note writes down what members compute for a session. The order of entries means nothing.
func (w *wiretap) note(message any) {
	sorted := func(b []byte, size int) string {
		var all []string
		for part := range slices.Chunk(b, size) {
			all = append(all, fmt.Sprintf("%x", part))
		}
		slices.Sort(all)
		return strings.Join(all, "\n  ")
	}
	var line string
	switch m := message.(type) {
	case wire.SyncParts:
		line = fmt.Sprintf("%d parts of each of the buckets %v have the sums\n  %x", m.Parts, m.Buckets.All(), []byte(m.Sums))
	case wire.SyncPrints:
		line = fmt.Sprintf("parts %v differ, and have the fingerprints\n  %s", m.Parts.All(), sorted(m.Prints, 6))
	case wire.SyncLack:
		line = fmt.Sprintf("%d of these are lacked; newer than the other side's are\n  %s", len(m.Lacks.All()), sorted(m.Newer, 16))
	default:
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, line)
}

// TestSessionBytes: what both sides of a session compute is what members of the release 9fb8e93
// compute, which wrote testdata/session.txt. If it differs, members still converge, but send each
// other all entries of a bucket for each one that differs.
func TestSessionBytes(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		tap := new(wiretap)
		with := func(seeds ...string) func(*Config) {
			return func(c *Config) { quiet(seeds...)(c); c.Transport = tapped{c.Transport, tap} }
		}
		const n = 70_000 // more than 16 a bucket, so that buckets have parts
		a, err := w.open("a", addrA, with())
		if err != nil {
			t.Fatal(err)
		}
		b, err := w.open("b", addrB, with(addrA))
		if err != nil {
			t.Fatal(err)
		}
		a.write(0, n, 1)
		b.write(0, n, 1)
		a.run()
		b.run()
		within(t, 10*time.Second, "ready", ready(a, b))
		<-time.After(time.Minute)
		a.write(500, 502, 3)
		b.write(501, 504, 2)
		tap.lines = nil
		p, m := peerOf(t, a, "b"), a.maps.find("wide")
		s, present := a.antiEntropy.openSession(p, 0x0123456789abcdef, m, true, func(*session) bool { return false })
		if present {
			t.Fatal("another session is under way")
		}
		err = s.begin()
		s.end(err)
		if err != nil || !same("wide", a, b)() {
			t.Fatalf("not equal: %v", err)
		}
		got := strings.Join(tap.lines, "\n") + "\n"
		if want, err := os.ReadFile("testdata/session.txt"); err != nil || got != string(want) {
			t.Errorf("%v: members now compute\n%s", err, got)
		}
	})
}
