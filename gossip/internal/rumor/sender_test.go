package rumor

import (
	"context"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/sched/random"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/seed"
)

type fakeMap struct {
	spec  wire.Map
	store *crdt.Store
	slots []crdt.Slot
}

func newMap(name string, entries uint64) *fakeMap {
	m := &fakeMap{spec: wire.Map{Name: name, KeyBytes: 8, ValueBytes: 8}, store: crdt.NewStore(8, 8)}
	for i := range entries {
		key := binary.BigEndian.AppendUint64(nil, i)
		slot, _, _ := m.store.Merge(crdt.Entry{Key: key, Value: key, Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "a"}})
		m.slots = append(m.slots, slot)
	}
	return m
}

func (m *fakeMap) Spec() *wire.Map                                    { return &m.spec }
func (m *fakeMap) Store() *crdt.Store                                 { return m.store }
func (m *fakeMap) Read(_ context.Context, fn func(*crdt.Store)) error { fn(m.store); return nil }

// recorder is a Link and a Repairer that counts its calls.
type recorder struct{ packets, streams, lost, stalls atomic.Int32 }

func (*recorder) LocalName() string         { return "a" }
func (*recorder) RTT() time.Duration        { return 0 }
func (*recorder) PacketCapacity() int       { return 1300 }
func (r *recorder) SendPacket([]byte) error { r.packets.Add(1); return nil }
func (r *recorder) SendStream([]byte) error { r.streams.Add(1); return nil }
func (r *recorder) RumorsLost()             { r.lost.Add(1) }
func (r *recorder) RumorsStalled()          { r.stalls.Add(1) }
func (*recorder) RumorsDrained()            {}

func newSender(t *testing.T) (*Sender, *recorder) {
	r := new(recorder)
	shared := New(Config{Launch: func(fn func()) bool { go fn(); return true }, Random: random.New(rand.NewPCG(seed.Base(), 1)), Log: slog.New(slog.DiscardHandler),
		Route: func(Map) *Route { return new(Route) }})
	return shared.NewSender(t.Context(), Receiver{Node: "b", Link: r, Repairer: r}), r
}

// An unacknowledged packet is resent by TCP. Then the member stalls, and gets no rumors until it
// resumes.
func TestSilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newSender(t)
		m, route := newMap("flows", 1), NewRoute(Member{Name: "a"}, []Member{{Name: "b", Sender: s}})
		expect := func(after time.Duration, want [3]int32) {
			t.Helper()
			time.Sleep(after)
			if got := [3]int32{r.packets.Load(), r.streams.Load(), r.stalls.Load()}; got != want {
				t.Fatalf("packets, streams and stalls: %v, want %v", got, want)
			}
		}
		route.Spread(m, m.slots, "")
		expect(0, [3]int32{1, 0, 0})
		expect(2*resendAfter, [3]int32{1, 1, 0})
		expect(ackTimeout, [3]int32{1, 1, 1})
		route.Spread(m, m.slots, "")
		expect(time.Second, [3]int32{1, 1, 1})
		if !s.Resume() || s.shared.Stats().Dropped != 1 {
			t.Errorf("no stall was ended: %+v", s.shared.Stats())
		}
		route.Spread(m, m.slots, "")
		expect(0, [3]int32{2, 1, 1})
	})
}

// Stream frames that were lost with their connection release their share of the window, even if
// later frames are acknowledged.
func TestLostFramesReleaseWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newSender(t)
		m := newMap("flows", 30_000)
		s.enqueue(laneLocal, m, m.slots, false)
		for i := range 60 {
			time.Sleep(time.Second)
			s.enqueue(laneLocal, m, m.slots[:1], i%2 == 0)
			time.Sleep(10 * Coalesce)
			s.HandleAck(wire.Ack{s.shared.seq.Load()})
		}
		if free := s.window.TryAcquire(WindowBytes); !free || r.lost.Load() == 0 || r.stalls.Load() != 0 {
			t.Errorf("window free: %t, after %d losses and %d stalls", free, r.lost.Load(), r.stalls.Load())
		}
	})
}

// A Sender is not idle while an unacknowledged packet moves back to the queue. Otherwise a member
// that is leaving would consider the packet's entries delivered.
func TestResentIsNotIdle(t *testing.T) {
	p, _ := newSender(t)
	p.flusher.Launch = func(func()) bool { return false } // The test calls flushAndExpire itself.
	m := newMap("flows", 0)
	begin := func(seq uint64) {
		p.flights.begin(seq, &flight{sent: time.Now().Add(-time.Second), m: m, slots: []crdt.Slot{1}})
	}
	begin(0)
	over := make(chan struct{})
	go func() {
		defer close(over)
		for seq := range uint64(20_000) {
			p.nextFlush = time.Time{}
			p.flushAndExpire()
			p.moves.Add(1) // This imitates flushAndExpire while it sends.
			begin(seq + 1)
			p.out.clear()
			p.moves.Add(1)
		}
		p.timer.Stop()
	}()
	for {
		select {
		case <-over:
			return
		default:
			if p.Idle() {
				t.Fatal("something waits or is in flight all the time")
			}
		}
	}
}
