package rumor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// lateLink acknowledges each frame after a delay.
type lateLink struct {
	recorder
	sender *Sender
	delay  time.Duration
}

func (l *lateLink) acknowledge() {
	seq := l.sender.shared.seq.Load()
	time.AfterFunc(l.delay, func() { l.sender.HandleAck(wire.Ack{seq}) })
}

func (l *lateLink) SendPacket(frame []byte) error {
	l.acknowledge()
	return l.recorder.SendPacket(frame)
}
func (l *lateLink) SendStream(frame []byte) error {
	l.acknowledge()
	return l.recorder.SendStream(frame)
}

func TestLateMemberGetsFewerFrames(t *testing.T) {
	const changes, interval = 3000, 20 * time.Millisecond
	for name, test := range map[string]struct {
		pace     pace
		delay    time.Duration
		min, max int32 // min and max bound the expected number of frames.
	}{
		"a ring member that keeps up": {adaptive, time.Millisecond, changes * 9 / 10, changes},
		"an overloaded ring member":   {adaptive, time.Second, 1, changes / 10},
		"a late standby":              {prompt, time.Second, changes * 9 / 10, changes * 11 / 10},
		"a shortcut":                  {shortcut, time.Millisecond, changes / 5, changes / 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _ := newSender(t)
				link := &lateLink{sender: s, delay: test.delay}
				s.to.Link = link
				m, route := newMap("flows", changes), &Route{local: []hop{{[]Member{{Sender: s}}, test.pace}}}
				from := ""
				if test.pace == shortcut { // A member's own changes leave at once while the receiver keeps up.
					from, route.forwarded = "origin", route.local
				}
				for i := range m.slots {
					route.Spread(m, m.slots[i:i+1], from)
					time.Sleep(interval)
				}
				if !s.Drain(t.Context()) {
					t.Fatal("the member has stalled")
				}
				if frames := link.packets.Load() + link.streams.Load(); frames < test.min || frames > test.max {
					t.Errorf("%d frames, want %d to %d", frames, test.min, test.max)
				}
				if resent := s.shared.Stats().Resent; resent > changes/20 {
					t.Errorf("%d of %d entries were resent, although no packet was lost", resent, changes)
				}
			})
		})
	}
}

func TestTimeoutRecovers(t *testing.T) {
	var d ackDelay
	now := time.Now()
	d.observe(2*time.Second, now)
	if got := d.timeout(0, now); got != 4*time.Second {
		t.Errorf("the timeout after a delay of 2 s is %v", got)
	}
	if got := d.timeout(0, now.Add(4*peakHalfLife)); got != resendAfter {
		t.Errorf("the timeout after a quiet time is %v", got)
	}
}
