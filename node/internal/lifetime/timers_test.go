package lifetime_test

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestAdoptedTimers checks that flows from another host time out on the host that now gets their
// packets, and then end everywhere. No host ends a flow whose packets reach another host.
func TestAdoptedTimers(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.AddTimedTracker(100*time.Hour), r.AddTimedTracker(time.Hour), r.AddTimedTracker(2*time.Hour)
		nodetest.Pass(5 * time.Second)
		const moves, dies = 1, 2
		hasAll := func(want bool, flow uint32, when string, hosts ...nodetest.TimedTracker) {
			t.Helper()
			for i, h := range hosts {
				if _, has := h.Sees(flow, 2); has != want {
					t.Errorf("%s, host %d has flow %d: %t", when, i, flow, has)
				}
			}
		}
		for range 70 {
			a.Packet(t, moves)
			a.Packet(t, dies)
			nodetest.Pass(time.Second)
		}
		hasAll(true, moves, "while a has its packets", a, b, c)
		a.Stop()
		for range 130 {
			b.Packet(t, moves)
			nodetest.Pass(time.Second)
		}
		hasAll(true, moves, "while b has its packets", b, c)
		hasAll(true, dies, "without packets", b, c)
		for range 130 { // The flow moves from b to c while both hosts are up.
			c.Packet(t, moves)
			nodetest.Pass(time.Second)
		}
		hasAll(true, moves, "while c has its packets", b, c)
		nodetest.Pass(50 * time.Second)
		hasAll(true, moves, "50 s after the last packet", b, c)
		nodetest.Pass(100 * time.Second)
		hasAll(false, moves, "after its time", b, c)
		hasAll(true, dies, "before it expires", b, c)
	})
}

// TestOnlyTimersShowUse uses a connection whose packets change only its timer, and whose timer
// callback deletes both halves. The connection must survive a failover and moves between hosts,
// also to a host whose agent is down or cut off. It must end after its last packet.
func TestOnlyTimersShowUse(t *testing.T) {
	need.Long(t)
	for name, flows := range map[string]node.MapOptions{
		"no other options": {},
		"expire":           {Expire: 2 * time.Minute},
		"a local field":    {Refresh: 10 * time.Second, Expire: 2 * time.Minute, Fields: "value[12:16]: local"},
		"a time of birth":  {Refresh: 10 * time.Second, Expire: 2 * time.Minute, Fields: "value[0:8]: time"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				flows.Timer, flows.Deletes, flows.Keeps = nodetest.NATTimeout, node.DeletesNewest, nodetest.NATReverses
				a, b := addLastingNAT(r, node.MapOptions{}, flows), addLastingNAT(r, node.MapOptions{}, flows)
				forward, reverse := nodetest.NATKeys(1)
				flow := func(at nodetest.RestartableNAT, seconds int, when string) {
					t.Helper()
					for second := 0; second < seconds; second += 3 {
						_ = at.Map.StartTimer(forward, nodetest.NATTimeout, false) // The simulated program ignores errors.
						nodetest.Pass(3 * time.Second)
						nodetest.WantHalves(t, fmt.Sprintf("%d s after %s", second, when), true, true, at.NAT)
					}
				}
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
				a.Map.OnTimer(func(_, _ []byte) { _ = a.Reverse.Remove(reverse, 0) })
				if err := a.Map.StartTimer(forward, nodetest.NATTimeout, true); err != nil {
					t.Fatal(err)
				}
				flow(a, 300, "the first packet")
				flow(b, 21, "a short move")
				flow(a, 300, "the move back")

				b.Agent.Down(false)
				flow(b, 150, "a move to a host without an agent")
				b.Up()
				flow(b, 300, "the start of its agent")

				r.Net.Partition([]string{a.Addr}, []string{b.Addr})
				flow(a, 150, "a move in a cut")
				r.Net.Heal()
				flow(a, 300, "the cut")

				a.Agent.Down(true)
				flow(b, 300, "a failover")
				nodetest.Pass(2*nodetest.NATTimeout + time.Second)
				if f, _ := b.Has(1); f {
					t.Error("the connection outlives its timer")
				}
				if flows.Expire > 0 {
					nodetest.Pass(flows.Expire + time.Minute)
					nodetest.WantHalves(t, "when the packets have ended", false, false, b.NAT)
				}
			})
		})
	}
}

// timersOnly are the options for a NAT whose packets change only timers.
var timersOnly = node.MapOptions{Timer: nodetest.NATTimeout, Deletes: node.DeletesNewest, Keeps: nodetest.NATReverses}

// beginTimed begins connection 1. The callback of its timer deletes both halves.
func beginTimed(t *testing.T, h *nodetest.NAT) {
	forward, reverse := nodetest.NATKeys(1)
	h.Packet(t, 1)
	h.Map.OnTimer(func(_, _ []byte) { _ = h.Reverse.Remove(reverse, 0) })
	if err := h.Map.StartTimer(forward, nodetest.NATTimeout, true); err != nil {
		t.Fatal(err)
	}
}

// TestLateNewsOfAMove sends one packet of a connection to another host, and a later packet to the
// owner. The owner learns of the first packet only after the second. The connection must live at
// least one timeout after the last packet, and at most two.
func TestLateNewsOfAMove(t *testing.T) {
	need.Long(t)
	for _, cut := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := addLastingNAT(r, node.MapOptions{}, timersOnly), addLastingNAT(r, node.MapOptions{}, timersOnly)
			nodetest.Pass(5 * time.Second)
			beginTimed(t, a.NAT)
			nodetest.Pass(2 * time.Second)
			back := r.Net.Heal
			if cut {
				r.Net.Partition([]string{a.Addr}, []string{b.Addr})
			} else {
				a.Agent.Down(false)
				back = a.Up
			}
			forward, _ := nodetest.NATKeys(1)
			err := b.Map.StartTimer(forward, nodetest.NATTimeout, false)
			nodetest.Pass(25 * time.Second)
			if err := errors.Join(err, a.Map.StartTimer(forward, nodetest.NATTimeout, false)); err != nil {
				t.Fatal(err)
			}
			back()
			for second := range int(nodetest.NATTimeout/time.Second) - 1 {
				nodetest.Pass(time.Second)
				nodetest.WantHalves(t, fmt.Sprintf("%d s after the last packet (cut: %t)", second+1, cut), true, true, a.NAT)
			}
			nodetest.Pass(nodetest.NATTimeout)
			if a.Map.Len()+b.Map.Len() > 0 {
				t.Error("the connection outlives its timer")
			}
		})
	}
}

// TestFirstStartLeavesTimers checks that a connection that is older than the agent keeps its
// program's callback, and does not expire while that timer runs.
func TestFirstStartLeavesTimers(t *testing.T) {
	for _, seconds := range []int{0, 200} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			c, h := r.PrepareNAT(time.Hour)
			c.Maps[1].MapOptions = timersOnly
			c.Maps[1].Expire = 3 * nodetest.NATTimeout
			beginTimed(t, h)
			h.Member = r.Start(c, h.Kernel, h.Map)
			forward, _ := nodetest.NATKeys(1)
			for range seconds / 10 {
				_ = h.Map.StartTimer(forward, nodetest.NATTimeout, false)
				nodetest.Pass(10 * time.Second)
				nodetest.WantHalves(t, "while packets flow", true, true, h)
			}
			if seconds == 0 {
				nodetest.Pass(nodetest.NATTimeout + time.Second)
				nodetest.WantHalves(t, "after its time", false, false, h)
			}
		})
	}
}

// TestTakeoverStartsTimers checks that a takeover starts the timers of all flows. The new host has
// all traffic, so a flow without a packet there is idle.
func TestTakeoverStartsTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		takeover := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
		a, b := r.AddTimedTracker(100*time.Hour, takeover), r.AddTimedTracker(time.Hour, takeover)
		nodetest.Pass(5 * time.Second)
		a.GiveRole(t, node.RoleActive)
		const used, idle = 1, 2
		a.Packet(t, used)
		a.Packet(t, idle)
		nodetest.Pass(time.Second)
		a.Stop()
		if report := b.GiveRole(t, node.RoleActive); report.Written != 2 {
			t.Fatalf("%+v", report)
		}
		for range 59 {
			b.Packet(t, used)
			nodetest.Pass(time.Second)
		}
		if n := b.Map.Len(); n != 2 {
			t.Errorf("%d flows before the time has passed, want 2", n)
		}
		for range 10 {
			b.Packet(t, used)
			nodetest.Pass(time.Second)
		}
		if _, has := b.Sees(used, 2); !has || b.Map.Len() != 1 || b.MapStatus(t).Entries != 1 {
			t.Errorf("%d flows are left, and the one in use is there: %t", b.Map.Len(), has)
		}
	})
}

// TestTimerRefused checks that options that contradict Timer, and maps without timers, are refused.
func TestTimerRefused(t *testing.T) {
	for _, change := range []func(*node.MapOptions){
		func(o *node.MapOptions) { o.Refresh, o.Fields = 21*time.Second, "value[0:8]: time" },
		func(o *node.MapOptions) { o.Direction = node.DirectionSend },
		func(o *node.MapOptions) { o.Direction = node.DirectionReceive },
		func(o *node.MapOptions) { o.Deletes = node.DeletesNone },
		func(o *node.MapOptions) { o.Deletes = node.DeletesAll },
		func(o *node.MapOptions) { o.Events = node.EventsUpdate },
		func(o *node.MapOptions) { o.Into = "/sys/fs/bpf/other" },
	} {
		m := node.MapConfig{MapOptions: node.MapOptions{Timer: time.Minute, Deletes: node.DeletesNewest}}
		if faults := option.Contradictions(m); len(faults) > 0 {
			t.Fatal(faults)
		}
		change(&m.MapOptions)
		if len(option.Contradictions(m)) == 0 {
			t.Errorf("%s is not refused", m.Text())
		}
	}
	kernel := fake.NewKernel(nil)
	defer kernel.Close()
	kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 8, MaxEntries: 1})
	c := node.DefaultConfig()
	c.Node, c.Kernel, c.Maps = "n", kernel, []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Timer: time.Minute, Deletes: node.DeletesNewest}}}
	c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	if _, err := node.New(c); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("a map without timers: %v", err)
	}
}

// TestTimerOfKept checks that the option timer is refused on a dependent map. Packets do not change
// a dependent, so its timer would delete it while in use.
func TestTimerOfKept(t *testing.T) {
	c := node.DefaultConfig()
	c.Node = "n"
	c.Maps = []node.MapConfig{
		{Name: "reverse", Target: "/sys/fs/bpf/reverse", MapOptions: node.MapOptions{Deletes: node.DeletesNewest}},
		{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Deletes: node.DeletesNewest, Timer: time.Minute, Keeps: "reverse=value[0:4]"}},
	}
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	c.Maps[0].Timer = time.Minute
	if err := c.Validate(); err == nil {
		t.Error("a timer of kept elements is not refused")
	}
}
