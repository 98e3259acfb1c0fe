package gossip

import (
	"bytes"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// listener is a memberlist.Delegate that takes frames.
type listener struct {
	memberlist.Delegate
	frames chan []byte
}

func (listener) NodeMeta(int) []byte             { return nil }
func (listener) GetBroadcasts(int, int) [][]byte { return nil }
func (l listener) NotifyMsg(frame []byte)        { l.frames <- bytes.Clone(frame) }

// withMemberlist calls fn with a memberlist at addrA, the frames that it receives, and a port at addrB.
func withMemberlist(t *testing.T, cluster string, keys *keyring, fn func(*memberlist.Memberlist, <-chan []byte, memberlist.Transport)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New(1, lan)
		own, err := network.Listen(addrA)
		if err != nil {
			t.Fatal(err)
		}
		other, err := network.Listen(addrB)
		if err != nil {
			t.Fatal(err)
		}
		defer other.Shutdown()
		frames := make(chan []byte, 1)
		config := memberlist.DefaultLANConfig()
		config.Transport, config.Label, config.Logger = own, cluster, log.New(t.Output(), "", 0)
		config.ProtocolVersion, config.EnableCompression, config.Delegate = memberlistProtocol, false, listener{frames: frames}
		if keys != nil {
			config.Keyring = keys.ring
		}
		list, err := memberlist.Create(config)
		if err != nil {
			t.Fatal(err)
		}
		defer list.Shutdown()
		fn(list, frames, other)
	})
}

// packetOf returns the packet in which memberlist sends a frame.
func packetOf(t *testing.T, frame []byte, cluster string, keys *keyring) (packet []byte) {
	t.Helper()
	withMemberlist(t, cluster, keys, func(list *memberlist.Memberlist, _ <-chan []byte, other memberlist.Transport) {
		to := netip.MustParseAddrPort(addrB)
		if err := list.SendBestEffort(&memberlist.Node{Addr: to.Addr().AsSlice(), Port: to.Port(), PMax: memberlistProtocol}, frame); err != nil {
			t.Error(err)
			return
		}
		packet = (<-other.PacketCh()).Buf
	})
	return packet
}

// TestPacketWith: memberlist, which reads the packets of earlier versions, finds the frame in ours.
func TestPacketWith(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	first, _ := newKeyring([][]byte{one}, nil)
	both, _ := newKeyring([][]byte{one, two}, nil)
	frame := []byte("a frame")
	for _, cluster := range []string{"c", strings.Repeat("c", memberlist.LabelMaxSize)} {
		for theirs, ours := range map[*keyring]*keyring{nil: nil, first: both, both: first} {
			withMemberlist(t, cluster, theirs, func(_ *memberlist.Memberlist, frames <-chan []byte, other memberlist.Transport) {
				_, _ = other.WriteTo(packetWith(frame, cluster, ours), addrA)
				select {
				case got := <-frames:
					if !bytes.Equal(got, frame) {
						t.Errorf("memberlist found %q", got)
					}
				case <-time.After(time.Second):
					t.Errorf("memberlist found no frame; keys: %t, a name of %d bytes", ours != nil, len(cluster))
				}
			})
		}
	}
	if bytes.Equal(packetWith(frame, "c", first), packetWith(frame, "c", first)) {
		t.Error("two packets have the same nonce")
	}
}

// The reader of packets merges a single change itself. If that takes long, no probe fails for it, and
// another goroutine reads on. Afterwards one of the two ends.
func TestSlowMergeHoldsUpNoPackets(t *testing.T) {
	for phase := time.Duration(0); phase < 2*probeInterval; phase += probeInterval / 4 {
		t.Run(phase.String(), func(t *testing.T) { slowMerge(t, phase, false) })
	}
	t.Run("its own probe", func(t *testing.T) { slowMerge(t, 0, true) })
}

// calling returns how many goroutines wait within a method of a receiver.
func calling(method string, receiver any) int {
	synctest.Wait()
	var stacks bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a Buffer never fails
	return bytes.Count(stacks.Bytes(), fmt.Appendf(nil, ".%s(%p", method, receiver))
}

func slowMerge(t *testing.T, phase time.Duration, probes bool) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, unsynced())
		<-time.After(probeInterval / 3) // so that their probes are apart
		b := w.start("b", addrB, unsynced(addrA))
		within(t, 3*time.Second, "two members", w.sees(2))
		within(t, 3*time.Second, "ready", ready(a, b))
		<-time.After(5*time.Second + phase)
		gate := make(chan struct{})
		b.replica.mu.Lock()
		b.block = gate
		b.replica.mu.Unlock()
		a.put("flows", key(0), value(0))
		within(t, time.Second, "the merge has begun", func() bool { return !b.Idle() })
		if calling("receive", b.peers()[0]) != 1 {
			t.Error("the reader has left the merge to another goroutine")
		}
		if p, began := b.peers()[0], time.Now(); probes && (b.ping(p.name, p.addr) != nil || time.Since(began) > 10*lan.Jitter) {
			t.Error("the answer to a probe had to wait")
		}

		<-time.After(2 * probeInterval)
		for i := range 10 { // their acknowledgements are packets
			b.put("flows", key(1), value(i))
			<-time.After(time.Second)
		}
		if n := b.Stats().RumorsResent; n > 0 {
			t.Errorf("%d changes were sent again", n)
		}
		if a.logged.count("UDP probes failed")+b.logged.count("UDP probes failed") > 0 {
			t.Error("a probe got no answer by packet")
		}
		close(gate)
		within(t, time.Second, "equal", same("flows", a, b))
		if n := calling("readPackets", b.Cluster); n != 1 {
			t.Errorf("%d goroutines read packets", n)
		}
	})
}

// The reader of packets leaves a burst to another goroutine, so a probe waits for one merge at most.
func TestProbeOvertakesMerges(t *testing.T) {
	const merge = 10 * time.Millisecond
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, unsynced()), w.start("b", addrB, unsynced(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		<-time.After(20 * time.Second)
		b.replica.mu.Lock()
		b.slow = merge
		b.replica.mu.Unlock()
		for i := range 60 {
			a.put("flows", key(i), value(i))
			<-time.After(2 * coalesce)
		}
		p, began := a.peers()[0], time.Now()
		if err := a.ping(p.name, p.addr); err != nil || time.Since(began) > merge {
			t.Errorf("a probe took %v: %v", time.Since(began), err)
		}
	})
}

// hangingDials is a port whose dials get no answer once hang is set.
type hangingDials struct {
	memberlist.Transport
	hang *atomic.Bool
}

func (h hangingDials) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if h.hang.Load() {
		time.Sleep(timeout)
		return nil, os.ErrDeadlineExceeded
	}
	return h.Transport.DialTimeout(addr, timeout)
}

// A merge can send by stream. If that hangs, changes of other members do not wait for it.
func TestHangingDialHoldsUpNoPackets(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		var hang atomic.Bool
		a, c := w.start("a", addrA, unsynced()), w.start("c", addrC, unsynced(addrA))
		b := w.start("b", addrB, func(cfg *Config) { unsynced(addrA)(cfg); cfg.Transport = hangingDials{cfg.Transport, &hang} })
		within(t, 3*time.Second, "ready", ready(a, b, c))
		<-time.After(20*time.Second + probeInterval/10)
		hang.Store(true)
		var batch wire.BatchWriter
		batch.Reset(a.me().name, &flows)
		batch.AddEntry(0, crdt.Entry{Key: key(0), Value: value(0), Version: crdt.Version{Member: "a"}}, bulkBytes)
		frame := batch.Encode(wire.Protocol, 1, true, 0) // it asks for an acknowledgement by stream
		if _, err := a.writePacket(packetWith(frame, a.cfg.Cluster, nil), memberlist.Address{Addr: addrB}); err != nil {
			t.Fatal(err)
		}
		<-time.After(10 * lan.Jitter)
		c.put("flows", key(1), value(1))
		within(t, 20*time.Millisecond, "b has both", func() bool { return b.replica.len("flows") == 2 })
	})
}

func TestCloseAfterFailedMove(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Node, cfg.Version, cfg.Bind, cfg.Logger = "a", "test", netip.MustParseAddrPort("127.0.0.1:0"), slog.New(slog.DiscardHandler)
	c, err := Open(cfg, newReplica("a", nil))
	if err != nil {
		t.Fatal(err)
	}
	c.move(transport.Choice{}) // no address
	<-c.fatal
	if err := c.Close(); err != nil { // it waits for the reader of packets
		t.Error(err)
	}
}

// TestFrameOf: a member finds the frame in what memberlist sends, and none in a packet that memberlist
// would refuse.
func TestFrameOf(t *testing.T) {
	one, two := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 32)
	first, _ := newKeyring([][]byte{one}, nil)
	second, _ := newKeyring([][]byte{two}, nil)
	both, _ := newKeyring([][]byte{one, two}, nil)
	frame := []byte("a frame")
	for name, test := range map[string]struct {
		cluster      string
		theirs, ours *keyring
		found        bool
	}{
		"in the clear":          {"ours", nil, nil, true},
		"the key that encrypts": {"ours", first, both, true},
		"another key":           {"ours", second, both, true},
		"a key of others":       {"ours", second, first, false},
		"they do not encrypt":   {"ours", nil, first, false},
		"we do not encrypt":     {"ours", first, nil, false},
		"another cluster":       {"theirs", nil, nil, false},
		"no cluster":            {"", nil, nil, false},
	} {
		packet := packetOf(t, frame, test.cluster, test.theirs)
		if got, found := frameOf(packet, "ours", test.ours); found != test.found || found && !bytes.Equal(got, frame) {
			t.Errorf("%s: %q, %v", name, got, found)
		}
		for i := range packet {
			damaged := bytes.Clone(packet)
			damaged[i] ^= 1
			for _, bad := range [][]byte{damaged, packet[:i]} {
				if got, found := frameOf(bad, "ours", test.ours); found {
					t.Errorf("%s: found %q in %x", name, got, bad)
				}
			}
		}
	}
}

func FuzzFrameOf(f *testing.F) {
	keys, _ := newKeyring([][]byte{bytes.Repeat([]byte{1}, 16)}, nil)
	f.Add([]byte("\xf4\x01c\x0c\xdc\xd9\x67\xbf\x08"))
	f.Add(append([]byte("\xf4\x01c\x01"), make([]byte, sealNonce+sealTag)...))
	f.Fuzz(func(t *testing.T, packet []byte) {
		before := bytes.Clone(packet)
		if frame, found := frameOf(packet, "c", nil); found && !bytes.HasSuffix(packet, frame) {
			t.Errorf("found %x", frame)
		}
		if frame, found := frameOf(packet, "c", keys); found {
			t.Errorf("found %x without the key", frame)
		}
		if !bytes.Equal(packet, before) {
			t.Error("the packet has changed")
		}
	})
}
