package gossip

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/simnet"
	"github.com/vmihailenco/msgpack/v5"
)

// When one member detects a failure, all members learn of it before the first round of random
// pings, which can miss a member.
func TestNewsTravelsAtOnce(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		const members, gone = 16, 6
		for i := range members {
			w.start(fmt.Sprint("n", i), fmt.Sprintf("10.0.2.%d:7946", i+1), seeds("10.0.2.1:7946"))
		}
		within(t, 10*time.Second, "all members", w.sees(members))
		<-time.After(time.Minute)
		var took time.Duration
		for range gone {
			last := w.members[len(w.members)-1]
			w.kill(last)
			known := func(want int) func() bool {
				return func() bool {
					missing := want
					for _, m := range w.members {
						if stateOf(m, last.cfg.Node) == StateDead {
							missing--
						}
					}
					return missing <= 0
				}
			}
			within(t, time.Minute, "one member knows", known(1))
			took += within(t, 10*time.Second, "all members know", known(len(w.members)))
		}
		took /= gone
		if took > newsPause {
			t.Errorf("on average, news took %v to reach all members", took)
		}
	})
}

// hasAlive reports whether an unencrypted packet holds an alive message of the named member. Only an
// alive message has the field Port after the field Node.
func hasAlive(packet []byte, name string) bool {
	fields, _ := msgpack.Marshal([]string{"Node", name, "Port"}) // Strings always encode.
	return bytes.Contains(packet, fields[1:])
}

// A member's own update does not wait in memberlist's queue. The queue sends long messages first,
// and holds one for each member that a join has brought.
func TestOwnUpdateOvertakesTheQueue(t *testing.T) {
	const crowd, accuser = 300, 7
	claim := func(kind byte) func(*agent) []byte {
		return func(m *agent) []byte {
			return memberMessage(kind, map[string]any{"Incarnation": 100, "Node": m.net.me().name, "From": invented(accuser).Name()})
		}
	}
	for name, claim := range map[string]func(*agent) []byte{"suspect": claim(mlSuspect), "dead": claim(mlDead), "new metadata": nil} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				m := w.start("a", "10.0.2.1:7946", nil)
				ports := make([]*simnet.Transport, crowd)
				send := func(from int, message []byte) { _, _ = ports[from].WriteTo(append(label(), message...), m.addr) }
				received, self := make(chan int, 1<<16), m.net.me().name
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for i := range ports {
					addr := netip.MustParseAddrPort(numberedAddr(i))
					port, err := w.net.Listen(addr.String())
					if err != nil {
						t.Fatal(err)
					}
					defer port.Shutdown()
					ports[i] = port
					go func() {
						for {
							select {
							case p := <-port.PacketCh():
								if hasAlive(p.Buf, self) {
									received <- i
								}
							case <-ctx.Done():
								return
							}
						}
					}()
					send(i, aliveMessage(inventedIn(m.Cluster, i), addr.Addr().AsSlice(), int(addr.Port())))
				}
				within(t, time.Second, "all members", w.sees(crowd+1))
				// told waits for d, and returns who has received m's alive message since the last call.
				told := func(d time.Duration) (members []int) {
					for <-time.After(d); len(received) > 0; {
						members = append(members, <-received)
					}
					return members
				}
				told(10 * swim.ProbeInterval) // The metadata settles meanwhile.

				if claim == nil {
					m.unifier.tell()
				} else {
					send(0, claim(m))
				}
				limit := swim.RetransmitLimit(crowd + 1)
				got := told(newsPause)
				if len(got) < limit || claim != nil && !slices.Contains(got, accuser) {
					t.Fatalf("the update has reached members %v, want %d members, and %d if that member accuses", got, limit, accuser)
				}

				for i := range 100 {
					send(0, memberMessage(mlSuspect, map[string]any{"Incarnation": 200 + 2*i, "Node": m.net.me().name, "From": "x"}))
					<-time.After(swim.ProbeInterval / 100)
				}
				if got := told(3 * swim.ProbeInterval); len(got) == 0 || len(got) > 3*limit { // Two rounds, and the queue's.
					t.Errorf("100 suspicions in a second caused %d packets, want 1 to %d", len(got), 3*limit)
				}
			})
		})
	}
}
