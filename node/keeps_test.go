package node

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

// natHost is a host with a NAT of two tables. The forward one has a connection with the time of its last
// packet, which packets change in place. The reverse one leads back, and no packet changes it.
type natHost struct {
	*rigNode
	reverse *fake.Map
	booted  time.Time
	mine    map[uint32]time.Time // when this host last saw a packet of each connection
}

const (
	natTimeout  = 45 * time.Second
	reversePin  = "/sys/fs/bpf/reverse"
	natAddress  = "\xc0\x00\x02\x01"
	natReverses = "reverse=0xc0000201+value[8:12]"
)

func (r *rig) prepareNAT(uptime time.Duration) (Config, *natHost) {
	c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{KeyBytes: 4, ValueBytes: 16})
	h := &natHost{booted: time.Now().Add(-uptime), mine: make(map[uint32]time.Time), rigNode: &rigNode{kernel: kernel, m: m}}
	h.reverse = kernel.AddMap(mapwatch.Shape{Target: reversePin, KeyBytes: 8, ValueBytes: 4})
	c.Host = func(bool) (HostFacts, error) { return HostFacts{Monotonic: time.Since(h.booted)}, nil }
	c.Maps = []MapConfig{{Name: "reverse", Target: reversePin}, {Name: "flows", Target: rigPin, MapOptions: MapOptions{
		Fields: "value[0:8]: time\nvalue[12:16]: local", Deletes: DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute, Keeps: natReverses}}}
	return c, h
}

func (r *rig) addNAT(uptime time.Duration) *natHost {
	c, h := r.prepareNAT(uptime)
	h.rigNode = r.start(c, h.kernel, h.m)
	return h
}

func natKeys(id uint32) (forward, reverse []byte) {
	forward = binary.NativeEndian.AppendUint32(nil, id)
	return forward, append([]byte(natAddress), binary.NativeEndian.AppendUint32(nil, 40000+id)...)
}

// has reports which halves of a connection a host has.
func (h *natHost) has(id uint32) (forward, reverse bool) {
	f, r := natKeys(id)
	_, forward = h.m.Get(f)
	_, reverse = h.reverse.Get(r)
	return forward, reverse
}

// packet lets a packet of a connection pass. It begins a connection that the host does not know.
func (h *natHost) packet(t *testing.T, id uint32) {
	t.Helper()
	forward, reverse := natKeys(id)
	value, known := h.m.Get(forward)
	if !known {
		value = make([]byte, 16)
		copy(value[8:], reverse[4:])
	}
	b := bytes.Clone(value)
	binary.NativeEndian.PutUint64(b, uint64(time.Since(h.booted)))
	binary.NativeEndian.PutUint32(b[12:], 1+binary.NativeEndian.Uint32(b[12:]))
	h.mine[id] = time.Now()
	err := error(nil)
	if known {
		err = h.m.Poke(forward, b)
	} else {
		err = errors.Join(h.reverse.Write(reverse, forward, 0), h.m.Write(forward, b, 0))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// collect is the clean-up of a daemon. It deletes both halves of what it takes for idle: by the time in
// the map, or by what its own host has seen.
func (h *natHost) collect(t *testing.T, own bool) {
	t.Helper()
	for key, value := range h.m.Content() {
		id := binary.NativeEndian.Uint32([]byte(key))
		idle := time.Since(h.booted) - time.Duration(binary.NativeEndian.Uint64([]byte(value)))
		if own {
			idle = time.Since(h.mine[id])
		}
		if idle > natTimeout {
			forward, reverse := natKeys(id)
			_ = h.reverse.Remove(reverse, 0) // it may be gone
			if err := h.m.Remove(forward, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestKeeps: the packets of a connection change one of its two elements. While they flow, no host
// loses either, whatever the clean-ups of the others do, also after a planned move from a host that
// wrote the reverse element last, and back. When they have ended, both elements go everywhere.
func TestKeeps(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.addNAT(100*time.Hour), r.addNAT(time.Hour), r.addNAT(time.Minute)
		pass(5 * time.Second)
		a.packet(t, 1)
		pass(time.Second)
		for move, at := range []*natHost{a, b, a, c} {
			for second := 0; second < 150; second += 5 {
				at.packet(t, 1)
				pass(5 * time.Second)
				if second%10 == 0 {
					for _, h := range []*natHost{a, b, c} {
						if h != at {
							h.collect(t, true)
						}
					}
					pass(100 * time.Millisecond)
				}
				for _, h := range []*natHost{a, b, c} {
					if forward, reverse := h.has(1); !forward || !reverse {
						t.Fatalf("%d s after move %d to %s, %s has forward %t, reverse %t", second, move, at.name, h.name, forward, reverse)
					}
				}
			}
		}
		pass(2 * time.Minute)
		for _, h := range []*natHost{a, b, c} {
			if forward, reverse := h.has(1); forward || reverse {
				t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.name, forward, reverse)
			}
		}
		maps, err := a.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%+v", maps[0].Counters)
	})
}

// TestKeepsAfterCut: while two hosts do not reach each other, a connection moves, and the clean-up of its
// old host ends it there. The new host keeps both elements, and the old one gets them back. So it is with
// two active hosts, and if both hosts of a pair have become active.
func TestKeepsAfterCut(t *testing.T) {
	need.Long(t)
	for _, apply := range []Apply{ApplyNow, ApplyTakeover} {
		t.Run(string(apply), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { keepsAfterCut(t, apply) }) })
	}
}

func keepsAfterCut(t *testing.T, apply Apply) {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	add := func() *natHost {
		c, h := r.prepareNAT(time.Hour)
		c.Maps[0].Apply, c.Maps[1].Apply = apply, apply
		c.Maps[1].Expire = 2 * time.Hour // so the reverse element seldom gets a new version
		h.rigNode = r.start(c, h.kernel, h.m)
		return h
	}
	a, b := add(), add()
	flow := func(h *natHost, d time.Duration) {
		t.Helper()
		for begin := time.Now(); time.Since(begin) < d; h.packet(t, 1) {
			pass(5 * time.Second)
			if forward, reverse := h.has(1); !forward || !reverse {
				t.Fatalf("%s has forward %t, reverse %t", h.name, forward, reverse)
			}
		}
	}
	activate := func(h *natHost) {
		t.Helper()
		if _, err := h.SetRole(t.Context(), RoleActive); err != nil && apply == ApplyTakeover {
			t.Fatal(err)
		}
	}
	pass(5 * time.Second)
	activate(a)
	a.packet(t, 1)
	flow(a, 10*time.Minute)
	r.net.Partition([]string{a.addr}, []string{b.addr})
	activate(b)
	flow(b, time.Minute)
	a.collect(t, true)
	if forward, reverse := a.has(1); forward || reverse {
		t.Fatalf("the clean-up of the old host has left forward %t, reverse %t", forward, reverse)
	}
	r.net.Heal()
	flow(b, time.Minute)
	if forward, reverse := a.has(1); !forward || !reverse {
		t.Errorf("the old host has got back forward %t, reverse %t", forward, reverse)
	}
}

// TestKeepsForOthers: the host that carries a connection says nothing of what belongs together, as
// members of earlier versions do. The others see its connection, and end no part of it: neither by
// expire nor by their clean-up after it has moved away from them.
func TestKeepsForOthers(t *testing.T) {
	need.Long(t)
	for name, plain := range map[string]MapOptions{
		"without keeps":            {Deletes: DeletesNewest, Refresh: 15 * time.Second},
		"without keeps but expire": {Deletes: DeletesNewest, Refresh: 15 * time.Second, Expire: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.addNAT(100*time.Hour), r.addNAT(time.Hour)
				c, other := r.prepareNAT(time.Minute)
				plain.Fields = c.Maps[1].Fields
				c.Maps[1].MapOptions = plain
				c.Maps[0].Deletes, c.Maps[0].Expire = plain.Deletes, plain.Expire
				other.rigNode = r.start(c, other.kernel, other.m)
				pass(5 * time.Second)
				a.packet(t, 1)
				pass(time.Second)
				for second := 0; second < 150; second += 5 {
					other.packet(t, 1)
					pass(5 * time.Second)
					a.collect(t, true)
					b.collect(t, true)
					pass(100 * time.Millisecond)
					for _, h := range []*natHost{a, b, other} {
						if forward, reverse := h.has(1); !forward || !reverse {
							t.Fatalf("after %d s, %s has forward %t, reverse %t", second, h.name, forward, reverse)
						}
					}
				}
				pass(3 * time.Minute)
				for _, h := range []*natHost{a, b, other} {
					if forward, reverse := h.has(1); forward || reverse {
						t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.name, forward, reverse)
					}
				}
			})
		})
	}
}

// whole wants both halves of connections on a host.
func (h *natHost) whole(t *testing.T, when string, ids ...uint32) {
	t.Helper()
	for _, id := range ids {
		if forward, reverse := h.has(id); !forward || !reverse {
			t.Fatalf("%s: of connection %d, %s has forward %t, reverse %t", when, id, h.name, forward, reverse)
		}
	}
}

// TestKeepsOneOfMany: the connections of a client, on two hosts, have one binding. It lives as long as
// the last of them.
func TestKeepsOneOfMany(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		const pin = "/sys/fs/bpf/clients"
		client := []byte("host")
		var hosts []*natHost
		var clients []*fake.Map
		for range 2 {
			c, h := r.prepareNAT(time.Hour)
			clients = append(clients, h.kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4}))
			c.Maps = append(c.Maps, MapConfig{Name: "clients", Target: pin})
			c.Maps[1].Keeps += "\nclients=0x686f7374"
			h.rigNode = r.start(c, h.kernel, h.m)
			hosts = append(hosts, h)
		}
		pass(5 * time.Second)
		if err := clients[0].Write(client, client, 0); err != nil {
			t.Fatal(err)
		}
		for second := 0; second < 400; second += 5 {
			if second < 100 {
				hosts[0].packet(t, 1)
			}
			hosts[1].packet(t, 2)
			pass(5 * time.Second)
			for i := range hosts {
				if _, there := clients[i].Get(client); !there {
					t.Fatalf("after %d s, n%d lacks the binding", second, i)
				}
			}
		}
		pass(3 * time.Minute)
		for i := range hosts {
			if _, there := clients[i].Get(client); there {
				t.Errorf("all connections have ended, and n%d has the binding", i)
			}
		}
	})
}

// TestKeepsInFullMap: the reverse map of one host has no room for the connections of another. They do not
// expire for that, and it gets them when it has room.
func TestKeepsInFullMap(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addNAT(time.Hour)
		c, b := r.prepareNAT(time.Hour)
		const pin = "/sys/fs/bpf/small"
		c.Maps[0].Target, b.reverse = pin, b.kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 8, ValueBytes: 4, MaxEntries: 2})
		b.rigNode = r.start(c, b.kernel, b.m)
		pass(5 * time.Second)
		b.packet(t, 1)
		b.packet(t, 2)
		pass(time.Second)
		for second := 0; second < 300; second += 5 {
			if second < 100 {
				b.packet(t, 1)
				b.packet(t, 2)
			}
			a.packet(t, 3)
			a.packet(t, 4)
			pass(5 * time.Second)
			a.whole(t, fmt.Sprint(second, " s"), 3, 4)
			if second < 100 {
				b.whole(t, fmt.Sprint(second, " s"), 1, 2)
				if _, reverse := b.has(3); reverse {
					t.Fatal("the map is not full")
				}
			}
		}
		b.whole(t, "there is room", 3, 4)
	})
}

// TestKeepsOnStandby: a host on standby gets whole connections when it takes over, however old they are,
// and keeps them. Once their packets have ended, both hosts are without them.
func TestKeepsOnStandby(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		var hosts []*natHost
		for range 2 {
			c, h := r.prepareNAT(time.Hour)
			c.Maps[0].Apply, c.Maps[1].Apply = ApplyTakeover, ApplyTakeover
			h.rigNode = r.start(c, h.kernel, h.m)
			hosts = append(hosts, h)
		}
		pass(5 * time.Second)
		for turn := range 3 {
			active, other := hosts[turn%2], hosts[(turn+1)%2]
			for h, role := range map[*natHost]Role{active: RoleActive, other: RoleStandby} {
				if _, err := h.SetRole(t.Context(), role); err != nil {
					t.Fatal(err)
				}
			}
			pass(time.Second)
			if turn > 0 {
				active.whole(t, fmt.Sprint("takeover ", turn), 1, 2)
			}
			for second := 0; second < 200; second += 5 {
				active.packet(t, 1)
				active.packet(t, 2)
				pass(5 * time.Second)
				other.collect(t, true)
				active.whole(t, fmt.Sprintf("%d s after takeover %d", second, turn), 1, 2)
			}
		}
		pass(3 * time.Minute)
		for _, h := range hosts {
			if forward, reverse := h.has(1); forward || reverse {
				t.Errorf("the connection has ended, and %s has forward %t, reverse %t", h.name, forward, reverse)
			}
		}
	})
}

// TestKeptEndsAfterKill: an agent is killed after the entry of a kept element has ended, and before it has deleted the
// element. The next run deletes the element, unless the connection is in use on its host.
func TestKeptEndsAfterKill(t *testing.T) {
	need.Long(t)
	for name, inUse := range map[string]bool{"idle": false, "in use": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.addNAT(time.Hour)
				c, b := r.prepareNAT(time.Hour)
				agent := r.prepareLastingOf(c, b.kernel, b.m)
				up := func() { agent.up(); b.rigNode = agent.rigNode }
				up()
				pass(5 * time.Second)
				a.packet(t, 1)
				pass(45 * time.Second)
				agent.down(false) // the next run has not watched for long enough to delete the element at once
				up()
				forward, reverse := natKeys(1)
				session, _ := b.m.Get(forward)
				for begin, ended := time.Now(), false; !ended; pass(100 * time.Millisecond) {
					e, err := b.Entry(t.Context(), "reverse", reverse)
					if ended = e.Deleted; err != nil || time.Since(begin) > 5*time.Minute {
						t.Fatalf("the entry does not expire: %+v, %v", e, err)
					}
				}
				if _, there := b.has(1); !there {
					t.Fatal("the element is deleted before the kill")
				}
				agent.down(true)
				if inUse {
					if err := b.m.Write(forward, session, 0); err != nil {
						t.Fatal(err)
					}
					b.packet(t, 1)
				}
				up()
				for range 60 {
					if pass(5 * time.Second); inUse {
						b.whole(t, "after the restart", 1)
						b.packet(t, 1)
					}
				}
				for _, h := range []*natHost{a, b} {
					if forward, reverse := h.has(1); forward != inUse || reverse != inUse {
						t.Errorf("%s has forward %t, reverse %t", h.name, forward, reverse)
					}
				}
			})
		})
	}
}

// TestKeepsAfterRestart: the agent of the host that carries a connection was down for longer than the
// other members keep what they hear nothing of. The connection stays whole, and they get it again.
func TestKeepsAfterRestart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, state := range map[string]bool{"with its state": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				b := r.addNAT(time.Hour)
				c, a := r.prepareNAT(time.Hour)
				agent := r.prepareLastingOf(c, a.kernel, a.m)
				up := func() { agent.up(); a.rigNode = agent.rigNode }
				up()
				flow := func(d time.Duration) {
					t.Helper()
					for begin := time.Now(); time.Since(begin) < d; pass(5 * time.Second) {
						a.packet(t, 1)
						a.whole(t, fmt.Sprint(time.Since(begin)), 1)
					}
				}
				pass(5 * time.Second)
				flow(time.Minute)
				b.whole(t, "before", 1)
				agent.down(true)
				flow(3 * time.Minute)
				if forward, reverse := b.has(1); forward || reverse {
					t.Fatalf("the other host still has forward %t, reverse %t", forward, reverse)
				}
				if !state {
					agent.disk = fakefs.New()
				}
				up()
				flow(3 * time.Minute)
				b.whole(t, "after", 1)
			})
		})
	}
}

// TestKeepsInPattern: a map that a pattern stands for has the options of the one that keeps it.
func TestKeepsInPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, h := r.prepareNAT(time.Hour)
		c.Maps[0] = MapConfig{Target: "/sys/fs/bpf/rev*"}
		h.rigNode = r.start(c, h.kernel, h.m)
		pass(time.Second)
		if err := h.Call(t.Context(), func() {
			if m, known := h.Target("reverse"); !known || m.Deletes != DeletesNewest || m.Expire != time.Minute {
				t.Errorf("%t: %s", known, m.Text())
			}
		}); err != nil {
			t.Fatal(err)
		}
	})
}

// TestKeepsInCircles: elements refer to each other, and each to itself, on a host with many maps.
func TestKeepsInCircles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, h := r.prepareNAT(time.Hour)
		c.Maps[0].Keeps, c.Maps[1].Keeps = "flows=value\nreverse=key", natReverses+"\nflows=key"
		for i := range 40 {
			pin := fmt.Sprint("/sys/fs/bpf/other", i)
			h.kernel.AddMap(mapwatch.Shape{Target: pin})
			c.Maps = append(c.Maps, MapConfig{Name: fmt.Sprint("other", i), Target: pin})
		}
		h.rigNode = r.start(c, h.kernel, h.m)
		pass(time.Second)
		h.packet(t, 1)
		pass(time.Second)
		if maps, err := h.Maps(t.Context()); err != nil || maps[0].Entries != 1 || maps[0].Error != "" {
			t.Errorf("%+v, %v", maps[0], err)
		}
	})
}

// TestKeepsReload: a reload refuses what a start would refuse.
func TestKeepsReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, h := r.prepareNAT(time.Hour)
		h.rigNode = r.start(c, h.kernel, h.m)
		pass(time.Second)
		c.Maps = slices.Clone(c.Maps)
		c.Maps[1].Keeps = "reverse=value[8:12]"
		if err := h.Reload(t.Context(), c); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "a key of reverse has 8") {
			t.Errorf("reload: %v", err)
		}
	})
}

// TestKeepsNothing: parts in the wrong order make keys that the other map does not have. The status
// says so long before anything expires.
func TestKeepsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for keeps, want := range map[string]string{natReverses: "", "reverse=value[8:12]+0xc0000201": "lead to none there"} {
			r := newRig(t, 1, simnet.Link{})
			c, h := r.prepareNAT(time.Hour)
			c.Maps[1].Keeps = keeps
			h.rigNode = r.start(c, h.kernel, h.m)
			pass(time.Second)
			for id := range uint32(lifetime.MaxMisses) {
				h.packet(t, id)
			}
			pass(time.Second)
			if maps, err := h.Maps(t.Context()); err != nil || want == "" && maps[1].Error != "" || !strings.Contains(maps[1].Error, want) {
				t.Errorf("keeps %s: %q, %v", keeps, maps[1].Error, err)
			}
		}
	})
}

// TestKeepsOfATwin: a program stores both directions of IPv4 connections, and only one of IPv6. The same line is right for both maps.
func TestKeepsOfATwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, h := r.prepareNAT(time.Hour)
		tables := make(map[string]*fake.Map)
		c.Maps = nil
		for _, name := range []string{"flows_v4", "flows_v6", "logins"} {
			tables[name] = h.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name})
			c.Maps = append(c.Maps, MapConfig{Name: name, Target: "/sys/fs/bpf/" + name, MapOptions: MapOptions{Keeps: name + "=value", IdleTimeout: time.Hour}})
		}
		h.rigNode = r.start(c, h.kernel, tables["flows_v4"])
		pass(time.Second)
		for id := range uint64(2 * lifetime.MaxMisses) {
			for name, m := range tables {
				other := id + 1000
				if name == "flows_v4" {
					other = id ^ 1
				}
				if err := m.Write(binary.BigEndian.AppendUint64(nil, id), binary.BigEndian.AppendUint64(nil, other), 0); err != nil {
					t.Fatal(err)
				}
			}
			pass(10 * time.Millisecond)
		}
		pass(time.Second)
		maps, err := h.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range maps {
			if (m.Error != "") != (m.Name == "logins") {
				t.Errorf("map %s has the error %q", m.Name, m.Error)
			}
		}
	})
}

// TestKeepsRemoved: a reload that removes the last link of a map also removes what was wrong with the link.
func TestKeepsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wrong = "reverse=value[8:12]+0xc0000201"
		r := newRig(t, 1, simnet.Link{})
		c, h := r.prepareNAT(time.Hour)
		h.rigNode = r.start(c, h.kernel, h.m)
		pass(time.Second)
		for round, keeps := range []string{wrong, "", wrong} {
			c.Maps = slices.Clone(c.Maps)
			c.Maps[1].Keeps = keeps
			if err := h.Reload(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			for id := range uint32(lifetime.MaxMisses) {
				h.packet(t, uint32(round)*lifetime.MaxMisses+id)
			}
			pass(2 * time.Second)
			want := keeps == wrong
			if maps, err := h.Maps(t.Context()); err != nil || strings.Contains(maps[1].Error, "lead to none there") != want {
				t.Errorf("round %d, keeps %q: error of the map %q, %v", round, keeps, maps[1].Error, err)
			}
			var misled bool
			if err := h.Call(t.Context(), func() { misled = h.Lifetime().Misled("reverse") }); err != nil || misled != want {
				t.Errorf("round %d, keeps %q: expiry in the linked map is suspended: %t, %v", round, keeps, misled, err)
			}
		}
	})
}

// TestKeepsFaults: what cannot be right is refused, and the error says how it can be.
func TestKeepsFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		good, h := r.prepareNAT(time.Hour)
		u16 := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2}
		typed := h.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/typed", KeyBytes: 8, ValueBytes: 4})
		typed.SetLayouts(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "address", Layout: layout.Layout{Kind: layout.Int, Bytes: 4}}, {Name: "port", Offset: 32, Layout: u16}}}, layout.Layout{})
		good.Maps = append(good.Maps, MapConfig{Name: "typed", Target: "/sys/fs/bpf/typed"})
		defer h.kernel.Close()
		defer good.Transport.Shutdown()
		for _, test := range []struct {
			keeps  string
			expire time.Duration // of the map that is kept
			want   string
		}{
			{"reverse", 0, `want the name of a map`},
			{"reverse=port", 0, `want a member or bytes of key or value`},
			{"reverse=0x123+key", 0, `want two digits for each byte`},
			{"revers=key+key", 0, `there is no map revers`},
			{"/sys/fs/bpf/reverse=key+key", 0, `write the name of one that is there: reverse, `},
			{"reverse=key+value[8:20]", 0, `the value has 16 bytes`},
			{"reverse=key.port", 0, `the map has no types`},
			{"reverse=value[8:12]", 0, `these parts have 4 bytes, and a key of reverse has 8: name all of it`},
			{"typed=key+value[8:10]", 0, `a key of typed has 8: name what is its address (4), port (2), and write 0x00 for each byte of padding`},
			{natReverses, 20 * time.Second, `leave it out there`},
		} {
			c := good
			c.Maps = slices.Clone(good.Maps)
			c.Maps[1].Keeps, c.Maps[0].Expire = test.keeps, test.expire
			if n, err := New(c); err == nil {
				n.Close()
				t.Errorf("%s: no error", test.keeps)
			} else if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: %v, want %s", test.keeps, err, test.want)
			}
		}
	})
}
