package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// rehearse returns what n would do if the host died.
func (n *rigNode) rehearse(t *testing.T, host string) Rehearsal {
	t.Helper()
	all, err := n.Rehearse(t.Context(), host)
	if err != nil || len(all) != 1 || all[0].Host != host {
		t.Fatalf("%+v, %v", all, err)
	}
	r := all[0]
	ends := 0
	for _, o := range r.Obstacles {
		ends += o.Ends
	}
	if r.GoOn+ends != r.Total || r.OK != (len(r.Obstacles)+len(r.Questions) == 0) {
		t.Fatalf("the numbers do not add up: %+v", r)
	}
	return r
}

// wantRehearsal compares a rehearsal with a text such as "7 of 10 entries; 3 room flows".
func wantRehearsal(t *testing.T, r Rehearsal, want string) {
	t.Helper()
	got := fmt.Sprintf("%d of %d %s", r.GoOn, r.Total, r.Counted)
	if r.Takeover {
		got += " after a takeover"
	}
	for _, o := range r.Obstacles {
		got += strings.TrimRight(fmt.Sprintf("; %d %s %s", o.Ends, o.Kind, o.Map), " ")
	}
	for _, q := range r.Questions {
		got += strings.TrimRight(fmt.Sprintf("; ? %s %s", q.Kind, q.Map), " ")
	}
	if got != want {
		t.Errorf("got %s; want %s\n%+v\n%+v", got, want, r.Obstacles, r.Questions)
	}
}

// rehearsed is a host whose ten flows another one is to take over.
func rehearsed(t *testing.T, change func(*Config), shape mapwatch.Shape) (a, b *rigNode) {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	a = r.add()
	c, kernel, m := r.prepare(1, shape)
	if change != nil {
		change(&c)
	}
	b = r.start(c, kernel, m)
	pass(5 * time.Second)
	for i := range 10 {
		a.write(t, i, i)
	}
	pass(time.Second)
	return a, b
}

// TestRehearse: a rehearsal names each reason why a host could not go on, with the number of entries that end.
func TestRehearse(t *testing.T) {
	need.Long(t)
	for _, test := range []struct {
		want   string
		config func(*Config)
		shape  mapwatch.Shape
		happen func(t *testing.T, a, b *rigNode)
	}{
		{want: "10 of 10 entries"},
		{want: "0 of 10 entries; 10 program flows", happen: func(t *testing.T, _, b *rigNode) { b.kernel.Unload(rigPin) }},
		{want: "0 of 10 entries; 10 map flows", happen: func(t *testing.T, _, b *rigNode) { b.kernel.Unpin(rigPin) }},
		{want: "0 of 10 entries; 10 direction flows", config: func(c *Config) { c.Maps[0].Direction = DirectionSend }},
		{want: "6 of 10 entries; 4 room flows", shape: mapwatch.Shape{MaxEntries: 6}},
		{want: "9 of 9 entries; ? host flows", happen: func(t *testing.T, a, b *rigNode) { // a delete is refused: only the status knows
			b.m.FailApply(1<<30, mapwatch.ErrPermission)
			a.remove(t, 0, 1)
		}},
		{want: "0 of 10 entries; 10 standby flows", config: func(c *Config) { c.Maps[0].Apply = ApplyTakeover }},
		{want: "10 of 10 entries after a takeover", config: func(c *Config) { c.Maps[0].Apply = ApplyTakeover },
			happen: func(t *testing.T, _, b *rigNode) { b.give(t, RoleStandby) }},
		{want: "6 of 10 entries after a takeover; 4 room flows", config: func(c *Config) { c.Maps[0].Apply = ApplyTakeover }, shape: mapwatch.Shape{MaxEntries: 6},
			happen: func(t *testing.T, _, b *rigNode) { b.give(t, RoleStandby) }},
		{want: "10 of 10 entries; 0 free", happen: func(t *testing.T, _, b *rigNode) {
			ports := addQueue(t, b)
			b.m.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Copies, From: code.Member{Map: ports.Shape().ID, Bytes: 4}})
		}},
		{want: "10 of 10 entries; 0 free", happen: func(_ *testing.T, _, b *rigNode) { addNumber(b, 1024, 65535) }},
		{want: "10 of 10 entries; 0 free", happen: func(_ *testing.T, _, b *rigNode) { // a number for each subscriber
			b.m.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts})
			b.kernel.AddMap(mapwatch.Shape{Target: portsPin, KeyBytes: 4, ValueBytes: 8}).
				SetUses(code.Use{Member: code.Member{At: 4, Bytes: 4}, Does: code.GoesBetween, From: code.Member{Bytes: 2}, To: code.Member{At: 2, Bytes: 2}})
		}},
	} {
		t.Run(test.want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := rehearsed(t, test.config, test.shape)
				if test.happen != nil {
					test.happen(t, a, b)
					pass(3 * time.Second)
				}
				wantRehearsal(t, b.rehearse(t, "n0"), test.want)
			})
		})
	}
}

// TestAddUnnamedFree: a command with more privileges than the agent adds what the code shows, once, and only of the agent's own kernel.
func TestAddUnnamedFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := rehearsed(t, nil, mapwatch.Shape{})
		hosts := []Rehearsal{b.rehearse(t, "n0")}
		addNumber(b, 1024, 65535)
		bound, err := b.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		elsewhere, named := slices.Clone(bound), slices.Clone(b.Config().Maps)
		elsewhere[0].ID++
		named[0].Free = portsPin + "=key[0:4] from 1024 to 65535"
		add := func(configured []MapConfig, bound []MapStatus) bool {
			return AddUnnamedFree(t.Context(), b.kernel, configured, bound, hosts)
		}
		if add(b.Config().Maps, elsewhere) || add(named, bound) || !add(b.Config().Maps, bound) || add(b.Config().Maps, bound) || hosts[0].OK {
			t.Errorf("%+v", hosts)
		}
		wantRehearsal(t, hosts[0], "10 of 10 entries; 0 free")
	})
}

// addQueue adds a queue with something in it to a host.
func addQueue(t *testing.T, to *rigNode) *fake.Map {
	t.Helper()
	queue := to.kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: mapwatch.TypeQueue, ValueBytes: 4})
	if err := queue.Push(make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	return queue
}

// addNumber adds a number that programs count up, from first to last and round again.
func addNumber(to *rigNode, first, last uint16) {
	to.m.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts})
	to.kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 4, MaxEntries: 1}).
		SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.GoesRound, First: first, Last: last})
}

// TestRehearseNothing: what is no obstacle is not reported as one.
func TestRehearseNothing(t *testing.T) {
	for name, happen := range map[string]func(t *testing.T, b *rigNode){
		"a queue of unknown purpose": func(t *testing.T, b *rigNode) { addQueue(t, b) },
		"a queue that programs tell of new connections": func(t *testing.T, b *rigNode) {
			addQueue(t, b).SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.Copies, From: code.Member{Map: b.m.Shape().ID, Bytes: 4}})
		},
		"a place in a ring": func(_ *testing.T, b *rigNode) { addNumber(b, 1, 4095) },
		"programs use the map by an outer one": func(_ *testing.T, b *rigNode) {
			b.kernel.SetInner("/sys/fs/bpf/outer", b.m)
			b.kernel.Unload(rigPin)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, b := rehearsed(t, nil, mapwatch.Shape{})
				happen(t, b)
				pass(3 * time.Second)
				if _, err := b.kernel.Describe(portsPin); err == nil { // nothing shows what the map is for
					wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 entries; ? unshared ports")
					c := b.Config()
					c.Local = []string{portsPin}
					if err := b.Reload(t.Context(), c); err != nil {
						t.Fatal(err)
					}
				}
				wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 entries")
			})
		})
	}
}

// TestRehearseRemoved: a rehearsal names what brings back elements that a program here has deleted. A scan
// by hand is no help if the agent undoes such deletes by itself, and the program repeats them.
func TestRehearseRemoved(t *testing.T) {
	for deletes, want := range map[Deletes]string{DeletesAll: "mapgossip scan flows", DeletesNewest: "apply=takeover"} {
		synctest.Test(t, func(t *testing.T) {
			_, b := rehearsed(t, func(c *Config) { c.Maps[0].Deletes = deletes }, mapwatch.Shape{})
			b.m.Lose(1, fake.Silent)
			b.remove(t, 3, 4)
			r := b.rehearse(t, "n0")
			wantRehearsal(t, r, "9 of 10 entries; 1 removed flows")
			if len(r.Obstacles) == 1 && !strings.Contains(r.Obstacles[0].Text, want) {
				t.Errorf("deletes=%s: %s", deletes, r.Obstacles[0].Text)
			}
		})
	}
}

// TestRehearseWhom: without a name, each other member has its line, and an unknown name is answered
// with those that there are.
func TestRehearseWhom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.add()
		if all, err := a.Rehearse(t.Context(), ""); err != nil || len(all) != 0 {
			t.Errorf("alone: %+v, %v", all, err)
		}
		r.add().write(t, 1, 1)
		c := r.add()
		pass(5 * time.Second)
		c.write(t, 2, 2)
		c.write(t, 3, 3)
		pass(time.Second)
		all, err := a.Rehearse(t.Context(), "")
		if err != nil || len(all) != 2 {
			t.Fatalf("%+v, %v", all, err)
		}
		wantRehearsal(t, all[0], "1 of 1 entries")
		wantRehearsal(t, all[1], "2 of 2 entries")
		for name, says := range map[string]string{
			"n0":   "n0 is this host: run 'mapgossip rehearse n0' on the one that is to take over, such as n1.",
			"lb-9": `no member is named "lb-9": name one of n1, n2`,
		} {
			if _, err := a.Rehearse(t.Context(), name); !errors.Is(err, ErrUnknownMember) || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// TestRehearseRoom: what has no room here counts for each of the others, as if it were the only one.
func TestRehearseRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		writers := []*rigNode{r.add(), r.add()}
		config, kernel, m := r.prepare(2, mapwatch.Shape{MaxEntries: 6})
		config.Maps[0].Apply = ApplyTakeover
		standby := r.start(config, kernel, m)
		pass(5 * time.Second)
		standby.give(t, RoleStandby)
		for i := range 10 {
			writers[i%2].write(t, i, i)
		}
		pass(time.Second)
		all, err := standby.Rehearse(t.Context(), "")
		if err != nil || len(all) != 2 {
			t.Fatalf("%+v, %v", all, err)
		}
		for _, one := range all {
			wantRehearsal(t, one, "1 of 5 entries after a takeover; 4 room flows")
			wantRehearsal(t, standby.rehearse(t, one.Host), "1 of 5 entries after a takeover; 4 room flows")
		}
	})
}

// TestRehearseConnections: the two elements of a connection count once, and it ends with either.
func TestRehearseConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addNAT(time.Hour)
		c, b := r.prepareNAT(time.Minute)
		b.rigNode = r.start(c, b.kernel, b.m)
		pass(5 * time.Second)
		for id := range uint32(10) {
			a.packet(t, id)
		}
		pass(time.Second)
		wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 connections")
		b.kernel.Unload(reversePin)
		wantRehearsal(t, b.rehearse(t, "n0"), "0 of 10 connections; 10 program reverse")
	})
}

// TestRehearseDaemon: no program uses a map that is pinned beside one that they use. It is their daemon's, unless they use
// another one of its name.
func TestRehearseDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		beside := path.Dir(rigPin) + "/connections"
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *rigNode {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			kernel.AddMap(mapwatch.Shape{Target: beside, Name: "connections"})
			c.Maps = append(c.Maps, MapConfig{Name: "connections", Target: beside})
			return r.start(c, kernel, m)
		}
		a, b := start(0), start(1)
		pass(5 * time.Second)
		a.write(t, 1, 1)
		pass(time.Second)
		b.kernel.Unload(rigPin)
		wantRehearsal(t, b.rehearse(t, "n0"), "1 of 1 entries")
		b.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/newer/flows", Name: b.m.Shape().Name})
		wantRehearsal(t, b.rehearse(t, "n0"), "0 of 1 entries; 1 program flows; ? unshared flows")
	})
}

// TestRehearseKeeps: the option keeps is said to be wrong if it leads nowhere again and again, and nothing keeps an element there.
func TestRehearseKeeps(t *testing.T) {
	for flows, want := range map[uint32]string{1: "2 of 2 connections", 3: "4 of 4 connections; 0 keeps flows"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.addNAT(time.Hour), r.addNAT(time.Minute)
			pass(5 * time.Second)
			_, unkept := natKeys(100)
			if err := a.reverse.Write(unkept, make([]byte, a.reverse.Shape().ValueBytes), 0); err != nil {
				t.Fatal(err)
			}
			for id := range flows {
				forward, _ := natKeys(id)
				if err := a.m.Write(forward, make([]byte, 16), 0); err != nil {
					t.Fatal(err)
				}
			}
			pass(time.Second)
			wantRehearsal(t, b.rehearse(t, "n0"), want)
		})
	}
}

// TestRehearseWithoutMaps: connections whose maps have never been on this host are counted, too, and also
// once if the program of one map only is missing.
func TestRehearseWithoutMaps(t *testing.T) {
	for want, pins := range map[string][]string{
		"0 of 10 connections; 10 map flows":   {rigPin, reversePin},
		"0 of 10 connections; 10 map reverse": {reversePin},
	} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				a := r.addNAT(time.Hour)
				c, b := r.prepareNAT(time.Minute)
				for _, pin := range pins {
					b.kernel.Unpin(pin)
				}
				b.rigNode = r.start(c, b.kernel, b.m)
				pass(5 * time.Second)
				for id := range uint32(10) {
					a.packet(t, id)
				}
				pass(time.Second)
				wantRehearsal(t, b.rehearse(t, "n0"), want)
			})
		})
	}
}

// TestRehearseInterface: the answer says how to give this host the interface that it lacks.
func TestRehearseInterface(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addFieldHost(time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 2})
		pass(5 * time.Second)
		for id, ifindex := range []uint32{2, 3, 3} {
			if err := a.m.Write(conntrackKey(uint32(id), ifindex), conntrack{ifindex: ifindex}.bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Second)
		got := b.rehearse(t, "n0")
		wantRehearsal(t, got, "1 of 3 entries; 2 interface flows")
		if text := got.Obstacles[0].Text; !strings.HasPrefix(text, "map flows: this host has no interface wan0, ") || !strings.HasSuffix(text, "ip link set dev NAME name wan0") {
			t.Error(text)
		}
	})
}

// TestRehearseClocks: if the clock of this host is ahead, timeouts are over here that are not over there.
func TestRehearseClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		interfaces := map[string]int{"eth0": 2}
		a := r.addFieldHost(time.Hour, interfaces)
		b := r.addFieldHost(time.Hour, interfaces, func(c *Config) { c.Now = func() time.Time { return time.Now().Add(20 * time.Second) } })
		pass(5 * time.Second)
		for id, ends := range []time.Duration{time.Minute, 10 * time.Second, -time.Minute} {
			value := conntrack{lastSeen: uint64(a.uptime() + ends), seconds: uint32(a.uptime().Seconds()), ifindex: 2}
			if err := a.m.Write(conntrackKey(uint32(id), 2), value.bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Second)
		wantRehearsal(t, b.rehearse(t, "n0"), "2 of 3 entries; 1 time flows")
	})
}

// TestRehearseLate: what the other host has written and this one does not have yet is counted.
func TestRehearseLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 2 {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			c.SyncInterval = time.Hour
			r.start(c, kernel, m)
		}
		a, b := r.nodes[0], r.nodes[1]
		pass(5 * time.Second)
		a.write(t, 1, 1)
		pass(time.Second)
		if err := a.Read(t.Context(), "flows", func(store *crdt.Store) {
			for key := range 2 { // These never arrive, because the other member refuses timestamps from the future.
				e := otherEntry(key+2, time.Now().Add(24*time.Hour).UnixNano())
				e.Version.Member = "n0"
				if _, _, err := store.Merge(e); err != nil {
					t.Error(err)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
		wantRehearsal(t, b.rehearse(t, "n0"), "1 of 3 entries; 2 late flows")
	})
}

// TestRehearsalsAreTrue: hosts whose maps, interfaces and roles differ at random rehearse the end of
// another one. Then that dies, and what the programs there had is found here, as often as they said.
func TestRehearsalsAreTrue(t *testing.T) {
	for seed := range seeds(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { rehearsalIsTrue(t, rand.New(rand.NewPCG(seed, 2))) })
		})
	}
}

func rehearsalIsTrue(t *testing.T, dice *rand.Rand) {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	apply := []Apply{ApplyNow, ApplyTakeover}[dice.IntN(2)]
	var hosts [2]*fieldHost
	var lasting [2]*lasting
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
		c, kernel, m := r.prepare(i, shape)
		l := r.prepareLastingOf(c, kernel, m)
		hosts[i] = newFieldHost(&l.config, time.Duration(1+i*99)*time.Hour, interfaces)
		l.config.Maps[0].Apply = apply
		l.up()
		hosts[i].rigNode, lasting[i] = l.rigNode, l
	}
	a, b := hosts[0], hosts[1]
	pass(5 * time.Second)
	if apply == ApplyTakeover {
		a.give(t, RoleActive)
		b.give(t, RoleStandby)
	}
	type flow struct{ id, ifindex uint32 }
	flows := make(map[flow]bool)
	for range 100 {
		f := flow{uint32(dice.IntN(60)), uint32(2 + dice.IntN(2))}
		if flows[f] = dice.IntN(4) > 0; !flows[f] {
			delete(flows, f)
			_ = a.m.Remove(conntrackKey(f.id, f.ifindex), 0) // it may not be there
			continue
		}
		now := a.uptime()
		value := conntrack{uint64(now), uint32(now.Seconds()), f.ifindex, 1, uint32(dice.IntN(5))}
		if err := a.m.Write(conntrackKey(f.id, f.ifindex), value.bytes(), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Duration(dice.IntN(100)) * time.Millisecond)
	}
	pass(2 * time.Second)
	said := b.rehearse(t, "n0")
	if apply == ApplyTakeover && len(b.m.Content()) > 0 {
		t.Fatalf("a rehearsal wrote %d elements", len(b.m.Content()))
	}

	lasting[0].down(true)
	if apply == ApplyTakeover {
		if _, err := b.SetRole(t.Context(), RoleActive); err != nil {
			t.Fatal(err)
		}
	}
	pass(2 * time.Second)
	found := 0
	for f := range flows {
		name := map[uint32]string{2: "eth0", 3: "wan0"}[f.ifindex]
		index := b.interfaces.Load().(map[string]int)[name]
		if _, there := b.m.Get(binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, f.id), uint32(index))); index != 0 && there {
			found++
		}
	}
	if said.Total != len(flows) || said.GoOn != found {
		t.Errorf("%d of %d went on; it said %+v", found, len(flows), said)
	}
}

// TestRehearseUnsaidTime: programs compare a member with the clock, and it is copied as it is. This host has no traffic that would show it.
func TestRehearseUnsaidTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := rehearsed(t, nil, mapwatch.Shape{})
		b.m.SetUses(code.Use{Member: code.Member{Bytes: 8}, Does: code.ComparesClock, Unit: code.Unit{By: 1}})
		if r := b.rehearse(t, a.name); r.OK || len(r.Questions) != 1 || !strings.Contains(r.Questions[0].Text, "value[0:8]: time") {
			t.Errorf("%+v", r)
		}
	})
}

// TestSurveyNamesDaemonsMaps: another member learns which replicated maps no program uses here.
func TestSurveyNamesDaemonsMaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addNATWith(MapOptions{}, MapOptions{}), r.addNATWith(MapOptions{}, MapOptions{})
		pass(5 * time.Second)
		b.kernel.Unload(b.reverse.Shape().Target)
		if s, err := a.Survey(t.Context(), b.name, "", ""); err != nil || len(s.Suspects) != 1 || s.Suspects[0].Map != "reverse" {
			t.Errorf("got %+v, %v", s, err)
		}
	})
}
