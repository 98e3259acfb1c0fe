package rumor

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// ackLog is a Link that notes when each packet was acknowledged.
type ackLog struct {
	recorder
	t  *testing.T
	mu sync.Mutex
	at map[uint64]time.Time
}

func (l *ackLog) SendPacket(packet []byte) error {
	var d wire.Decoder
	frame, err := d.Open(packet)
	if err != nil {
		l.t.Fatal(err)
	}
	message, err := d.Decode(frame)
	if err != nil {
		l.t.Fatal(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, seq := range message.(wire.Ack) {
		l.at[seq] = time.Now()
	}
	return l.recorder.SendPacket(packet)
}

func TestSteadyPacketsShareAnAcknowledgement(t *testing.T) {
	const packets = 200
	for name, c := range map[string]struct {
		others    int
		gap       time.Duration
		mostAcks  int32
		mostDelay time.Duration
	}{
		"rare packets":    {1, steadyGap, packets, 0},
		"steady packets":  {maxImmediate, 10 * time.Millisecond, packets / 10, ackHold},
		"a flood":         {1, time.Microsecond, 2 + 2*packets/MaxPackets, ackHold},
		"a large cluster": {maxImmediate + 1, 10 * time.Millisecond, packets, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _ := newSender(t)
				for range c.others - 1 {
					s.shared.NewSender(t.Context(), s.to)
				}
				log := &ackLog{t: t, at: make(map[uint64]time.Time)}
				s.to.Link = log
				var merged [packets]time.Time
				for seq := range merged {
					merged[seq] = time.Now()
					s.Acknowledge([]uint64{uint64(seq)})
					if waiting := seq + 1 - log.len(); waiting >= MaxPackets/2 {
						t.Fatalf("%d packets wait, so that the member may turn to TCP", waiting)
					}
					time.Sleep(c.gap)
				}
				time.Sleep(time.Second)
				if log.len() != packets || log.packets.Load() > c.mostAcks {
					t.Fatalf("%d acknowledgements cover %d packets", log.packets.Load(), log.len())
				}
				for seq, at := range log.at {
					if delay := at.Sub(merged[seq]); delay > c.mostDelay {
						t.Fatalf("packet %d has waited for %v", seq, delay)
					}
				}
			})
		})
	}
}

func (l *ackLog) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.at)
}

// A change leaves at once although the member holds back its acknowledgements, but changes that
// follow within Coalesce share a packet.
func TestHeldAcknowledgementsDelayNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newSender(t)
		s.flusher.Launch = func(func()) bool { return false }
		m := newMap("flows", 4)
		route := NewRoute(Member{Name: "a"}, []Member{{Name: "b", Sender: s}})
		for i := range 3 {
			time.Sleep(Coalesce)
			route.Spread(m, m.slots[i:i+1], "")
		}
		route.Spread(m, m.slots[3:], "")
		if queued, _ := s.Backlog(); r.packets.Load() != 3 || queued != 1 {
			t.Errorf("%d packets have left at once, and %d keys wait; want 3 and 1", r.packets.Load(), queued)
		}
	})
}
