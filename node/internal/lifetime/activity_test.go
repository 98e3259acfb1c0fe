package lifetime_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func addLastingNAT(r *nodetest.Rig, reverse, flows node.MapOptions) nodetest.RestartableNAT {
	c, h := r.PrepareNAT(time.Hour)
	c.Maps[0].MapOptions, c.Maps[1].MapOptions = reverse, flows
	n := nodetest.RestartableNAT{NAT: h, Agent: r.HostOf(c, h.Kernel, h.Map)}
	n.Up()
	return n
}

// TestExpireWithoutKeeps checks that a NAT's reverse element survives while packets change only the
// forward table. Both tables have the option "expire", but no link connects them, so the status
// must recommend one. A third member has its reverse table in a separate group and expires the
// element. The other two hosts must keep it all the same.
func TestExpireWithoutKeeps(t *testing.T) {
	need.Long(t)
	flows := node.MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute}
	timed := node.MapOptions{Fields: "value[0:4]: time s", Refresh: 15 * time.Second, Expire: time.Minute}
	for name, reverse := range map[string]node.MapOptions{"no fields": {Expire: time.Minute}, "a time that stands still": timed} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				apart := reverse
				apart.Group = "apart"
				a, b := r.AddNATWith(reverse, flows), r.AddNATWith(reverse, flows)
				r.AddNATWith(apart, flows)
				nodetest.Pass(5 * time.Second)
				for _, at := range []*nodetest.NAT{a, b} {
					for range 60 {
						at.Packet(t, 1)
						nodetest.Pass(5 * time.Second)
						nodetest.WantHalves(t, "while packets flow", true, true, a, b)
					}
				}
				if maps, _ := a.Maps(t.Context()); !strings.Contains(maps[0].Error, "keeps") || maps[1].Error != "" {
					t.Errorf("the status of the two maps says %q and %q", maps[0].Error, maps[1].Error)
				}
				if ready, why := a.Ready(t.Context()); !ready {
					t.Errorf("not ready: %q", why)
				}
				nodetest.Pass(4 * time.Minute)
				nodetest.WantHalves(t, "when all packets have ended", false, false, a, b)
				if maps, _ := a.Maps(t.Context()); maps[0].Error != "" {
					t.Errorf("at the end, the status says %q", maps[0].Error)
				}
			})
		})
	}
}

// TestExpireOfRewrittenElements checks that rewriting an element counts as activity even if no
// fields are declared. After a restart, the agent must still know that the map shows activity, and
// let the idle element expire.
func TestExpireOfRewrittenElements(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		o := node.MapOptions{Expire: time.Minute}
		lasting, b := addLastingNAT(r, o, node.MapOptions{}), r.AddNATWith(o, node.MapOptions{})
		a := lasting.NAT
		nodetest.Pass(5 * time.Second)
		forward, reverse := nodetest.NATKeys(1)
		for range 20 {
			if err := a.Reverse.Write(reverse, forward, 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(10 * time.Second)
			nodetest.WantHalves(t, "while it is written", false, true, a, b)
		}
		lasting.Restart()
		nodetest.Pass(70 * time.Second)
		nodetest.WantHalves(t, "a minute after the last write", false, false, a, b)
		if s := a.MapStatus(t); s.Error != "" {
			t.Error(s.Error)
		}
	})
}

// TestSignGoesWithItsOption checks that connections stop expiring when the option refresh, which
// made their activity visible, is removed. The activity that the last run saw must not count.
func TestSignGoesWithItsOption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := addLastingNAT(r, node.MapOptions{}, node.MapOptions{Fields: "value[0:8]: local\nvalue[12:16]: local", Deletes: node.DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute})
		for i := range 40 {
			if i == 15 {
				a.Agent.Config.Maps = slices.Clone(a.Agent.Config.Maps)
				a.Agent.Config.Maps[1].Refresh = 0
				a.Restart()
			}
			a.Packet(t, 1)
			nodetest.Pass(5 * time.Second)
			nodetest.WantHalves(t, "while packets flow", true, true, a.NAT)
		}
	})
}

// TestFoundElementAgainstOldDelete starts an agent without state on an element that another host
// has deleted. The delete is older than MapOptions.Expire. The element must survive if its time
// field shows a recent packet, but not if the field holds a future time, such as the end of a ban.
func TestFoundElementAgainstOldDelete(t *testing.T) {
	for ahead, stays := range map[time.Duration]bool{-time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			options := node.MapOptions{Fields: "value[0:8]: time", Expire: 30 * time.Second}
			client, _ := nodetest.NATKeys(1)
			write := func(h *nodetest.NAT) {
				at := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.Booted)+ahead))
				if err := h.Map.Write(client, append(at, make([]byte, 8)...), 0); err != nil {
					t.Fatal(err)
				}
			}
			a := r.AddNATWith(node.MapOptions{}, options)
			nodetest.Pass(5 * time.Second)
			write(a)
			nodetest.Pass(time.Second)
			if err := a.Map.Remove(client, 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Minute)
			c, b := r.PrepareNAT(time.Hour)
			c.Maps[0].MapOptions, c.Maps[1].MapOptions = node.MapOptions{}, options
			write(b)
			b.Member = r.Start(c, b.Kernel, b.Map)
			nodetest.Pass(10 * time.Second)
			nodetest.WantHalves(t, "with a time "+ahead.String()+" ahead", stays, false, a, b)
		})
	}
}

// TestExpireIsRefused checks the faults and warnings for configurations that could expire
// connections whose activity the agent cannot see. A configuration that an earlier release accepted
// gets only a warning: the agent must still start with it, and the program may show activity by
// rewriting its elements.
func TestExpireIsRefused(t *testing.T) {
	for _, test := range []struct {
		maps             []string
		warnings, faults int
	}{
		{[]string{"a=id:1"}, 0, 0},
		{[]string{"a=id:1,expire=1h"}, 0, 0},
		{[]string{"a=id:1,expire=1h", "b=id:2,expire=1h"}, 0, 0},
		{[]string{"a=id:1,expire=1h,deletes=newest"}, 1, 0},
		{[]string{"a=id:1,expire=1h,apply=takeover"}, 2, 0}, // The second warning is about a split brain.
		{[]string{"a=id:1,expire=1h", "b=id:2,deletes=newest,timer=5m,expire=10m"}, 1, 0},
		{[]string{"a=id:1,expire=1h", "b=id:2,keeps=a=key"}, 1, 1}, // The parent map "b" lacks the option "expire".
		{[]string{"a=id:1", "b=id:2,expire=1h,keeps=a=key"}, 2, 1},
		{[]string{"a=id:1,keeps=b=key", "b=id:2,expire=1h,keeps=a=key"}, 2, 2},
		{[]string{"a=id:1", "b=id:2,keeps=a=key", "timed=id:3,expire=1h,keeps=b=key"}, 0, 0},
		{[]string{"a=id:1", "b=id:2,deletes=newest,timer=5m,expire=10m,keeps=a=key"}, 0, 0},
		{[]string{"a=id:1", "b=id:2,deletes=newest,timer=5m,keeps=a=key"}, 1, 0}, // Nothing would clean up the map "a".
		{[]string{"b=id:2,deletes=newest,timer=5m,expire=1m"}, 1, 0},
	} {
		c := node.DefaultConfig()
		for _, text := range test.maps {
			m, err := node.ParseMap(text)
			if err != nil {
				t.Fatal(err)
			}
			if m.Name == "timed" {
				m.Fields = "value[0:8]: time"
			}
			c.Maps = append(c.Maps, m)
		}
		if warnings, faults := c.Warnings(), option.LinkFaults(c.Maps); len(warnings) != test.warnings || len(faults) != test.faults {
			t.Errorf("%v: %q and %v, want %d and %d", test.maps, warnings, faults, test.warnings, test.faults)
		}
	}
}

// TestExpireWithWrongKeeps checks that no host loses a connection's dependent if the option "keeps"
// links to the wrong elements, and that the status reports the mistake before a failover.
func TestExpireWithWrongKeeps(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		flows := node.MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute, Keeps: "reverse=0x00000000+value[8:12]"}
		a, b := r.AddNATWith(node.MapOptions{}, flows), r.AddNATWith(node.MapOptions{}, flows)
		nodetest.Pass(5 * time.Second)
		for range 60 {
			a.Packet(t, 1)
			nodetest.Pass(5 * time.Second)
			nodetest.WantHalves(t, "while packets flow", true, true, a, b)
		}
		if problem := a.MapStatus(t).Error; !strings.Contains(problem, "keeps") {
			t.Errorf("the status says %q", problem)
		}
		nodetest.Pass(nodetest.NATTimeout)
		a.Collect(t, true)
		nodetest.Pass(70 * time.Second)
		nodetest.WantHalves(t, "when the program has ended it", false, false, a, b)
		if problem := a.MapStatus(t).Error; problem != "" {
			t.Errorf("at the end, the status says %q", problem)
		}
	})
}

// TestWrongKeepsOfFound checks that no host loses the dependent of a pre-existing connection if the
// option "keeps" links to the wrong elements, even after the connection has moved to another host.
func TestWrongKeepsOfFound(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*nodetest.NAT
		for i := range 2 {
			c, h := r.PrepareNAT(time.Hour)
			if c.Maps[1].Keeps = "reverse=value[8:12]+0xc0000201"; i == 0 {
				h.Packet(t, 1)
			}
			h.Member = r.Start(c, h.Kernel, h.Map)
			hosts = append(hosts, h)
		}
		for _, at := range hosts {
			for range 30 {
				nodetest.Pass(5 * time.Second)
				nodetest.WantHalves(t, "while packets flow", true, true, hosts...)
				at.Packet(t, 1)
			}
		}
	})
}

// TestExpireLeavesTimersAlone checks that the option "expire" does not end a connection whose
// packets change only its timer. The timer ends the connection once the packets stop.
func TestExpireLeavesTimersAlone(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		reverse := node.MapOptions{Apply: node.ApplyTakeover}
		flows := node.MapOptions{Fields: "value[12:16]: local", Refresh: 10 * time.Second, Timer: nodetest.NATTimeout, Expire: time.Minute, Keeps: nodetest.NATReverses, Apply: node.ApplyTakeover}
		a, b := r.AddNATWith(reverse, flows), r.AddNATWith(reverse, flows)
		nodetest.Pass(5 * time.Second)
		forward, _ := nodetest.NATKeys(1)
		for i, at := range []*nodetest.NAT{a, b} {
			if _, err := at.SetRole(t.Context(), node.RoleActive); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				at.Packet(t, 1)
			}
			for second := range 300 {
				if err := at.Map.StartTimer(forward, nodetest.NATTimeout, i+second == 0); err != nil {
					t.Fatalf("after %d s on %s: %v", second, at.Name, err)
				}
				nodetest.Pass(time.Second)
				nodetest.WantHalves(t, fmt.Sprintf("after %d s of packets", second), true, true, at)
			}
			if i == 0 {
				a.Stop()
			}
		}
		nodetest.Pass(4 * time.Minute)
		nodetest.WantHalves(t, "when the packets have ended", false, false, b)
	})
}

// TestKeptElementComesLate checks that a dependent expires if the agent learns of it after its
// parent, and no further packet comes. The agent must not take the dependent for an element without
// a parent, which would not expire.
func TestKeptElementComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, a := r.PrepareNAT(time.Hour)
		a.Packet(t, 2) // so that the other map is not empty
		a.Member = r.Start(c, a.Kernel, a.Map)
		nodetest.Pass(5 * time.Second)
		forward, reverse := nodetest.NATKeys(1)
		value := append(binary.NativeEndian.AppendUint64(nil, uint64(time.Since(a.Booted))), append(reverse[4:8:8], 0, 0, 0, 0)...)
		if err := a.Map.Write(forward, value, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		if err := a.Reverse.Write(reverse, forward, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Minute)
		nodetest.WantHalves(t, "after expire", false, false, a)
	})
}

// TestShortConnection checks that a dependent that the program leaves behind expires, even if its
// parent begins and ends within one iteration of the event loop. The agent must not take the
// dependent for an element without a parent, which would not expire.
func TestShortConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddNAT(time.Hour)
		nodetest.Pass(5 * time.Second)
		forward, _ := nodetest.NATKeys(1)
		if err := a.Read(t.Context(), "flows", func(*crdt.Store) { // The event loop sees both changes in one iteration.
			a.Packet(t, 1)
			if err := a.Map.Remove(forward, 0); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Minute)
		nodetest.WantHalves(t, "after expire", false, false, a)
	})
}

// TestNoSignOfUse rewrites a reverse element a few times while connections begin. The agent must
// not conclude that the reverse table shows activity, because it would then expire the elements of
// live connections.
func TestNoSignOfUse(t *testing.T) {
	forward, other := nodetest.NATKeys(2)
	for name, happen := range map[string]func(m *fake.Map) error{
		"a SYN is retried": func(m *fake.Map) (err error) {
			for range 4 {
				err = errors.Join(err, m.Write(other, forward, 0))
				nodetest.Pass(time.Second)
			}
			return err
		},
		"connections have one port in turn": func(m *fake.Map) (err error) {
			for range 4 {
				err = errors.Join(err, m.Write(other, forward, 0))
				nodetest.Pass(2 * time.Second)
				err = errors.Join(err, m.Write(other, forward, 0))
				nodetest.Pass(2 * time.Second)
				err = errors.Join(err, m.Remove(other, 0))
			}
			return err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.AddNATWith(node.MapOptions{Expire: time.Minute}, node.MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute})
			nodetest.Pass(5 * time.Second)
			if err := happen(a.Reverse); err != nil {
				t.Fatal(err)
			}
			for range 30 {
				a.Packet(t, 1)
				nodetest.Pass(5 * time.Second)
				nodetest.WantHalves(t, "when "+name, true, true, a)
			}
		})
	}
}
