package gossip

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"regexp"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// The goroutine that reads packets merges a single change itself. If the merge blocks, a second
// goroutine takes over the reading, so no probe fails. After the merge, only one reader remains.
func TestSlowMergeHoldsUpNoPackets(t *testing.T) {
	for phase := time.Duration(0); phase < 2*swim.ProbeInterval; phase += swim.ProbeInterval / 4 {
		t.Run(phase.String(), func(t *testing.T) { slowMerge(t, phase, false) })
	}
	t.Run("its own probe", func(t *testing.T) { slowMerge(t, 0, true) })
}

// calling returns how many goroutines are blocked in the named method with pointer as the receiver
// or first argument.
func calling(method string, pointer any) int {
	synctest.Wait()
	var stacks bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a Buffer never fails
	return len(regexp.MustCompile(fmt.Sprintf(`\.%s\((\S+, )?%p`, method, pointer)).FindAll(stacks.Bytes(), -1))
}

func slowMerge(t *testing.T, phase time.Duration, probes bool) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, unsynced())
		<-time.After(swim.ProbeInterval / 3) // This keeps the probes of the two members apart.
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
		if calling("receive", b.roster.peers()[0]) != 1 {
			t.Error("the reader has left the merge to another goroutine")
		}
		if p, began := b.roster.peers()[0], time.Now(); probes && (b.net.ping(p.name, p.addr) != nil || time.Since(began) > 10*lan.Jitter) {
			t.Error("the answer to a probe had to wait")
		}

		<-time.After(2 * swim.ProbeInterval)
		for i := range 10 { // The acknowledgements of these changes arrive by UDP.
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
		if n := calling("readPackets", b.receiver); n != 1 {
			t.Errorf("%d goroutines read packets", n)
		}
	})
}

// The goroutine that reads packets hands a burst of merges to another goroutine, so a probe waits
// for at most one merge.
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
			<-time.After(2 * rumor.Coalesce)
		}
		p, began := a.roster.peers()[0], time.Now()
		if err := a.net.ping(p.name, p.addr); err != nil || time.Since(began) > merge {
			t.Errorf("a probe took %v: %v", time.Since(began), err)
		}
	})
}

// hangingDials is a transport whose dials time out once hang is set.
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

// A merge may have to send its acknowledgement by TCP. If that dial hangs, the changes of other
// members must not wait for it.
func TestHangingDialHoldsUpNoPackets(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		var hang atomic.Bool
		a, c := w.start("a", addrA, unsynced()), w.start("c", addrC, unsynced(addrA))
		b := w.start("b", addrB, func(cfg *Config) { unsynced(addrA)(cfg); cfg.Transport = hangingDials{cfg.Transport, &hang} })
		within(t, 3*time.Second, "ready", ready(a, b, c))
		<-time.After(20*time.Second + swim.ProbeInterval/10)
		hang.Store(true)
		var batch wire.BatchWriter
		batch.Reset(a.net.me().name, &flows)
		batch.AddEntry(0, crdt.Entry{Key: key(0), Value: value(0), Version: crdt.Version{Member: "a"}}, rumor.FrameBytes)
		frame := batch.Encode(1, true, 0) // The batch requests its acknowledgement by TCP.
		if _, err := a.net.writePacket(swim.PacketWith(frame, a.cfg.Cluster, nil), memberlist.Address{Addr: addrB}); err != nil {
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
	c.move(transport.Choice{}) // The move fails, because there is no address.
	<-c.life.fatal
	if err := c.Close(); err != nil { // Close waits for the goroutine that reads packets.
		t.Error(err)
	}
}
