package gossip

import (
	"bytes"
	"context"
	"io"
	"log"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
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
				count := func(context.Context, string, wire.HandoverAsk) (wire.HandoverState, error) {
					steps.Add(1)
					return wire.HandoverState{Role: wire.RoleActive}, nil
				}
				b.OnHandover(count)
				streams := out.record(0, func() {
					a.InstallKeyAll(t.Context(), secondKey)
					_, _ = a.AskHandover(t.Context(), "b", wire.HandoverAsk{Step: wire.HandoverUndo})
					a.RemoveAll(t.Context(), "d")
				})
				if !hasSecondKey(b) || steps.Load() != 1 {
					t.Fatalf("the commands did not run: %+v, %d steps", b.Keys(), steps.Load())
				}
				a.RemoveKeyAll(t.Context(), Fingerprint(secondKey))

				m := victim(w, b)
				m.OnHandover(count)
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

// releasedMember imitates an earlier release: it sends commands without first fetching a single-use
// nonce (a ticket), and answers every query.
type releasedMember struct {
	meta wire.Meta
	list atomic.Pointer[memberlist.Memberlist]
	mute atomic.Bool // mute imitates a stopped process that only replayed traffic keeps in the cluster.

	mu    sync.Mutex
	asked []wire.AskKind
}

func (w *world) startReleased(addr, seed string) *releasedMember {
	w.t.Helper()
	r := &releasedMember{meta: wire.Meta{Protocol: wire.Protocol, Node: "old", BootID: "0123456789abcdef", Start: time.Now().UnixNano()}}
	keys, _ := swim.NewKeyring([][]byte{firstKey})
	config := swim.Config(DefaultConfig().Cluster, keys)
	host, err := w.net.Listen(addr)
	if err != nil {
		w.t.Fatal(err)
	}
	config.Name, config.Transport, config.Delegate, config.Logger = r.meta.Name(), host, r, log.New(io.Discard, "", 0)
	config.DelegateProtocolMin, config.DelegateProtocolMax, config.DelegateProtocolVersion = wire.Protocol, wire.Protocol, wire.Protocol
	list, err := memberlist.Create(config)
	if err != nil {
		w.t.Fatal(err)
	}
	r.list.Store(list)
	if _, err := list.Join([]string{seed}); err != nil {
		w.t.Fatal(err)
	}
	return r
}

func (r *releasedMember) NodeMeta(int) []byte             { return r.meta.Encode() }
func (r *releasedMember) GetBroadcasts(int, int) [][]byte { return nil }
func (r *releasedMember) LocalState(bool) []byte          { return nil }
func (r *releasedMember) MergeRemoteState([]byte, bool)   {}

func (r *releasedMember) NotifyMsg(frame []byte) {
	f, err := wire.Open(frame)
	if err != nil || r.mute.Load() {
		return
	}
	message, _ := new(wire.Decoder).Decode(f)
	if ask, ok := message.(wire.Ask); ok {
		r.mu.Lock()
		r.asked = append(r.asked, ask.Kind)
		r.mu.Unlock()
		answer := wire.Answer{Nonce: ask.Nonce, Status: wire.AnswerUnknown}
		if ask.Kind <= wire.AskRemoveKey {
			answer = wire.Answer{Nonce: ask.Nonce, Body: KeyState{Keys: []string{Fingerprint(firstKey)}}.Encode()}
		}
		go r.send(answer)
	}
}

func (r *releasedMember) send(m interface{ Encode(sender string) []byte }) {
	list := r.list.Load()
	for _, node := range list.Members() {
		if node.Name != r.meta.Name() {
			_ = list.SendReliable(node, m.Encode(r.meta.Name())) // The test checks the effect instead.
		}
	}
	time.Sleep(2 * wire.AskTimeout)
}

func TestCommandsOfReleasedMembers(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		b := w.start("b", addrB, withFirstKey())
		time.Sleep(time.Second)
		old := w.startReleased(addrA, addrB)
		defer old.list.Load().Shutdown()
		within(t, time.Minute, "two members", w.sees(2))

		got := b.InstallKeyAll(t.Context(), secondKey)
		old.mu.Lock()
		if got[0].Err != nil || !slices.Contains(old.asked, wire.AskInstallKey) {
			t.Errorf("the released member got %v: %+v", old.asked, got)
		}
		old.mu.Unlock()

		install := wire.Ask{Nonce: 7, Kind: wire.AskInstallKey, Body: wire.EncodeKeyAsk(secondKey)}
		if old.send(install); !hasSecondKey(b) {
			t.Fatal("its command did not run")
		}
		b.RemoveKey(Fingerprint(secondKey))
		time.Sleep(10 * time.Minute)
		if old.send(install); hasSecondKey(b) {
			t.Error("its command ran twice")
		}
		b.RemoveKey(Fingerprint(secondKey))
		old.mute.Store(true)
		install.Nonce = 9 // b has never seen this nonce, as with a command recorded before b started.
		if old.send(install); hasSecondKey(b) {
			t.Error("the command of a run that has ended ran")
		}
	})
}
