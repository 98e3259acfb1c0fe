package node

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// timed is a tracker whose program ends flows by a timer in each, and not by a collector.
type timed struct{ *tracker }

func (r *rig) addTimed(uptime time.Duration, options ...func(*Config)) timed {
	return timed{r.addTracker(uptime, append([]func(*Config){func(c *Config) {
		c.Maps[0].Expire, c.Maps[0].Timer = time.Hour, time.Minute
	}}, options...)...)}
}

// packet lets a packet of a flow pass. The program starts the timer anew.
func (h timed) packet(t *testing.T, flow uint32) {
	t.Helper()
	_, known := h.sees(flow, 2)
	h.tracker.packet(t, flow)
	err := h.m.StartTimer(conntrackKey(flow, 2), h.timeout, !known)
	if err != nil && !errors.Is(err, fake.ErrInvalid) { // it does not look whether there is a timer
		t.Fatal(err)
	}
}

// TestAdoptedTimers: flows that another host began end where their packets come now, as they would
// have ended there, and then everywhere. No host ends one whose packets come to another.
func TestAdoptedTimers(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.addTimed(100*time.Hour), r.addTimed(time.Hour), r.addTimed(2*time.Hour)
		pass(5 * time.Second)
		const moves, dies = 1, 2
		hasAll := func(want bool, flow uint32, when string, hosts ...timed) {
			t.Helper()
			for i, h := range hosts {
				if _, has := h.sees(flow, 2); has != want {
					t.Errorf("%s, host %d has flow %d: %t", when, i, flow, has)
				}
			}
		}
		for range 70 {
			a.packet(t, moves)
			a.packet(t, dies)
			pass(time.Second)
		}
		hasAll(true, moves, "while a has its packets", a, b, c)
		a.stop()
		for range 130 {
			b.packet(t, moves)
			pass(time.Second)
		}
		hasAll(true, moves, "while b has its packets", b, c)
		hasAll(true, dies, "without packets", b, c)
		for range 130 { // a move while both live
			c.packet(t, moves)
			pass(time.Second)
		}
		hasAll(true, moves, "while c has its packets", b, c)
		pass(50 * time.Second)
		hasAll(true, moves, "50 s after the last packet", b, c)
		pass(100 * time.Second)
		hasAll(false, moves, "after its time", b, c)
		hasAll(true, dies, "before it expires", b, c)
	})
}

// TestOnlyTimersShowUse: packets change nothing in a connection but its timer, and its callback deletes both halves. The traffic moves
// to and fro while all hosts live, also while the agent there is down or cut off, and then its host dies.
func TestOnlyTimersShowUse(t *testing.T) {
	need.Long(t)
	for name, flows := range map[string]MapOptions{
		"no other options": {},
		"expire":           {Expire: 2 * time.Minute},
		"a local field":    {Refresh: 10 * time.Second, Expire: 2 * time.Minute, Fields: "value[12:16]: local"},
		"a time of birth":  {Refresh: 10 * time.Second, Expire: 2 * time.Minute, Fields: "value[0:8]: time"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				flows.Timer, flows.Deletes, flows.Keeps = natTimeout, DeletesNewest, natReverses
				a, b := r.addLastingNAT(MapOptions{}, flows), r.addLastingNAT(MapOptions{}, flows)
				forward, reverse := natKeys(1)
				flow := func(at lastingNAT, seconds int, when string) {
					t.Helper()
					for second := 0; second < seconds; second += 3 {
						_ = at.m.StartTimer(forward, natTimeout, false) // the program does not look whether that works
						pass(3 * time.Second)
						wantHalves(t, fmt.Sprintf("%d s after %s", second, when), true, true, at.natHost)
					}
				}
				pass(5 * time.Second)
				a.packet(t, 1)
				a.m.OnTimer(func(_, _ []byte) { _ = a.reverse.Remove(reverse, 0) })
				if err := a.m.StartTimer(forward, natTimeout, true); err != nil {
					t.Fatal(err)
				}
				flow(a, 300, "the first packet")
				flow(b, 21, "a short move")
				flow(a, 300, "the move back")

				b.agent.down(false)
				flow(b, 150, "a move to a host without an agent")
				b.up()
				flow(b, 300, "the start of its agent")

				r.net.Partition([]string{a.addr}, []string{b.addr})
				flow(a, 150, "a move in a cut")
				r.net.Heal()
				flow(a, 300, "the cut")

				a.agent.down(true)
				flow(b, 300, "a failover")
				pass(2*natTimeout + time.Second)
				if f, _ := b.has(1); f {
					t.Error("the connection outlives its timer")
				}
				if flows.Expire > 0 {
					pass(flows.Expire + time.Minute)
					wantHalves(t, "when the packets have ended", false, false, b.natHost)
				}
			})
		})
	}
}

// timersOnly are the options for a NAT whose packets change only timers.
var timersOnly = MapOptions{Timer: natTimeout, Deletes: DeletesNewest, Keeps: natReverses}

// beginTimed begins connection 1. The callback of its timer deletes both halves.
func (h *natHost) beginTimed(t *testing.T) {
	forward, reverse := natKeys(1)
	h.packet(t, 1)
	h.m.OnTimer(func(_, _ []byte) { _ = h.reverse.Remove(reverse, 0) })
	if err := h.m.StartTimer(forward, natTimeout, true); err != nil {
		t.Fatal(err)
	}
}

// TestLateNewsOfAMove: one packet comes to another host, and a later one to the owner, which hears of the move only then. The connection has its
// whole time after the last packet, and no more than twice that.
func TestLateNewsOfAMove(t *testing.T) {
	need.Long(t)
	for _, cut := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.addLastingNAT(MapOptions{}, timersOnly), r.addLastingNAT(MapOptions{}, timersOnly)
			pass(5 * time.Second)
			a.beginTimed(t)
			pass(2 * time.Second)
			back := r.net.Heal
			if cut {
				r.net.Partition([]string{a.addr}, []string{b.addr})
			} else {
				a.agent.down(false)
				back = a.up
			}
			forward, _ := natKeys(1)
			err := b.m.StartTimer(forward, natTimeout, false)
			pass(25 * time.Second)
			if err := errors.Join(err, a.m.StartTimer(forward, natTimeout, false)); err != nil {
				t.Fatal(err)
			}
			back()
			for second := range int(natTimeout/time.Second) - 1 {
				pass(time.Second)
				wantHalves(t, fmt.Sprintf("%d s after the last packet (cut: %t)", second+1, cut), true, true, a.natHost)
			}
			pass(natTimeout)
			if a.m.Len()+b.m.Len() > 0 {
				t.Error("the connection outlives its timer")
			}
		})
	}
}

// TestFirstStartLeavesTimers: a connection that is older than the agent keeps its program's callback, and does not expire while that timer runs.
func TestFirstStartLeavesTimers(t *testing.T) {
	for _, seconds := range []int{0, 200} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			c, h := r.prepareNAT(time.Hour)
			c.Maps[1].MapOptions = timersOnly
			c.Maps[1].Expire = 3 * natTimeout
			h.beginTimed(t)
			h.rigNode = r.start(c, h.kernel, h.m)
			forward, _ := natKeys(1)
			for range seconds / 10 {
				_ = h.m.StartTimer(forward, natTimeout, false)
				pass(10 * time.Second)
				wantHalves(t, "while packets flow", true, true, h)
			}
			if seconds == 0 {
				pass(natTimeout + time.Second)
				wantHalves(t, "after its time", false, false, h)
			}
		})
	}
}

// busyTimers are those of a kernel without memory for them.
type busyTimers struct{ mapwatch.Timers }

func (busyTimers) Start([][]byte) error   { return mapwatch.ErrBusy }
func (busyTimers) Restart([][]byte) error { return mapwatch.ErrBusy }

// TestTimersWithoutMemory: while the kernel has no memory for timers, the agent remembers each element
// in use once, and none that has ended.
func TestTimersWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addTimed(100*time.Hour), r.addTimed(time.Hour)
		pass(5 * time.Second)
		a.packet(t, 1)
		pass(time.Second)
		var of *hostmap.Timers
		due := func(want int) {
			t.Helper()
			if err := b.Call(t.Context(), func() {
				if len(of.Due) != want || (of.Err == nil) != (want == 0) {
					t.Errorf("%d elements wait for a timer, want %d: %v", len(of.Due), want, of.Err)
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Call(t.Context(), func() {
			of = b.Binding("flows").Translation().ManagedTimers()
			of.Timers = busyTimers{of.Timers}
		}); err != nil {
			t.Fatal(err)
		}
		for range 90 {
			b.packet(t, 1)
			pass(time.Second)
		}
		due(1)
		if err := b.m.Remove(conntrackKey(1, 2), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		due(0)
	})
}

// TestTakeoverStartsTimers: a host that takes over has all traffic. So each flow that gets no packet
// there is idle.
func TestTakeoverStartsTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		takeover := func(c *Config) { c.Maps[0].Apply = ApplyTakeover }
		a, b := r.addTimed(100*time.Hour, takeover), r.addTimed(time.Hour, takeover)
		pass(5 * time.Second)
		a.give(t, RoleActive)
		const used, idle = 1, 2
		a.packet(t, used)
		a.packet(t, idle)
		pass(time.Second)
		a.stop()
		if report := b.give(t, RoleActive); report.Written != 2 {
			t.Fatalf("%+v", report)
		}
		for range 59 {
			b.packet(t, used)
			pass(time.Second)
		}
		if n := b.m.Len(); n != 2 {
			t.Errorf("%d flows before the time has passed, want 2", n)
		}
		for range 10 {
			b.packet(t, used)
			pass(time.Second)
		}
		if _, has := b.sees(used, 2); !has || b.m.Len() != 1 || b.state(t).Entries != 1 {
			t.Errorf("%d flows are left, and the one in use is there: %t", b.m.Len(), has)
		}
	})
}

// TestTimerRefused: options that contradict Timer, and maps without timers, are refused.
func TestTimerRefused(t *testing.T) {
	for _, change := range []func(*MapOptions){
		func(o *MapOptions) { o.Refresh, o.Fields = 21*time.Second, "value[0:8]: time" },
		func(o *MapOptions) { o.Direction = DirectionSend },
		func(o *MapOptions) { o.Direction = DirectionReceive },
		func(o *MapOptions) { o.Deletes = DeletesNone },
		func(o *MapOptions) { o.Deletes = DeletesAll },
		func(o *MapOptions) { o.Events = EventsUpdate },
		func(o *MapOptions) { o.Into = "/sys/fs/bpf/other" },
	} {
		m := MapConfig{MapOptions: MapOptions{Timer: time.Minute, Deletes: DeletesNewest}}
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
	kernel.AddMap(mapwatch.Shape{Target: rigPin, Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 8, MaxEntries: 1})
	c := DefaultConfig()
	c.Node, c.Kernel, c.Maps = "n", kernel, []MapConfig{{Name: "flows", Target: rigPin, MapOptions: MapOptions{Timer: time.Minute, Deletes: DeletesNewest}}}
	if _, err := New(c); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("a map without timers: %v", err)
	}
}

// TestTimerOfKept: nothing changes in an element that another one keeps, so its timer would end it
// while it is in use.
func TestTimerOfKept(t *testing.T) {
	c := DefaultConfig()
	c.Node = "n"
	c.Maps = []MapConfig{
		{Name: "reverse", Target: "/sys/fs/bpf/reverse", MapOptions: MapOptions{Deletes: DeletesNewest}},
		{Name: "flows", Target: rigPin, MapOptions: MapOptions{Deletes: DeletesNewest, Timer: time.Minute, Keeps: "reverse=value[0:4]"}},
	}
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	c.Maps[0].Timer = time.Minute
	if err := c.Validate(); err == nil {
		t.Error("a timer of kept elements is not refused")
	}
}
