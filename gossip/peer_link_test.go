package gossip

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// streamFrames returns how many frames all members have sent by TCP.
func (w *world) streamFrames() (frames uint64) {
	for _, m := range w.members {
		frames += m.Cluster.counters.streamFramesOut.Load()
	}
	return frames
}

// packetFrames returns how many frames all members have sent by UDP.
func (w *world) packetFrames() (frames uint64) {
	for _, m := range w.members {
		frames += m.Cluster.counters.packetFramesOut.Load()
	}
	return frames
}

// firewall counts the dials of its transports, and lets them time out while blocks is set.
type firewall struct {
	dials  atomic.Uint64
	blocks atomic.Bool
}

func (f *firewall) attach(_ int, c *Config) { c.Transport = behindFirewall{c.Transport, f} }

type behindFirewall struct {
	memberlist.Transport
	*firewall
}

func (f behindFirewall) DialTimeout(to string, timeout time.Duration) (net.Conn, error) {
	f.dials.Add(1)
	if f.blocks.Load() {
		time.Sleep(timeout)
		return nil, errors.New("i/o timeout")
	}
	return f.Transport.DialTimeout(to, timeout)
}

// The queries from and to an overloaded member go by UDP. Only a delay far above all recent ones
// looks like silence, which is rare.
func TestLateAnswersStayOnPackets(t *testing.T) {
	for _, lag := range []time.Duration{time.Second, 2500 * time.Millisecond} {
		t.Run(fmt.Sprint(lag), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				_, _, _, end := overloadedWorld(t, w, overload{lag: lag})
				defer end()
				streams, packets := w.streamFrames(), w.packetFrames()
				time.Sleep(5 * time.Minute)
				streams, packets = w.streamFrames()-streams, w.packetFrames()-packets
				if streams > packets/20 {
					t.Errorf("%d frames went by TCP, and %d by UDP", streams, packets)
				}
			})
		})
	}
}

// If all answers miss the timeout of a probe, members open only the streams of their periodic push/pulls.
func TestLateProbesOpenNoStreams(t *testing.T) {
	for _, size := range []int{5, largeSize} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				const watch = 30 * time.Second
				var wall firewall
				streams := func() uint64 {
					time.Sleep(watch / 2)
					before := wall.dials.Load() - w.streamFrames()
					staysInSync(t, watch, w.members)
					return wall.dials.Load() - w.streamFrames() - before
				}
				w.growTo(size, wall.attach)
				prompt := streams()
				w.net.SetLink(simnet.Link{Delay: 400 * time.Millisecond})
				if late := streams(); late > prompt+uint64(size) {
					t.Errorf("memberlist opens %d streams, and %d when answers are prompt", late, prompt)
				}
			})
		})
	}
}

// A member whose packets are blocked stays alive and in sync, and its changes arrive.
func TestBlockedPacketsAreReplacedByStreams(t *testing.T) {
	for _, test := range []struct {
		name              string
		size              int
		inbound, outbound bool
		fromStart         bool
	}{
		{name: "from the start", size: 3, inbound: true, outbound: true, fromStart: true},
		{name: "inbound from the start", size: 3, inbound: true, fromStart: true},
		{name: "outbound from the start", size: 3, outbound: true, fromStart: true},
		{name: "later", size: 3, inbound: true, outbound: true},
		{name: "inbound later", size: 3, inbound: true},
		{name: "outbound later", size: 3, outbound: true},
		{name: "later in a large cluster", size: largeSize, inbound: true, outbound: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				blocked := numberedAddr(test.size - 1)
				passes := func(from, to string, _ []byte) bool {
					lost := (test.inbound && to == blocked) || (test.outbound && from == blocked)
					return !lost
				}
				if test.fromStart {
					w.net.SetFilter(passes)
				}
				w.growTo(test.size, nil)
				time.Sleep(15 * time.Second)
				w.net.SetFilter(passes)
				staysInSync(t, 45*time.Second, w.members)

				first, last := w.members[0], w.members[test.size-1]
				first.put("flows", key(1), value(1))
				last.put("flows", key(2), value(2))
				within(t, 5*time.Second, "the changes arrive", same("flows", w.members...))
				if err := last.Sync(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Queries return to UDP when packets pass again.
func TestStreamsEndWithSilence(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(3, nil)
		w.net.SetFilter(func(string, string, []byte) bool { return false })
		time.Sleep(time.Minute)
		w.net.SetFilter(nil)
		time.Sleep(10 * time.Second)
		before := w.streamFrames()
		staysInSync(t, time.Minute, w.members)
		if frames := w.streamFrames() - before; frames > 0 {
			t.Errorf("%d frames went by TCP", frames)
		}
	})
}

// A member that was late, and whose packets are then blocked, is reached by TCP.
func TestLateMemberFallsSilent(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		_, _, _, end := overloadedWorld(t, w, overload{lag: 2500 * time.Millisecond})
		w.net.SetFilter(func(string, string, []byte) bool { return false })
		end()
		time.Sleep(2 * time.Minute)
		staysInSync(t, time.Minute, w.members)
	})
}

// Without TCP, members stay alive and small changes arrive. A difference that needs a session shows,
// and is repaired when TCP passes again.
func TestOnlyPacketsPass(t *testing.T) {
	for name, blockedMembers := range map[string]int{"in one direction": 1, "in both directions": 2} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				var wall firewall
				w.growTo(2, func(i int, c *Config) {
					if i < blockedMembers {
						wall.attach(i, c)
					}
				})
				a, b := w.members[0], w.members[1]
				wall.blocks.Store(true)
				time.Sleep(time.Minute)
				a.put("flows", key(1), value(1))
				within(t, time.Second, "the change arrives", same("flows", a, b))

				a.fill("flows", 1000, 1)
				time.Sleep(time.Minute)
				for _, o := range []Member{seen(a, b.node), seen(b, a.node)} {
					if o.State != StateAlive || o.InSync {
						t.Errorf("%s is %s, in sync: %v", o.Node, o.State, o.InSync)
					}
				}
				wall.blocks.Store(false)
				awaitSync(t, time.Minute, w.members)
			})
		})
	}
}
