package node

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
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// addNATWith starts a NAT whose options are not those that the manual recommends.
func (r *rig) addNATWith(reverse, flows MapOptions) *natHost {
	c, h := r.prepareNAT(time.Hour)
	c.Maps[0].MapOptions, c.Maps[1].MapOptions = reverse, flows
	h.rigNode = r.start(c, h.kernel, h.m)
	return h
}

// lastingNAT is a NAT whose agent can be restarted.
type lastingNAT struct {
	*natHost
	agent *lasting
}

func (r *rig) addLastingNAT(reverse, flows MapOptions) lastingNAT {
	c, h := r.prepareNAT(time.Hour)
	c.Maps[0].MapOptions, c.Maps[1].MapOptions = reverse, flows
	n := lastingNAT{h, r.prepareLastingOf(c, h.kernel, h.m)}
	n.up()
	return n
}

func (h lastingNAT) up() {
	h.agent.up()
	h.natHost.rigNode = h.agent.rigNode
}

func (h lastingNAT) restart() {
	h.agent.down(false)
	pass(time.Second)
	h.up()
}

func wantHalves(t *testing.T, when string, forward, reverse bool, hosts ...*natHost) {
	t.Helper()
	for _, h := range hosts {
		if f, r := h.has(1); f != forward || r != reverse {
			t.Fatalf("%s, %s has forward %t, reverse %t", when, h.name, f, r)
		}
	}
}

// TestExpireWithoutKeeps: a NAT has expire on both tables, and nothing says that they belong together. Packets change
// only one. No host loses the other, also if a member that knows only that table lets it expire. The status says why.
func TestExpireWithoutKeeps(t *testing.T) {
	need.Long(t)
	flows := MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute}
	timed := MapOptions{Fields: "value[0:4]: time s", Refresh: 15 * time.Second, Expire: time.Minute}
	for name, reverse := range map[string]MapOptions{"no fields": {Expire: time.Minute}, "a time that stands still": timed} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				apart := reverse
				apart.Group = "apart"
				a, b := r.addNATWith(reverse, flows), r.addNATWith(reverse, flows)
				r.addNATWith(apart, flows)
				pass(5 * time.Second)
				for _, at := range []*natHost{a, b} {
					for range 60 {
						at.packet(t, 1)
						pass(5 * time.Second)
						wantHalves(t, "while packets flow", true, true, a, b)
					}
				}
				if maps, _ := a.Maps(t.Context()); !strings.Contains(maps[0].Error, "keeps") || maps[1].Error != "" {
					t.Errorf("the status of the two maps says %q and %q", maps[0].Error, maps[1].Error)
				}
				if ready, why := a.Ready(t.Context()); !ready {
					t.Errorf("not ready: %q", why)
				}
				pass(4 * time.Minute)
				wantHalves(t, "when all packets have ended", false, false, a, b)
				if maps, _ := a.Maps(t.Context()); maps[0].Error != "" {
					t.Errorf("at the end, the status says %q", maps[0].Error)
				}
			})
		})
	}
}

// TestExpireOfRewrittenElements: a program writes its elements anew while it uses them. That shows the use without fields, and the next run knows it.
func TestExpireOfRewrittenElements(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		o := MapOptions{Expire: time.Minute}
		lasting, b := r.addLastingNAT(o, MapOptions{}), r.addNATWith(o, MapOptions{})
		a := lasting.natHost
		pass(5 * time.Second)
		forward, reverse := natKeys(1)
		for range 20 {
			if err := a.reverse.Write(reverse, forward, 0); err != nil {
				t.Fatal(err)
			}
			pass(10 * time.Second)
			wantHalves(t, "while it is written", false, true, a, b)
		}
		lasting.restart()
		pass(70 * time.Second)
		wantHalves(t, "a minute after the last write", false, false, a, b)
		if s := a.state(t); s.Error != "" {
			t.Error(s.Error)
		}
	})
}

// TestSignGoesWithItsOption: connections showed their use by refresh. Without that, they do not expire, whatever the last run saw.
func TestSignGoesWithItsOption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addLastingNAT(MapOptions{}, MapOptions{Fields: "value[0:8]: local\nvalue[12:16]: local", Deletes: DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute})
		for i := range 40 {
			if i == 15 {
				a.agent.config.Maps = slices.Clone(a.agent.config.Maps)
				a.agent.config.Maps[1].Refresh = 0
				a.restart()
			}
			a.packet(t, 1)
			pass(5 * time.Second)
			wantHalves(t, "while packets flow", true, true, a.natHost)
		}
	})
}

// TestBanOutlivesExpire: an element says when it ends. It does not expire before, also if another member lets it.
func TestBanOutlivesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		bans := MapOptions{Fields: "value[0:8]: time", Expire: 12 * time.Second}
		a, b := r.addNATWith(MapOptions{}, bans), r.addNATWith(MapOptions{}, bans)
		pass(5 * time.Second)
		client, _ := natKeys(1)
		until := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(a.booted)+time.Minute))
		if err := a.m.Write(client, append(until, make([]byte, 8)...), 0); err != nil {
			t.Fatal(err)
		}
		pass(20 * time.Second)
		if err := b.Call(t.Context(), func() { // as from a release that goes by the version alone
			m := b.Binding("flows")
			e, _ := m.State.Store.Get(client)
			e.Deleted, e.Value = true, nil
			_, _, _ = m.State.Receive(e, a.name, false, b.kernel.Now())
		}); err != nil {
			t.Fatal(err)
		}
		for range 39 {
			pass(time.Second)
			wantHalves(t, "before the ban ends", true, false, a, b)
		}
		pass(20 * time.Second)
		wantHalves(t, "after the ban", false, false, a, b)
	})
}

// TestFoundElementAgainstOldDelete: an agent without state finds an element that another host deleted longer than expire ago.
// A recent packet keeps the element. The future end of a ban does not.
func TestFoundElementAgainstOldDelete(t *testing.T) {
	for ahead, stays := range map[time.Duration]bool{-time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			options := MapOptions{Fields: "value[0:8]: time", Expire: 30 * time.Second}
			client, _ := natKeys(1)
			write := func(h *natHost) {
				at := binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.booted)+ahead))
				if err := h.m.Write(client, append(at, make([]byte, 8)...), 0); err != nil {
					t.Fatal(err)
				}
			}
			a := r.addNATWith(MapOptions{}, options)
			pass(5 * time.Second)
			write(a)
			pass(time.Second)
			if err := a.m.Remove(client, 0); err != nil {
				t.Fatal(err)
			}
			pass(time.Minute)
			c, b := r.prepareNAT(time.Hour)
			c.Maps[0].MapOptions, c.Maps[1].MapOptions = MapOptions{}, options
			write(b)
			b.rigNode = r.start(c, b.kernel, b.m)
			pass(10 * time.Second)
			wantHalves(t, "with a time "+ahead.String()+" ahead", stays, false, a, b)
		})
	}
}

// TestExpireIsRefused: the configuration alone says that elements are connections, and that nothing can show their use. A released option gets a warning, because
// the agent must start, and the program may write its elements anew.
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
		{[]string{"a=id:1,expire=1h", "b=id:2,keeps=a=key"}, 1, 1}, // b has no expire
		{[]string{"a=id:1", "b=id:2,expire=1h,keeps=a=key"}, 2, 1},
		{[]string{"a=id:1,keeps=b=key", "b=id:2,expire=1h,keeps=a=key"}, 2, 2},
		{[]string{"a=id:1", "b=id:2,keeps=a=key", "timed=id:3,expire=1h,keeps=b=key"}, 0, 0},
		{[]string{"a=id:1", "b=id:2,deletes=newest,timer=5m,expire=10m,keeps=a=key"}, 0, 0},
		{[]string{"a=id:1", "b=id:2,deletes=newest,timer=5m,keeps=a=key"}, 1, 0}, // a would never be cleaned up
		{[]string{"b=id:2,deletes=newest,timer=5m,expire=1m"}, 1, 0},
	} {
		c := DefaultConfig()
		for _, text := range test.maps {
			m, err := ParseMap(text)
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

// TestExpireWithWrongKeeps: keeps leads to other elements than those of the connections. The host whose program wrote these does
// not lose them, nor do the others, and the status says so before a failover.
func TestExpireWithWrongKeeps(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		flows := MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute, Keeps: "reverse=0x00000000+value[8:12]"}
		a, b := r.addNATWith(MapOptions{}, flows), r.addNATWith(MapOptions{}, flows)
		pass(5 * time.Second)
		for range 60 {
			a.packet(t, 1)
			pass(5 * time.Second)
			wantHalves(t, "while packets flow", true, true, a, b)
		}
		if problem := a.state(t).Error; !strings.Contains(problem, "keeps") {
			t.Errorf("the status says %q", problem)
		}
		pass(natTimeout)
		a.collect(t, true)
		pass(70 * time.Second)
		wantHalves(t, "when the program has ended it", false, false, a, b)
		if problem := a.state(t).Error; problem != "" {
			t.Errorf("at the end, the status says %q", problem)
		}
	})
}

// TestWrongKeepsOfFound: the same for a connection that is older than the agents, and moves.
func TestWrongKeepsOfFound(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*natHost
		for i := range 2 {
			c, h := r.prepareNAT(time.Hour)
			if c.Maps[1].Keeps = "reverse=value[8:12]+0xc0000201"; i == 0 {
				h.packet(t, 1)
			}
			h.rigNode = r.start(c, h.kernel, h.m)
			hosts = append(hosts, h)
		}
		for _, at := range hosts {
			for range 30 {
				pass(5 * time.Second)
				wantHalves(t, "while packets flow", true, true, hosts...)
				at.packet(t, 1)
			}
		}
	})
}

// TestExpireLeavesTimersAlone: packets change nothing but the timer of an element. Where that runs, it ends the connection,
// and expire does not.
func TestExpireLeavesTimersAlone(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		reverse := MapOptions{Apply: ApplyTakeover}
		flows := MapOptions{Fields: "value[12:16]: local", Refresh: 10 * time.Second, Timer: natTimeout, Expire: time.Minute, Keeps: natReverses, Apply: ApplyTakeover}
		a, b := r.addNATWith(reverse, flows), r.addNATWith(reverse, flows)
		pass(5 * time.Second)
		forward, _ := natKeys(1)
		for i, at := range []*natHost{a, b} {
			if _, err := at.SetRole(t.Context(), RoleActive); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				at.packet(t, 1)
			}
			for second := range 300 {
				if err := at.m.StartTimer(forward, natTimeout, i+second == 0); err != nil {
					t.Fatalf("after %d s on %s: %v", second, at.name, err)
				}
				pass(time.Second)
				wantHalves(t, fmt.Sprintf("after %d s of packets", second), true, true, at)
			}
			if i == 0 {
				a.stop()
			}
		}
		pass(4 * time.Minute)
		wantHalves(t, "when the packets have ended", false, false, b)
	})
}

// TestKeptElementComesLate: the agent learns of a connection before it does of the element that this keeps, and no further
// packet comes. That element is no orphan: it expires.
func TestKeptElementComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		c, a := r.prepareNAT(time.Hour)
		a.packet(t, 2) // so that the other map is not empty
		a.rigNode = r.start(c, a.kernel, a.m)
		pass(5 * time.Second)
		forward, reverse := natKeys(1)
		value := append(binary.NativeEndian.AppendUint64(nil, uint64(time.Since(a.booted))), append(reverse[4:8:8], 0, 0, 0, 0)...)
		if err := a.m.Write(forward, value, 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		if err := a.reverse.Write(reverse, forward, 0); err != nil {
			t.Fatal(err)
		}
		pass(3 * time.Minute)
		wantHalves(t, "after expire", false, false, a)
	})
}

// TestShortConnection: a connection begins and ends before the agent has a turn, and its program leaves the other element. That is no orphan either.
func TestShortConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addNAT(time.Hour)
		pass(5 * time.Second)
		forward, _ := natKeys(1)
		if err := a.Read(t.Context(), "flows", func(*crdt.Store) { // The event loop sees both changes in one iteration.
			a.packet(t, 1)
			if err := a.m.Remove(forward, 0); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
		pass(3 * time.Minute)
		wantHalves(t, "after expire", false, false, a)
	})
}

// TestNoSignOfUse: elements of the second table are written again, and no packet did that. It does not let live ones expire.
func TestNoSignOfUse(t *testing.T) {
	forward, other := natKeys(2)
	for name, happen := range map[string]func(m *fake.Map) error{
		"a SYN is retried": func(m *fake.Map) (err error) {
			for range 4 {
				err = errors.Join(err, m.Write(other, forward, 0))
				pass(time.Second)
			}
			return err
		},
		"connections have one port in turn": func(m *fake.Map) (err error) {
			for range 4 {
				err = errors.Join(err, m.Write(other, forward, 0))
				pass(2 * time.Second)
				err = errors.Join(err, m.Write(other, forward, 0))
				pass(2 * time.Second)
				err = errors.Join(err, m.Remove(other, 0))
			}
			return err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.addNATWith(MapOptions{Expire: time.Minute}, MapOptions{Fields: "value[0:8]: time\nvalue[12:16]: local", Refresh: 15 * time.Second, Expire: time.Minute})
			pass(5 * time.Second)
			if err := happen(a.reverse); err != nil {
				t.Fatal(err)
			}
			for range 30 {
				a.packet(t, 1)
				pass(5 * time.Second)
				wantHalves(t, "when "+name, true, true, a)
			}
		})
	}
}
