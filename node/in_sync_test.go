package node

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// wantSync waits until every node says whether the cluster is in sync. Then each reason that
// is wanted of a member must be told by all nodes.
func (r *rig) wantSync(t *testing.T, inSync bool, member, reason string) {
	t.Helper()
	odd := ""
	for range 30 {
		pass(time.Second)
		odd = ""
		for _, n := range r.nodes {
			s, err := n.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if s.InSync != inSync {
				odd = n.name + " says otherwise"
			}
			for _, m := range s.Members {
				if m.InSync != (len(m.WhyNot) == 0) {
					t.Errorf("%s says of %s: in sync %t, but %q", n.name, m.Node, m.InSync, m.WhyNot)
				}
				if m.Node == member && !slices.ContainsFunc(m.WhyNot, func(why string) bool { return strings.Contains(why, reason) }) {
					odd = n.name + " says of it: " + strings.Join(m.WhyNot, "; ")
				}
			}
		}
		if odd == "" {
			return
		}
	}
	t.Fatalf("want in sync %t, %s %q: %s", inSync, member, reason, odd)
}

// TestMisspelledMap: a map that one member has under another name is not replicated.
// All members say so, and name the one that was meant.
func TestMisspelledMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := r.add(), r.add()
		r.wantSync(t, true, "", "")
		c, kernel, m := r.prepare(2, mapwatch.Shape{})
		c.Maps[0].Name = "flow"
		odd := r.start(c, kernel, m)
		for i := range 5 {
			a.write(t, i, i)
		}
		r.wantSync(t, false, "n2", "is alone with map flow (did you mean flows?)")
		if s := a.state(t); s.Members != 2 || s.MembersAlive != 3 || s.Similar != "" {
			t.Errorf("flows: %d of %d, similar to %q", s.Members, s.MembersAlive, s.Similar)
		}
		if s := odd.state(t); s.Members != 1 || s.MembersAlive != 3 || s.Similar != "flows" {
			t.Errorf("flow: %d of %d, similar to %q", s.Members, s.MembersAlive, s.Similar)
		}
	})
}

// TestMisspelledOnHalf: each name has two members, and still nobody could carry the traffic of the
// others. All name both spellings.
func TestMisspelledOnHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 4 {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			c.Maps[0].Name = []string{"flows", "flow"}[i/2]
			r.start(c, kernel, m)
		}
		r.wantSync(t, false, "n0", "lacks flow")
		r.wantSync(t, false, "n2", "has map flow, which may be map flows of n0 and n1 under another name")
	})
}

// startEach starts a host for each list of names, which has maps of these names.
func (r *rig) startEach(change func(host int, m *MapConfig), lists ...[]string) {
	for i, names := range lists {
		c, kernel, m := r.prepare(i, mapwatch.Shape{})
		c.Maps = nil
		for _, name := range names {
			kernel.AddMap(mapwatch.Shape{Target: rigPin + name})
			c.Maps = append(c.Maps, MapConfig{Name: name, Target: rigPin + name})
			change(i, &c.Maps[len(c.Maps)-1])
		}
		r.start(c, kernel, m)
	}
}

// TestDifferentMaps: a map that only some members have is missing on the others, unless the
// configuration says for which members it is.
func TestDifferentMaps(t *testing.T) {
	sets := [][]string{{"flows", "nat"}, {"flows", "nat"}, {"flows"}}
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		r.startEach(func(int, *MapConfig) {}, sets...)
		r.wantSync(t, false, "n2", "lacks nat")
	})
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		r.startEach(func(_ int, m *MapConfig) {
			if m.Name == "nat" {
				m.Members = "n0\nn[1-1]"
			}
		}, sets...)
		r.wantSync(t, true, "", "")
		maps, err := r.nodes[0].Maps(t.Context())
		if err != nil || maps[0].Members != 3 || maps[0].Expected != 3 || maps[1].Members != 2 || maps[1].Expected != 2 {
			t.Errorf("%v: %+v", err, maps)
		}
	})
}

// TestOneConfigurationForAll: hosts of two kinds have one file, and each takes its own maps.
func TestOneConfigurationForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		r.startEach(func(_ int, m *MapConfig) {
			m.Members = map[string]string{"lb": "n[01]", "nat": "n[23]"}[m.Name]
		}, []string{"lb", "nat"}, []string{"lb", "nat"}, []string{"lb", "nat"}, []string{"lb", "nat"})
		r.wantSync(t, true, "", "")
		for i, n := range r.nodes {
			if maps, err := n.Maps(t.Context()); err != nil || len(maps) != 1 || maps[0].Name != []string{"lb", "nat"}[i/2] {
				t.Errorf("n%d: %+v, %v", i, maps, err)
			}
		}
	})
}

// TestDirectionOfAll: what no other member keeps is lost with its host.
func TestDirectionOfAll(t *testing.T) {
	for _, test := range []struct {
		directions []Direction
		odd        string // the member whose entries no other one keeps; empty: in sync
	}{
		{[]Direction{DirectionSend, DirectionSend}, "n0"},
		{[]Direction{DirectionSend, DirectionBoth}, "n1"},
		{[]Direction{DirectionSend, DirectionReceive}, ""},
		{[]Direction{DirectionSend, DirectionBoth, DirectionBoth}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			sets := make([][]string, len(test.directions))
			for i := range sets {
				sets[i] = []string{"flows"}
			}
			r.startEach(func(host int, m *MapConfig) { m.Direction = test.directions[host] }, sets...)
			r.wantSync(t, test.odd == "", test.odd, "writes to map flows what no other member keeps")
		})
	}
}

// TestRolesOfAll: of two hosts, exactly one has to be active. Two active hosts stay fit, because one of them must keep the address.
func TestRolesOfAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.wantSync(t, false, "n0", "is on standby with map flows, and no member is active")
		p.a.give(t, RoleActive)
		p.wantSync(t, true, "", "")
		p.b.give(t, RoleActive)
		p.wantSync(t, false, "n0", "is active for map flows, and so is another member")
		wantVerdicts(t, p.a, finding.OutOfSync, "more than one host is active")
		p.a.give(t, RoleStandby)
		p.wantSync(t, true, "", "")
	})
}

// TestUnfilledMapIsTold: a program's new kernel map is filled as soon as hooks are attached, which can
// take long. Until then, its host could not carry the traffic of another one, and the others say so.
func TestUnfilledMapIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		c, kernel, m := r.prepare(1, mapwatch.Shape{})
		c.Kernel = &delayedWatch{kernel}
		b := r.start(c, kernel, m)
		a.write(t, 1, 1)
		r.converge(t, 20*time.Second)
		pass(10 * time.Second)
		b.replace(mapwatch.Shape{})
		inSync := func() bool {
			s, err := a.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return s.InSync
		}
		told := false
		for ; b.m.Len() == 0; pass(50 * time.Millisecond) {
			told = told || !inSync()
		}
		if !told {
			t.Error("nobody said that the new map was empty")
		}
		pass(10 * time.Second)
		if !inSync() {
			t.Error("the new map is filled, and not in sync")
		}
	})
}

// TestFullMapIsTold: a member whose kernel map holds half of the entries is in sync with
// nobody, although its agent knows all of them.
func TestFullMapIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := r.add(), r.add()
		full := r.start(r.prepare(2, mapwatch.Shape{MaxEntries: 2}))
		r.wantSync(t, true, "", "")
		for i := range 4 {
			a.write(t, i, i)
		}
		r.wantSync(t, false, "n2", "lacks 2 of the entries in map flows")
		if ready, _ := full.Ready(t.Context()); ready {
			t.Error("a member with half of the entries is ready")
		}
		for i := range 2 {
			if err := a.m.Remove(number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		r.wantSync(t, true, "", "")
	})
}

// TestEvictionIsTold: what an LRU map evicted is missing there.
func TestEvictionIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addLRU(EvictLocal), r.addLRU(EvictLocal)
		a.write(t, 1, 1)
		r.wantSync(t, true, "", "")
		if err := b.m.Evict(number(1), 1); err != nil {
			t.Fatal(err)
		}
		r.wantSync(t, false, "n1", "evicted 1 of the entries in map flows")
		a.write(t, 1, 2)
		r.wantSync(t, true, "", "")
	})
}

// TestBusyClusterIsInSync: digests are seldom equal while programs write without a break.
func TestBusyClusterIsInSync(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: 5 * time.Millisecond})
		var nodes []*rigNode
		for i := range 3 {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			c.SyncInterval = DefaultSyncInterval
			nodes = append(nodes, r.start(c, kernel, m))
		}
		r.wantSync(t, true, "", "")
		for i := range 12_000 {
			nodes[i%3].write(t, i%500, i)
			pass(5 * time.Millisecond)
			if i%500 != 0 {
				continue
			}
			for _, n := range nodes {
				if s, err := n.Status(t.Context()); err != nil || !s.InSync {
					t.Fatalf("%s after %d writes: %v, %+v", n.name, i, err, s.Members)
				}
			}
		}
	})
}

// TestProgramNotLoaded: the directory of a pattern is empty on one host.
func TestProgramNotLoaded(t *testing.T) {
	for hosts := 2; hosts <= 3; hosts++ {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			var last *lasting
			for i := range hosts {
				last = r.pattern(i, MapOptions{})
				if i < hosts-1 {
					last.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
				}
				last.up()
			}
			r.wantSync(t, false, last.config.Node, "lacks ct")
			last.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
			r.wantSync(t, true, "", "")
		})
	}
}

// TestFrozenElsewhere: a host whose map takes no entries could not carry the traffic.
func TestFrozenElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // found by a pattern
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 3 {
			l := r.pattern(i, MapOptions{})
			if m := l.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"}); i == 2 {
				m.Freeze()
			}
			l.up()
		}
		r.wantSync(t, false, "n2", "lacks ct")
	})
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		r.add()
		c, kernel, m := r.prepare(1, mapwatch.Shape{})
		m.Freeze()
		r.start(c, kernel, m)
		r.wantSync(t, false, "n0", "writes to map flows what no other member keeps")
	})
}

// TestDeadStaysKnown: a member that died is missed by all, also by those that started later, until it
// is back or removed, or ForgetAfter has passed. One that stopped in order is not.
func TestDeadStaysKnown(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *lasting {
			l := r.prepareLasting(i)
			l.config.ForgetAfter = DefaultForgetAfter
			l.up()
			return l
		}
		var hosts []*lasting
		for i := range 5 {
			hosts = append(hosts, start(i))
		}
		r.wantSync(t, true, "", "")
		hosts[2].down(true)
		hosts[3].down(false) // stopped, which two others can make up for
		hosts[4].Retire()    // left for good
		hosts[4].down(false)
		pass(30 * time.Second)
		for _, l := range hosts[:2] {
			l.down(false)
			pass(5 * time.Second)
			l.up()
			pass(10 * time.Second)
		}
		pass(61 * time.Minute) // what is forgotten after an hour is not this
		fresh := start(5)      // has never seen them
		for _, l := range []*lasting{hosts[0], hosts[1], fresh} {
			l.saysOf(t, "n2", "is dead")
		}
		if err := hosts[0].Remove(t.Context(), "n2"); err != nil {
			t.Error(err)
		}
		for _, l := range []*lasting{hosts[0], hosts[1], fresh} {
			l.saysOf(t, "n2", "") // nor is another one missed
		}
	})
}

// TestStoppedPartner: of a pair, the one that stopped is missed, because no one could replace the
// other.
func TestStoppedPartner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.startLasting(0), r.startLasting(1)
		r.wantSync(t, true, "", "")
		b.down(false)
		a.saysOf(t, "n1", "stopped, and is not back")
		b.up()
		a.saysOf(t, "n1", "")
	})
}

// saysOf waits until the node misses another one for this reason; empty: until all is in sync.
func (l *lasting) saysOf(t *testing.T, member, why string) {
	t.Helper()
	until(t, l.config.Node+" says of "+member+": "+why, func() bool {
		s, err := l.Status(t.Context())
		return err == nil && s.InSync == (why == "") && (why == "" || slices.ContainsFunc(s.Members, func(m Member) bool {
			return m.Node == member && m.Absent && slices.Contains(m.WhyNot, why)
		}))
	})
}

// TestPartsBeginWithMaps: pins that are left out take no room from maps, and no other member refuses
// their names.
func TestPartsBeginWithMaps(t *testing.T) {
	n := &binder{maps: &table{targets: option.ParseAll([]MapConfig{{Name: "flows"}})}, patterns: &matcher{found: patterns{unshared: []gossip.Part{{Map: "a copy", LeftOut: true}, {Map: "stats", LeftOut: true}}}}}
	var names []string
	for _, p := range n.parts() {
		names = append(names, p.Map)
	}
	if !slices.Equal(names, []string{"flows", "stats"}) {
		t.Errorf("told: %q", names)
	}
}
