package gossip

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/need"
)

// tape is a transport that records the raw bytes of the streams that a member opens.
type tape struct {
	memberlist.NodeAwareTransport
	mu       sync.Mutex
	streams  []*tapedStream
	passOnly int // If passOnly is positive, only that many streams are delivered. Later streams are only recorded.
}

type tapedStream struct {
	net.Conn
	tape     *tape
	withheld bool
	written  []byte
}

func (t *tape) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &tapedStream{Conn: conn, tape: t, withheld: t.passOnly > 0 && len(t.streams) >= t.passOnly}
	t.streams = append(t.streams, s)
	return s, nil
}

func (s *tapedStream) Write(b []byte) (int, error) {
	s.tape.mu.Lock()
	s.written = append(s.written, b...)
	s.tape.mu.Unlock()
	if s.withheld {
		return len(b), nil
	}
	return s.Conn.Write(b)
}

// record returns the bytes of the streams that are opened while do runs.
func (t *tape) record(passOnly int, do func()) (streams [][]byte) {
	t.mu.Lock()
	t.streams, t.passOnly = nil, passOnly
	t.mu.Unlock()
	do()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.passOnly = 0
	for _, s := range t.streams {
		streams = append(streams, bytes.Clone(s.written))
	}
	return streams
}

// play replays recorded streams from a host that has no key, and returns the answer to each stream.
func (w *world) play(to string, streams ...[]byte) (answers [][]byte) {
	w.t.Helper()
	host, err := w.net.Listen("10.0.0.99:7946")
	if err != nil {
		w.t.Fatal(err)
	}
	defer host.Shutdown()
	for _, stream := range streams {
		conn, err := host.DialTimeout(to, time.Second)
		if err != nil {
			w.t.Fatal(err)
		}
		_, _ = conn.Write(stream) // the member may hang up first
		answer, _ := io.ReadAll(conn)
		answers = append(answers, answer)
		conn.Close()
	}
	time.Sleep(2 * wire.AskTimeout)
	return answers
}

var firstKey, secondKey = bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)

func withFirstKey(seeds ...string) func(*Config) {
	return func(c *Config) { c.Keyring, c.Seeds = [][]byte{firstKey}, seeds }
}

// tapedPair starts the members a and b, and records the streams that a opens.
func (w *world) tapedPair() (a, b *agent, out *tape) {
	out = new(tape)
	a = w.start("a", addrA, func(c *Config) {
		withFirstKey()(c)
		out.NodeAwareTransport = c.Transport.(memberlist.NodeAwareTransport)
		c.Transport = out
	})
	b = w.start("b", addrB, withFirstKey(addrA))
	within(w.t, time.Minute, "ready", ready(a, b))
	time.Sleep(5 * time.Second) // The streams of the join end meanwhile.
	return a, b, out
}

func hasSecondKey(m *agent) bool { return slices.Contains(m.Keys().Keys, Fingerprint(secondKey)) }

func TestCommandsRunOnce(t *testing.T) {
	need.Long(t)
	for name, victim := range map[string]func(w *world, b *agent) *agent{
		"at once":    func(_ *world, b *agent) *agent { return b },
		"much later": func(_ *world, b *agent) *agent { time.Sleep(10 * time.Minute); return b },
		"to another member": func(w *world, _ *agent) *agent {
			return w.start("c", addrC, withFirstKey(addrA))
		},
		"after a restart": func(w *world, b *agent) *agent {
			w.kill(b)
			return w.start("b", addrB, withFirstKey(addrA))
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b, out := w.tapedPair()
				var steps atomic.Int32
				count := func(context.Context, Remote, []byte) ([]byte, error) {
					steps.Add(1)
					return nil, nil
				}
				b.Handle(wire.AskHandover, count)
				streams := out.record(0, func() {
					a.InstallKeyAll(t.Context(), secondKey)
					_, _ = remoteOf(t, a, "b").Query(t.Context(), wire.AskHandover, wire.HandoverAsk{Step: wire.HandoverUndo}.Encode())
					a.RemoveAll(t.Context(), "d")
				})
				if !hasSecondKey(b) || steps.Load() != 1 {
					t.Fatalf("the commands did not run: %+v, %d steps", b.Keys(), steps.Load())
				}
				a.RemoveKeyAll(t.Context(), Fingerprint(secondKey))

				m := victim(w, b)
				m.Handle(wire.AskHandover, count)
				within(t, time.Minute, "ready", ready(m))
				d := w.start("d", addrD, withFirstKey(addrA))
				within(t, time.Minute, "d joins", func() bool { return stateOf(m, "d") == StateAlive })
				if name == "at once" { // This replay comes before the commands' single-use nonces (tickets) would have expired.
					w.play(m.addr, streams...)
				}
				w.kill(d)
				within(t, 5*time.Minute, "d is dead", func() bool { return stateOf(m, "d") == StateDead })
				w.play(m.addr, streams...)
				if hasSecondKey(m) {
					t.Error("the removed key is back")
				}
				if n := steps.Load(); n != 1 {
					t.Errorf("the step of the handover ran %d times", n)
				}
				if state := stateOf(m, "d"); state != StateDead {
					t.Errorf("d was removed again: it is %q", state)
				}
				if n := m.logged.count("refused a command"); n != 1 {
					t.Errorf("%d warnings:\n%s", n, m.logged)
				}
				if a.InstallKeyAll(t.Context(), secondKey); !hasSecondKey(m) {
					t.Error("the operator cannot repeat the command")
				}
			})
		})
	}
}

// A command that the network delays until its sender has reported a failure does not run when it
// finally arrives.
func TestWithheldCommandExpires(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, out := w.tapedPair()
		streams := out.record(1, func() {
			if got := a.InstallKeyAll(t.Context(), secondKey); got[0].Err == nil {
				t.Fatal("the command was not withheld")
			}
		})
		time.Sleep(time.Second)
		if w.play(addrB, streams[1:]...); hasSecondKey(b) || b.logged.count("refused a command") != 1 {
			t.Errorf("%+v\n%s", b.Keys(), b.logged)
		}
	})
}
