package node_test

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestClocksMove makes a host's wall clock wrong, as after the pause of a virtual machine, and then corrects it. Each element
// must keep its age on the host that wrote it, and get that age on the other host. No element may look changed, even after a
// restart.
func TestClocksMove(t *testing.T) {
	need.Long(t)
	t.Run("behind", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { testClocksMove(t, -10*time.Minute, 15*time.Second) })
	})
	t.Run("ahead", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { testClocksMove(t, 10*time.Minute, 0) })
	})
}

func testClocksMove(t *testing.T, wrong, refresh time.Duration) {
	r := nodetest.New(t, 1, simnet.Link{})
	options := func(c *node.Config) { c.MaxClockSkew, c.Maps[0].Refresh = time.Hour, refresh }
	c, kernel, m := r.Prepare(0, mapwatch.Shape{ValueBytes: 24})
	var ahead atomic.Int64
	ahead.Store(int64(wrong))
	c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	var logged bytes.Buffer
	c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	options(&c)
	h := nodetest.NewFieldHost(&c, time.Hour, map[string]int{"eth0": 2})
	a := &nodetest.Host{Member: &nodetest.Member{Kernel: kernel, Map: m}, Rig: r, Config: c, Disk: fakefs.New()}
	a.Up()
	h.Member = a.Member
	b := r.AddFieldHost(2*time.Hour, map[string]int{"eth0": 2}, options)
	nodetest.Pass(5 * time.Second)

	type flow struct {
		key     uint32
		written time.Time
	}
	var flows []flow
	write := func(on *nodetest.FieldHost) {
		flows = append(flows, flow{uint32(len(flows)) + 1, time.Now()})
		if err := on.Map.Write(nodetest.ConntrackKey(uint32(len(flows)), 2), nodetest.Conntrack{LastSeen: uint64(on.Uptime()), State: 1}.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
	}
	write(h)
	write(b)
	nodetest.Pass(5 * time.Second)
	ages := func(when string, on *nodetest.FieldHost, name string) {
		t.Helper()
		for _, f := range flows {
			got, ok := on.Sees(f.key, 2)
			if age, want := on.Uptime()-time.Duration(got.LastSeen), time.Since(f.written); !ok || (age-want).Abs() > time.Millisecond {
				t.Errorf("%s, flow %d is %v old on %s (%v), want %v", when, f.key, age, name, ok, want)
			}
		}
	}
	changes := func() uint64 { return a.MapStatus(t).Counters.Local + b.MapStatus(t).Counters.Local }
	before := changes()

	ahead.Store(0)
	write(h) // before the agent can have noticed
	write(b)
	nodetest.Pass(1500 * time.Millisecond)
	ages("soon", b, "b")
	nodetest.Pass(time.Minute)
	ages("later", h, "a")
	ages("later", b, "b")
	if n := changes() - before; n != 2 {
		t.Errorf("%d changes were found, want those of 2 new flows", n)
	}
	if said := strings.Count(logged.String(), "times in maps are corrected"); said != 1 || !strings.Contains(logged.String(), "by="+(-wrong).String()) {
		t.Errorf("the log says it %d times:\n%s", said, logged.String())
	}

	a.Down(true)
	nodetest.Pass(time.Second)
	a.Up()
	h.Member = a.Member
	nodetest.Pass(time.Minute)
	ages("after a restart", h, "a")
	ages("after a restart", b, "b")
	if s := a.MapStatus(t); s.Counters.Local != 0 || s.PendingApply != 0 || s.Digest != b.MapStatus(t).Digest {
		t.Errorf("after a restart, %d changes were found, %d entries wait", s.Counters.Local, s.PendingApply)
	}
}

// TestRestartAfterPause restarts the agent of a paused host before it has received what it missed. With the times from before the
// pause, elements in use would look idle. So the agent must leave them unchanged for a while, as it would without the restart.
func TestRestartAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *node.Config) { c.MaxClockSkew = time.Hour })
		c, kernel, m := r.Prepare(1, mapwatch.Shape{ValueBytes: 24})
		var wrong atomic.Int64
		wrong.Store(int64(-10 * time.Minute))
		c.Now = func() time.Time { return time.Now().Add(time.Duration(wrong.Load())) }
		c.MaxClockSkew = time.Hour
		h := nodetest.NewFieldHost(&c, 2*time.Hour, map[string]int{"eth0": 2})
		b := &nodetest.Host{Member: &nodetest.Member{Kernel: kernel, Map: m}, Rig: r, Config: c, Disk: fakefs.New()}
		b.Up()
		h.Member = b.Member
		nodetest.Pass(5 * time.Second)
		written := time.Now()
		if err := a.Map.Write(nodetest.ConntrackKey(1, 2), nodetest.Conntrack{LastSeen: uint64(a.Uptime()), State: 1}.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		before, ok := h.Sees(1, 2)
		if !ok {
			t.Fatal("the element did not arrive")
		}

		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		wrong.Store(0)
		nodetest.Pass(1500 * time.Millisecond) // the agent notices
		b.Down(true)
		b.Up()
		h.Member = b.Member
		nodetest.Pass(2 * time.Second)
		if now, _ := h.Sees(1, 2); now != before {
			t.Errorf("the element changed at once: %+v, it was %+v", now, before)
		}
		nodetest.Pass(time.Minute)
		now, _ := h.Sees(1, 2)
		if age, want := h.Uptime()-time.Duration(now.LastSeen), time.Since(written); (age - want).Abs() > time.Millisecond {
			t.Errorf("the element is %v old, want %v", age, want)
		}
		if s := b.MapStatus(t); s.Counters.Local != 0 || s.PendingApply != 0 {
			t.Errorf("%d changes were found, %d entries wait", s.Counters.Local, s.PendingApply)
		}
	})
}

// TestClocksMoveForever checks that the agent's history of clock steps stays bounded when a slow clock is corrected again and
// again.
func TestClocksMoveForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		var ahead atomic.Int64
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *node.Config) {
			c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		nodetest.Pass(5 * time.Second)
		for range 2 * host.MaxEarlier {
			ahead.Add(int64(2 * time.Second))
			nodetest.Pass(time.Second)
		}
		if err := a.Call(t.Context(), func() {
			if n := a.ClockJumps(); n != host.MaxEarlier {
				t.Errorf("remembers %d moves of the clocks, want %d", n, host.MaxEarlier)
			}
		}); err != nil {
			t.Fatal(err)
		}
	})
}

// TestHostIsSlow checks that the agent does not read HostFacts for each change, because those of an embedding program may be
// slow.
func TestHostIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		var read atomic.Int64
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2}, func(c *node.Config) {
			facts := c.Host
			c.Host = func(jiffies bool) (node.HostFacts, error) { read.Add(1); return facts(jiffies) }
		})
		nodetest.Pass(5 * time.Second)
		before := read.Load()
		for i := range 1000 {
			if err := a.Map.Write(nodetest.ConntrackKey(uint32(i), 2), nodetest.Conntrack{State: 1}.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Millisecond)
		}
		if n := read.Load() - before; n > 100 {
			t.Errorf("read %d times in a second", n)
		}
	})
}
