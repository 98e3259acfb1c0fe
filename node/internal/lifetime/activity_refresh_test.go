package lifetime_test

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFlowsLiveWhereTheyAreUsed checks that a flow stays on both hosts for ten minutes, although
// its packets pass only one and both collectors delete what looks idle. After a failover the flow
// continues on the other host, and unused flows end everywhere.
func TestFlowsLiveWhereTheyAreUsed(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddTracker(100*time.Hour), r.AddTracker(time.Hour)
		nodetest.Pass(5 * time.Second)
		const moves, ends, dies = 1, 2, 3
		pairs := func(seconds int, used func(i int), hosts ...*nodetest.Tracker) {
			t.Helper()
			for i := range seconds {
				used(i)
				nodetest.Pass(time.Second)
				if i%10 == 0 {
					for _, h := range hosts {
						h.Collect(t)
					}
				}
			}
		}
		versions := a.MapStatus(t).Counters
		pairs(600, func(i int) {
			for _, flow := range []uint32{moves, ends, dies} {
				a.Packet(t, flow)
				if _, known := b.Sees(flow, 2); i > 0 && !known {
					t.Fatalf("after %d s, the standby lacks flow %d, which is in use", i, flow)
				}
			}
		}, a, b)
		if a.Deleted+b.Deleted > 0 {
			t.Errorf("the collectors deleted %d and %d flows in use", a.Deleted, b.Deleted)
		}
		after := a.MapStatus(t).Counters
		if refreshes := after.Refreshed - versions.Refreshed; refreshes < 3*600/25 || refreshes > 3*600/15 || after.Local-versions.Local != 3 {
			t.Errorf("%d refreshes and %d versions of 3 flows in 600 s", refreshes, after.Local-versions.Local)
		}

		if err := a.Map.Remove(nodetest.ConntrackKey(ends, 2), 0); err != nil { // the flow has ended
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		if _, known := b.Sees(ends, 2); known {
			t.Error("the standby has a flow that has ended on the host that carried it")
		}

		r.Net.Kill(a.Addr) // From now on, b gets the packets of one flow.
		a.Stop()
		pairs(60, func(int) { b.Packet(t, moves) }, b)
		if _, known := b.Sees(dies, 2); !known {
			t.Error("b's collector deleted a flow of a, which may still use it")
		}
		pairs(240, func(int) { b.Packet(t, moves) }, b)
		if _, known := b.Sees(moves, 2); !known {
			t.Error("a flow in use is gone")
		}
		if _, known := b.Sees(dies, 2); known {
			t.Error("a flow of a dead host is still there")
		}
		if s := b.MapStatus(t); s.Counters.Undeleted == 0 || s.Counters.Expired != 1 || s.Entries != 1 {
			t.Errorf("%d entries, %+v", s.Entries, s.Counters)
		}
		pairs(300, func(int) {}, b)
		if n := len(b.Map.Content()); n > 0 {
			t.Errorf("%d flows are left", n)
		}
	})
}

// TestExpiredWhileCutOff cuts a host off until the other host has expired its flows. A flow in use
// must survive, and return to the other host after the partition. An unused flow must end.
func TestExpiredWhileCutOff(t *testing.T) {
	need.Long(t)
	for _, untimed := range []bool{false, true} {
		t.Run(fmt.Sprintf("untimed=%t", untimed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				fields := func(c *node.Config) {
					if untimed { // only the counter shows the use of a flow
						c.Maps[0].Fields = "value[0:12]: local\nvalue[16:20]: local"
					}
				}
				a, b := r.AddTracker(100*time.Hour, fields), r.AddTracker(time.Hour, fields)
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				a.Packet(t, 2)
				r.Net.Cut(a.Addr, b.Addr)
				r.Net.Cut(b.Addr, a.Addr)
				nodetest.Pass(time.Second)
				for range 300 {
					a.Packet(t, 1)
					nodetest.Pass(time.Second)
				}
				if n := len(b.Map.Content()); n != 0 {
					t.Errorf("b still has %d flows of a", n)
				}
				r.Net.Heal()
				for i := range 60 {
					a.Packet(t, 1)
					nodetest.Pass(time.Second)
					if _, known := a.Sees(1, 2); !known {
						t.Fatalf("a flow in use is gone %d s after the healing", i)
					}
				}
				if _, known := b.Sees(1, 2); !known {
					t.Error("b lacks a flow in use")
				}
				if _, known := a.Sees(2, 2); known {
					t.Error("an idle flow is still there")
				}
			})
		})
	}
}

// TestRestartWithoutState checks that flows in use survive the return of an agent without a state
// directory, even if the other members have only old times for these flows or have expired them.
func TestRestartWithoutState(t *testing.T) {
	need.Long(t)
	for _, down := range []int{90, 300} {
		t.Run(fmt.Sprint(down), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { restartWithoutState(t, down) }) })
	}
}

func restartWithoutState(t *testing.T, down int) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	b := r.AddTracker(time.Hour)
	var again node.Config // This is the configuration of the agent that comes back.
	a := r.AddTracker(100*time.Hour, func(c *node.Config) { again = *c })
	nodetest.Pass(5 * time.Second)
	use := func(seconds int) {
		t.Helper()
		for i := range seconds {
			a.Packet(t, 1)
			nodetest.Pass(time.Second)
			a.Collect(t)
			if _, known := a.Sees(1, 2); !known {
				t.Fatalf("the flow is gone %d s after the agent's return", i)
			}
		}
	}
	a.Packet(t, 2)
	use(20)
	a.Stop()
	use(down)
	if n := len(b.Map.Content()); (n == 0) != (down > 120) {
		t.Errorf("b has %d flows of a", n)
	}
	var err error
	if again.Transport, err = r.Net.Listen("10.0.1.1:7946"); err != nil {
		t.Fatal(err)
	}
	again.Bind = netip.MustParseAddrPort("10.0.1.1:7946")
	a.Member = r.Start(again, a.Kernel, a.Map)
	use(60)
	if _, known := b.Sees(1, 2); !known {
		t.Error("b lacks a flow in use")
	}
	if _, known := a.Sees(2, 2); known {
		t.Error("an idle flow is still there")
	}
}

// TestExpireWithoutFields checks that entries expire on all members if no program rewrites them.
// They also expire on a member without the option "expire", and if TombstoneMinAge is shorter than
// the time to expiry.
func TestExpireWithoutFields(t *testing.T) {
	need.Long(t)
	for _, minAge := range []time.Duration{time.Hour, 5 * time.Second} {
		t.Run(minAge.String(), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { expireWithoutFields(t, minAge) }) })
	}
}

func expireWithoutFields(t *testing.T, minAge time.Duration) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	for i := range 3 {
		c, kernel, m := r.Prepare(i, mapwatch.Shape{})
		if c.TombstoneMinAge = minAge; i < 2 {
			c.Maps[0].Expire = time.Minute
		}
		if err := m.Write(nodetest.Number(100), nodetest.Number(i), 0); err != nil { // a pre-existing element
			t.Fatal(err)
		}
		r.Start(c, kernel, m)
	}
	nodetest.Pass(5 * time.Second)
	r.Members[0].Write(t, 1, 1)
	r.Members[2].Write(t, 2, 2)
	nodetest.Pass(50 * time.Second)
	r.Members[2].Write(t, 2, 3)
	nodetest.Pass(30 * time.Second)
	r.Converge(t, 10*time.Second)
	if content := r.Members[0].Map.Content(); len(content) != 1 || content[string(nodetest.Number(2))] != string(nodetest.Number(3)) {
		t.Errorf("%x", content)
	}
}

// TestShorterTimes lets a program change a time field to an earlier time, as when it shortens a
// timeout. The other host's copy still has the later time, which must not count as activity on that
// host.
func TestShorterTimes(t *testing.T) {
	for _, ahead := range []time.Duration{0, 10 * time.Minute} {
		t.Run(ahead.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.AddTracker(100*time.Hour), r.AddTracker(time.Hour)
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				c, _ := a.Sees(1, 2)
				c.LastSeen = uint64(a.Uptime() + time.Hour)
				if err := a.Map.Write(nodetest.ConntrackKey(1, 2), c.Bytes(), 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(20 * time.Second)
				if c.LastSeen = 0; ahead > 0 {
					c.LastSeen = uint64(a.Uptime() + ahead)
				}
				if err := a.Map.Poke(nodetest.ConntrackKey(1, 2), c.Bytes()); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(time.Minute)
				at, _ := a.Sees(1, 2)
				if there, _ := b.Sees(1, 2); at.LastSeen != c.LastSeen || there.LastSeen > uint64(b.Uptime()+ahead) || ahead == 0 && there.LastSeen != 0 {
					t.Errorf("%v and %v, want %v", at, there, c)
				}
				if n := b.MapStatus(t).Counters.Refreshed; n > 0 {
					t.Errorf("%d refreshes by a host that does not use the flow", n)
				}
			})
		})
	}
}
