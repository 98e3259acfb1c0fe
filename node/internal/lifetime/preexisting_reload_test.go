package lifetime_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// userPair starts two agents with state directories on a table of logins. Host a has written the
// keys 0 to 4.
func userPair(t *testing.T, options node.MapOptions, capture mapwatch.Mode) (a, b *loadedHost, agent *nodetest.Host) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	hosts := loadedHosts(r, 2, userShape, options)
	for _, h := range slices.Backward(hosts) {
		h.config.Capture = capture
		agent = r.HostOf(h.config, h.Kernel, h.Map)
		agent.Up()
		h.Member = agent.Member
	}
	a, b = hosts[0], hosts[1]
	nodetest.Pass(5 * time.Second)
	for key := range 5 {
		a.put(t, key, user{seen: a.uptime(), state: 1})
	}
	nodetest.Pass(5 * time.Second)
	return a, b, agent
}

// changeUnseen changes the element at key in place, which no kernel hook sees. It also deletes the
// element at key+1.
func (h *loadedHost) changeUnseen(t *testing.T, key int) {
	t.Helper()
	value, _ := h.Map.Get(userKey(key))
	value = bytes.Clone(value)
	value[20]++
	if err := errors.Join(h.Map.Poke(userKey(key), value), h.Map.Remove(userKey(key+1), 0)); err != nil {
		t.Fatal(err)
	}
}

// TestOtherOptionsRollNothingBack checks that a program's changes just before and just after a
// change of options are not rolled back.
func TestOtherOptionsRollNothingBack(t *testing.T) {
	need.Long(t)
	for name, change := range map[string]func(*node.MapConfig){
		"same":    func(c *node.MapConfig) { c.Fields += "\nvalue[20:24]: same" },
		"target":  func(c *node.MapConfig) { c.Target = "name:flows" },
		"refresh": func(c *node.MapConfig) { c.Refresh = 0 },
		"send":    func(c *node.MapConfig) { c.Direction = node.DirectionSend },
	} {
		for _, capture := range []mapwatch.Mode{mapwatch.ModeScan, mapwatch.ModeFexit} {
			for _, how := range []struct{ reload, restart bool }{{true, false}, {false, true}, {true, true}} {
				t.Run(fmt.Sprintf("%s/%s/%+v", name, capture, how), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						a, b, agent := userPair(t, node.MapOptions{Fields: userFields, Refresh: time.Minute}, capture)
						agent.Config.Maps = slices.Clone(agent.Config.Maps)
						change(&agent.Config.Maps[0])
						if a.changeUnseen(t, 0); how.reload {
							a.Reconfigure(t, func(c *node.Config) { c.Maps = agent.Config.Maps })
						}
						if how.restart {
							agent.Down(false)
						}
						a.changeUnseen(t, 2)
						a.packet(t, 4)
						want := fmt.Sprintf("%x", a.Map.Content())
						if how.restart {
							agent.Up()
						}
						nodetest.Pass(time.Minute)
						if got := fmt.Sprintf("%x", a.Map.Content()); got != want {
							t.Errorf("the map has %s, want %s", got, want)
						}
						if b.Map.Len() != 3 || b.stateOf(0) != 2 || b.stateOf(2) != 2 {
							t.Errorf("the other host has %x", b.Map.Content())
						}
						if lines := a.lines("the map was replaced"); len(lines) > 0 {
							t.Errorf("log: %q", lines)
						}
					})
				})
			}
		}
	}
}

// TestChangesBeforeReloadCount lets a program change elements just before a reload, so that no scan has
// seen the changes yet. The agent must replicate those changes by the old options, not by the new ones.
func TestChangesBeforeReloadCount(t *testing.T) {
	need.Long(t)
	for _, options := range []node.MapOptions{{Direction: node.DirectionReceive}, {Events: node.EventsUpdate}, {Fields: userFields}} {
		synctest.Test(t, func(t *testing.T) {
			a, b, _ := userPair(t, node.MapOptions{}, mapwatch.ModeScan)
			b.changeUnseen(t, 0)
			for _, h := range []*loadedHost{b, a} {
				h.Reconfigure(t, func(c *node.Config) { c.Maps[0].MapOptions = options })
				nodetest.Pass(20 * time.Second)
			}
			for _, h := range []*loadedHost{a, b} {
				if h.Map.Len() != 4 || h.stateOf(0) != 2 {
					t.Errorf("%s has %x", h.config.Node, h.Map.Content())
				}
			}
		})
	}
}

// TestReloadSpreadsNoOldElement checks that an element that is older than its entry is not
// published as a change. That also holds after a reload has set the option "refresh", which affects
// which bytes of a value the agent compares.
func TestReloadSpreadsNoOldElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := userPair(t, node.MapOptions{Fields: userFields}, mapwatch.ModeScan)
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionSend })
		a.changeUnseen(t, 0)
		a.put(t, 5, user{state: 1})
		nodetest.Pass(5 * time.Second)
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Refresh = time.Minute })
		nodetest.Pass(5 * time.Second)
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionBoth })
		nodetest.Pass(5 * time.Second)
		for _, h := range []*loadedHost{a, b} {
			if h.Map.Len() != 5 || h.stateOf(0) != 2 || h.stateOf(5) != 1 {
				t.Errorf("%s has %x", h.config.Node, h.Map.Content())
			}
		}
	})
}

// TestStandbyKeepsItsMap checks that after a restart or a reload, a standby reports no replaced
// map, and still holds the connections.
func TestStandbyKeepsItsMap(t *testing.T) {
	for _, whileDown := range []func(){nil, func() {}} {
		synctest.Test(t, func(t *testing.T) {
			var log loadedHost
			a, b := nodetest.NATPair(t, func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
			a.Packet(t, 1)
			nodetest.Pass(2 * time.Second)
			changeFields(t, b, nodetest.IdleTimeout.Fields+"\nvalue[8:12]: same", whileDown)
			if lines := log.lines("the map was replaced"); len(lines) > 0 {
				t.Errorf("log: %q", lines)
			}
			b.BecomeActive(t)
			nodetest.WantHalves(t, "after the takeover", true, true, a.NAT, b.NAT)
		})
	}
}

// TestReloadKeepsSubset checks that reopened maps share the same elements as before.
func TestReloadKeepsSubset(t *testing.T) {
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		shared, private := flowOf(nodetest.SharedAddress, 1), flowOf(1, 1)
		startEgresses(a, b)
		a.open(1, shared)
		a.open(2, private)
		nodetest.Pass(3 * time.Second)
		for _, h := range []*egress{a, b} {
			h.Config.Maps = slices.Clone(h.Config.Maps)
			h.Config.Maps[0].Target, h.Config.Maps[1].Target = "name:flows", "name:tracks"
			h.Reconfigure(t, func(c *node.Config) { c.Maps = h.Config.Maps })
		}
		a.open(3, shared)
		nodetest.Pass(10 * time.Second)
		a.want(1, shared, shared)
		a.want(2, private, private)
		b.want(1, shared, shared)
		b.want(2, nil, nil)
		b.want(3, shared, shared)
	})
}
