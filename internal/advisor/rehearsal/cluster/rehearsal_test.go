package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// rehearsed starts two members: a, which has written ten flows, and b, which is to take them over.
// change and shape apply to b.
func rehearsed(t *testing.T, change func(*node.Config), shape mapwatch.Shape) (a, b *nodetest.Member) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	a = r.Add()
	c, kernel, m := r.Prepare(1, shape)
	if change != nil {
		change(&c)
	}
	b = r.Start(c, kernel, m)
	nodetest.Pass(5 * time.Second)
	for i := range 10 {
		a.Write(t, i, i)
	}
	nodetest.Pass(time.Second)
	return a, b
}

// TestRehearse checks that a rehearsal names each reason why a host could not take over, with the
// number of entries that would be lost.
func TestRehearse(t *testing.T) {
	need.Long(t)
	for _, test := range []struct {
		want   string
		config func(*node.Config)
		shape  mapwatch.Shape
		happen func(t *testing.T, a, b *nodetest.Member)
	}{
		{want: "10 of 10 entries"},
		{want: "0 of 10 entries; 10 program flows", happen: func(t *testing.T, _, b *nodetest.Member) { b.Kernel.Unload(nodetest.Pin) }},
		{want: "0 of 10 entries; 10 map flows", happen: func(t *testing.T, _, b *nodetest.Member) { b.Kernel.Unpin(nodetest.Pin) }},
		{want: "0 of 10 entries; 10 direction flows", config: func(c *node.Config) { c.Maps[0].Direction = node.DirectionSend }},
		{want: "6 of 10 entries; 4 room flows", shape: mapwatch.Shape{MaxEntries: 6}},
		// The kernel refuses a delete. No entry is missing, so only the host's status shows the fault.
		{want: "9 of 9 entries; ? host flows", happen: func(t *testing.T, a, b *nodetest.Member) {
			b.Map.FailApply(1<<30, mapwatch.ErrPermission)
			a.RemoveKeys(t, 0, 1)
		}},
		{want: "0 of 10 entries; 10 standby flows", config: func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }},
		{want: "10 of 10 entries after a takeover", config: func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover },
			happen: func(t *testing.T, _, b *nodetest.Member) { b.GiveRole(t, node.RoleStandby) }},
		{want: "6 of 10 entries after a takeover; 4 room flows", config: func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }, shape: mapwatch.Shape{MaxEntries: 6},
			happen: func(t *testing.T, _, b *nodetest.Member) { b.GiveRole(t, node.RoleStandby) }},
		{want: "10 of 10 entries; 0 free", happen: func(t *testing.T, _, b *nodetest.Member) {
			ports := addQueue(t, b)
			b.Map.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Copies, From: code.Member{Map: ports.Shape().ID, Bytes: 4}})
		}},
		{want: "10 of 10 entries; 0 free", happen: func(_ *testing.T, _, b *nodetest.Member) { addNumber(b, 1024, 65535) }},
		// Each subscriber's element has a port counter of its own.
		{want: "10 of 10 entries; 0 free", happen: func(_ *testing.T, _, b *nodetest.Member) {
			b.Map.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts})
			b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, KeyBytes: 4, ValueBytes: 8}).
				SetUses(code.Use{Member: code.Member{At: 4, Bytes: 4}, Does: code.GoesBetween, From: code.Member{Bytes: 2}, To: code.Member{At: 2, Bytes: 2}})
		}},
	} {
		t.Run(test.want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := rehearsed(t, test.config, test.shape)
				if test.happen != nil {
					test.happen(t, a, b)
					nodetest.Pass(3 * time.Second)
				}
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), test.want)
			})
		})
	}
}

// addQueue adds a queue that is not empty to a host.
func addQueue(t *testing.T, to *nodetest.Member) *fake.Map {
	t.Helper()
	queue := to.Kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, Type: mapwatch.TypeQueue, ValueBytes: 4})
	if err := queue.Push(make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	return queue
}

// addNumber adds a port counter that runs from first to last and wraps around.
func addNumber(to *nodetest.Member, first, last uint16) {
	to.Map.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts})
	to.Kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 4, MaxEntries: 1}).
		SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.GoesRound, First: first, Last: last})
}

// TestRehearseNothing checks that a rehearsal reports no obstacle in harmless situations.
func TestRehearseNothing(t *testing.T) {
	for name, happen := range map[string]func(t *testing.T, b *nodetest.Member){
		"a queue of unknown purpose": func(t *testing.T, b *nodetest.Member) { addQueue(t, b) },
		"a queue that programs tell of new connections": func(t *testing.T, b *nodetest.Member) {
			addQueue(t, b).SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Copies, From: code.Member{Map: b.Map.Shape().ID, Bytes: 4}})
		},
		"a place in a ring": func(_ *testing.T, b *nodetest.Member) { addNumber(b, 1, 4095) },
		"programs use the map by an outer one": func(_ *testing.T, b *nodetest.Member) {
			b.Kernel.SetInner("/sys/fs/bpf/outer", b.Map)
			b.Kernel.Unload(nodetest.Pin)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, b := rehearsed(t, nil, mapwatch.Shape{})
				happen(t, b)
				nodetest.Pass(3 * time.Second)
				// Nothing shows what this unreplicated map is for, so the rehearsal asks about it
				// until it is declared local.
				if _, err := b.Kernel.Describe(nodetest.PortsPin); err == nil {
					nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 entries; ? unshared ports")
					c := b.Config()
					c.Local = []string{nodetest.PortsPin}
					if err := b.Reload(t.Context(), c); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 entries")
			})
		})
	}
}

// TestRehearseRemoved checks that a rehearsal names the remedy that restores elements which a local
// program has deleted. A manual scan is no remedy if the agent already undoes such deletes and the
// program repeats them.
func TestRehearseRemoved(t *testing.T) {
	for deletes, want := range map[node.Deletes]string{node.DeletesAll: "mapgossip scan flows", node.DeletesNewest: "apply=takeover"} {
		synctest.Test(t, func(t *testing.T) {
			// With an explicit interval, no extra scan finds the delete during the rehearsal.
			_, b := rehearsed(t, func(c *node.Config) { c.Maps[0].Deletes, c.ScanInterval = deletes, node.DefaultScanInterval }, mapwatch.Shape{})
			b.Map.Lose(1, fake.Silent)
			b.RemoveKeys(t, 3, 4)
			r := b.RehearseOne(t, "n0")
			nodetest.WantRehearsal(t, r, "9 of 10 entries; 1 removed flows")
			if len(r.Obstacles) == 1 && !strings.Contains(r.Obstacles[0].Text, want) {
				t.Errorf("deletes=%s: %s", deletes, r.Obstacles[0].Text)
			}
		})
	}
}

// TestRehearseWhom checks that a rehearsal without a name has a line for each other member, and
// answers an unknown name with the known ones.
func TestRehearseWhom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.Add()
		if all, err := a.Rehearse(t.Context(), ""); err != nil || len(all) != 0 {
			t.Errorf("alone: %+v, %v", all, err)
		}
		r.Add().Write(t, 1, 1)
		c := r.Add()
		nodetest.Pass(5 * time.Second)
		c.Write(t, 2, 2)
		c.Write(t, 3, 3)
		nodetest.Pass(time.Second)
		all, err := a.Rehearse(t.Context(), "")
		if err != nil || len(all) != 2 {
			t.Fatalf("%+v, %v", all, err)
		}
		nodetest.WantRehearsal(t, all[0], "1 of 1 entries")
		nodetest.WantRehearsal(t, all[1], "2 of 2 entries")
		for name, says := range map[string]string{
			"n0":   "n0 is this host: run 'mapgossip rehearse n0' on the one that is to take over, such as n1.",
			"lb-9": `no member is named "lb-9": name one of n1, n2`,
		} {
			if _, err := a.Rehearse(t.Context(), name); !errors.Is(err, node.ErrUnknownMember) || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// TestRehearseRoom checks that the rehearsal counts missing capacity for each other member as if it
// were the only one to fail.
func TestRehearseRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		writers := []*nodetest.Member{r.Add(), r.Add()}
		config, kernel, m := r.Prepare(2, mapwatch.Shape{MaxEntries: 6})
		config.Maps[0].Apply = node.ApplyTakeover
		standby := r.Start(config, kernel, m)
		nodetest.Pass(5 * time.Second)
		standby.GiveRole(t, node.RoleStandby)
		for i := range 10 {
			writers[i%2].Write(t, i, i)
		}
		nodetest.Pass(time.Second)
		all, err := standby.Rehearse(t.Context(), "")
		if err != nil || len(all) != 2 {
			t.Fatalf("%+v, %v", all, err)
		}
		for _, one := range all {
			nodetest.WantRehearsal(t, one, "1 of 5 entries after a takeover; 4 room flows")
			nodetest.WantRehearsal(t, standby.RehearseOne(t, one.Host), "1 of 5 entries after a takeover; 4 room flows")
		}
	})
}

// TestRehearseAfterMove checks that idle connections count for the new active host, although the
// former one has written them. Until a handover is complete, they count for the former one. The
// active host of another map does not matter.
func TestRehearseAfterMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const members = "n[012]"
		p := nodetest.NewPair(t, func(c *node.Config) { c.Maps[0].Members = members })
		small := p.HostOf(p.Prepare(2, mapwatch.Shape{MaxEntries: 6}))
		small.Config.Maps[0].Apply, small.Config.Maps[0].Members = node.ApplyTakeover, members
		small.Up()
		small.GiveRole(t, node.RoleStandby)
		other := p.PrepareHost(3)
		other.Config.Maps[0].Name, other.Config.Maps[0].Apply, other.Config.Maps[0].Members = "other", node.ApplyTakeover, "n3"
		other.Up()
		other.GiveRole(t, node.RoleActive)
		p.A.GiveRole(t, node.RoleActive)
		for i := range 10 {
			p.A.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		p.A.HandOverTo(t, p.B)
		nodetest.Pass(5 * time.Second)
		if r := small.RehearseOne(t, "n0"); r.Total != 10 || r.GoOn != 6 {
			t.Errorf("during the handover, %d of %d entries go on", r.GoOn, r.Total)
		}
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(5 * time.Second)
		nodetest.WantRehearsal(t, p.A.RehearseOne(t, "n1"), "10 of 10 entries")
		nodetest.WantRehearsal(t, small.RehearseOne(t, "n1"), "6 of 10 entries after a takeover; 4 room flows")
		if r := p.A.RehearseOne(t, "n2"); r.Total != 0 {
			t.Errorf("a standby carries %d entries", r.Total)
		}
		p.A.Down(true)
		nodetest.Pass(time.Minute)
		if r := small.RehearseOne(t, "n1"); r.Total != 10 || r.GoOn != 6 {
			t.Errorf("after the writer has died, %d of %d entries go on", r.GoOn, r.Total)
		}
	})
}

// TestRehearseConnections checks that the two elements of a connection count once, and that the
// connection is lost with either.
func TestRehearseConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddNAT(time.Hour)
		c, b := r.PrepareNAT(time.Minute)
		b.Member = r.Start(c, b.Kernel, b.Map)
		nodetest.Pass(5 * time.Second)
		for id := range uint32(10) {
			a.Packet(t, id)
		}
		nodetest.Pass(time.Second)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 connections")
		b.Kernel.Unload(nodetest.ReversePin)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "0 of 10 connections; 10 program reverse")
	})
}

// TestRehearseDaemon checks that a rehearsal assumes a user-space daemon behind a map that no
// program uses, if the map is pinned beside a used one. That does not hold if programs use another
// map of the same name, or if the map has lost a program.
func TestRehearseDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		beside := path.Dir(nodetest.Pin) + "/connections"
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *nodetest.Member {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			kernel.AddMap(mapwatch.Shape{Target: beside, Name: "connections"})
			c.Maps = append(c.Maps, node.MapConfig{Name: "connections", Target: beside})
			if i == 1 {
				kernel.Unload(nodetest.Pin)
			}
			return r.Start(c, kernel, m)
		}
		a, b := start(0), start(1)
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "1 of 1 entries")
		b.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/newer/flows", Name: b.Map.Shape().Name})
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "0 of 1 entries; 1 program flows; ? unshared flows")
		a.Kernel.Unload(nodetest.Pin)
		nodetest.WantRehearsal(t, a.RehearseOne(t, "n1"), "0 of 0 entries; 0 program flows; ? member flows")
	})
}

// TestRehearseKeeps checks that a rehearsal calls keeps wrong if its links repeatedly lead to no
// element, while the dependent map has an element without a parent.
func TestRehearseKeeps(t *testing.T) {
	for flows, want := range map[uint32]string{1: "2 of 2 connections", 3: "4 of 4 connections; 0 keeps flows"} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.AddNAT(time.Hour), r.AddNAT(time.Minute)
			nodetest.Pass(5 * time.Second)
			_, unkept := nodetest.NATKeys(100)
			if err := a.Reverse.Write(unkept, make([]byte, a.Reverse.Shape().ValueBytes), 0); err != nil {
				t.Fatal(err)
			}
			for id := range flows {
				forward, _ := nodetest.NATKeys(id)
				if err := a.Map.Write(forward, make([]byte, 16), 0); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(time.Second)
			nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), want)
		})
	}
}

// TestRehearseWithoutMaps checks that a rehearsal also counts connections whose maps have never
// been on this host, and counts each once if only one map is missing.
func TestRehearseWithoutMaps(t *testing.T) {
	for want, pins := range map[string][]string{
		"0 of 10 connections; 10 map flows":   {nodetest.Pin, nodetest.ReversePin},
		"0 of 10 connections; 10 map reverse": {nodetest.ReversePin},
	} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.AddNAT(time.Hour)
				c, b := r.PrepareNAT(time.Minute)
				for _, pin := range pins {
					b.Kernel.Unpin(pin)
				}
				b.Member = r.Start(c, b.Kernel, b.Map)
				nodetest.Pass(5 * time.Second)
				for id := range uint32(10) {
					a.Packet(t, id)
				}
				nodetest.Pass(time.Second)
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), want)
			})
		})
	}
}

// TestRehearseInterface checks that a rehearsal says how to give this host the interface that it lacks.
func TestRehearseInterface(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2})
		nodetest.Pass(5 * time.Second)
		for id, ifindex := range []uint32{2, 3, 3} {
			if err := a.Map.Write(nodetest.ConntrackKey(uint32(id), ifindex), nodetest.Conntrack{Ifindex: ifindex}.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Second)
		got := b.RehearseOne(t, "n0")
		nodetest.WantRehearsal(t, got, "1 of 3 entries; 2 interface flows")
		if text := got.Obstacles[0].Text; !strings.HasPrefix(text, "map flows: this host has no interface wan0, ") || !strings.HasSuffix(text, "ip link set dev NAME name wan0") {
			t.Error(text)
		}
	})
}

// TestRehearseClocks checks that a rehearsal reports a local clock that is ahead, because timeouts
// then expire earlier here than on the other host.
func TestRehearseClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		interfaces := map[string]int{"eth0": 2}
		a := r.AddFieldHost(time.Hour, interfaces)
		b := r.AddFieldHost(time.Hour, interfaces, func(c *node.Config) { c.Now = func() time.Time { return time.Now().Add(20 * time.Second) } })
		nodetest.Pass(5 * time.Second)
		for id, ends := range []time.Duration{time.Minute, 10 * time.Second, -time.Minute} {
			value := nodetest.Conntrack{LastSeen: uint64(a.Uptime() + ends), Seconds: uint32(a.Uptime().Seconds()), Ifindex: 2}
			if err := a.Map.Write(nodetest.ConntrackKey(uint32(id), 2), value.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Second)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "2 of 3 entries; 1 time flows")
	})
}

// TestRehearseLate checks that a rehearsal counts the other host's writes that have not arrived yet.
func TestRehearseLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 2 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			c.SyncInterval = time.Hour
			r.Start(c, kernel, m)
		}
		a, b := r.Members[0], r.Members[1]
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		if err := a.Read(t.Context(), "flows", func(store *crdt.Store) {
			for key := range 2 { // These never arrive, because the other member refuses timestamps from the future.
				e := nodetest.OtherEntry(key+2, time.Now().Add(24*time.Hour).UnixNano())
				e.Version.Member = "n0"
				if _, _, err := store.Merge(e); err != nil {
					t.Error(err)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "1 of 3 entries; 2 late flows")
	})
}

// TestRehearsalsAreTrue lets hosts with random maps, interfaces and roles rehearse the death of another
// host, and then kills that host. As many connections must survive as the rehearsals predicted.
func TestRehearsalsAreTrue(t *testing.T) {
	for seed := range nodetest.Seeds(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { rehearsalIsTrue(t, rand.New(rand.NewPCG(seed, 2))) })
		})
	}
}

func rehearsalIsTrue(t *testing.T, dice *rand.Rand) {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	apply := []node.Apply{node.ApplyNow, node.ApplyTakeover}[dice.IntN(2)]
	var hosts [2]*nodetest.FieldHost
	var lasting [2]*nodetest.Host
	for i := range hosts {
		shape := mapwatch.Shape{ValueBytes: 24}
		interfaces := map[string]int{"eth0": 2, "wan0": 3}
		if i == 1 {
			interfaces = map[string]int{"eth0": 5}
			if dice.IntN(2) == 0 {
				interfaces["wan0"] = 2
			}
			if dice.IntN(3) == 0 {
				shape.MaxEntries = 1 + dice.IntN(60)
			}
		}
		c, kernel, m := r.Prepare(i, shape)
		l := r.HostOf(c, kernel, m)
		hosts[i] = nodetest.NewFieldHost(&l.Config, time.Duration(1+i*99)*time.Hour, interfaces)
		l.Config.Maps[0].Apply = apply
		l.Up()
		hosts[i].Member, lasting[i] = l.Member, l
	}
	a, b := hosts[0], hosts[1]
	nodetest.Pass(5 * time.Second)
	if apply == node.ApplyTakeover {
		a.GiveRole(t, node.RoleActive)
		b.GiveRole(t, node.RoleStandby)
	}
	type flow struct{ id, ifindex uint32 }
	flows := make(map[flow]bool)
	for range 100 {
		f := flow{uint32(dice.IntN(60)), uint32(2 + dice.IntN(2))}
		if flows[f] = dice.IntN(4) > 0; !flows[f] {
			delete(flows, f)
			_ = a.Map.Remove(nodetest.ConntrackKey(f.id, f.ifindex), 0) // it may not be there
			continue
		}
		now := a.Uptime()
		value := nodetest.Conntrack{LastSeen: uint64(now), Seconds: uint32(now.Seconds()), Ifindex: f.ifindex, Packets: 1, State: uint32(dice.IntN(5))}
		if err := a.Map.Write(nodetest.ConntrackKey(f.id, f.ifindex), value.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Duration(dice.IntN(100)) * time.Millisecond)
	}
	nodetest.Pass(2 * time.Second)
	said := b.RehearseOne(t, "n0")
	if apply == node.ApplyTakeover && len(b.Map.Content()) > 0 {
		t.Fatalf("a rehearsal wrote %d elements", len(b.Map.Content()))
	}

	lasting[0].Down(true)
	if apply == node.ApplyTakeover {
		if _, err := b.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
	}
	nodetest.Pass(2 * time.Second)
	found := 0
	for f := range flows {
		name := map[uint32]string{2: "eth0", 3: "wan0"}[f.ifindex]
		index := b.Interfaces.Load().(map[string]int)[name]
		if _, there := b.Map.Get(binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, f.id), uint32(index))); index != 0 && there {
			found++
		}
	}
	if said.Total != len(flows) || said.GoOn != found {
		t.Errorf("%d of %d went on; it said %+v", found, len(flows), said)
	}
}

// TestRehearseUnsaidTime checks that a rehearsal reports an undeclared time field: programs compare
// it with the clock, but it is copied untranslated. This host has no traffic that would reveal it.
func TestRehearseUnsaidTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := rehearsed(t, nil, mapwatch.Shape{})
		b.Map.SetUses(code.Use{Member: code.Member{Bytes: 8}, Does: code.ComparesClock, Unit: code.Unit{By: 1}})
		if r := b.RehearseOne(t, a.Name); r.OK || len(r.Questions) != 1 || !strings.Contains(r.Questions[0].Text, "value[0:8]: time") {
			t.Errorf("%+v", r)
		}
	})
}

// TestSurveyNamesDaemonsMaps checks that another member learns which replicated maps no program
// uses here.
func TestSurveyNamesDaemonsMaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddNATWith(node.MapOptions{}, node.MapOptions{}), r.AddNATWith(node.MapOptions{}, node.MapOptions{})
		nodetest.Pass(5 * time.Second)
		b.Kernel.Unload(b.Reverse.Shape().Target)
		if s, err := a.Survey(t.Context(), b.Name, "", ""); err != nil || len(s.Suspects) != 1 || s.Suspects[0].Map != "reverse" {
			t.Errorf("got %+v, %v", s, err)
		}
	})
}
