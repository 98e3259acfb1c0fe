package sim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestMisspelledMap checks that all members report a map that one member has under another name,
// and suggest the intended name.
func TestMisspelledMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := r.Add(), r.Add()
		r.WantSync(t, true, "", "")
		c, kernel, m := r.Prepare(2, mapwatch.Shape{})
		c.Maps[0].Name = "flow"
		odd := r.Start(c, kernel, m)
		for i := range 5 {
			a.Write(t, i, i)
		}
		r.WantSync(t, false, "n2", "is alone with map flow (did you mean flows?)")
		if s := a.MapStatus(t); s.Members != 2 || s.MembersAlive != 3 || s.Similar != "" {
			t.Errorf("flows: %d of %d, similar to %q", s.Members, s.MembersAlive, s.Similar)
		}
		if s := odd.MapStatus(t); s.Members != 1 || s.MembersAlive != 3 || s.Similar != "flows" {
			t.Errorf("flow: %d of %d, similar to %q", s.Members, s.MembersAlive, s.Similar)
		}
	})
}

// TestMisspelledOnHalf checks that all members report both spellings if two members use each.
// Neither half could carry the other's traffic.
func TestMisspelledOnHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 4 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			c.Maps[0].Name = []string{"flows", "flow"}[i/2]
			r.Start(c, kernel, m)
		}
		r.WantSync(t, false, "n0", "lacks flow")
		r.WantSync(t, false, "n2", "has map flow, which may be map flows of n0 and n1 under another name")
	})
}

// startEach starts a host for each list of names, which has maps of these names.
func startEach(r *nodetest.Rig, change func(host int, m *node.MapConfig), lists ...[]string) {
	for i, names := range lists {
		c, kernel, m := r.Prepare(i, mapwatch.Shape{})
		c.Maps = nil
		for _, name := range names {
			kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin + name})
			c.Maps = append(c.Maps, node.MapConfig{Name: name, Target: nodetest.Pin + name})
			change(i, &c.Maps[len(c.Maps)-1])
		}
		r.Start(c, kernel, m)
	}
}

// TestDifferentMaps checks that a map that only some members have is missing on the others, unless
// the configuration says for which members it is.
func TestDifferentMaps(t *testing.T) {
	sets := [][]string{{"flows", "nat"}, {"flows", "nat"}, {"flows"}}
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		startEach(r, func(int, *node.MapConfig) {}, sets...)
		r.WantSync(t, false, "n2", "lacks nat")
	})
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		startEach(r, func(_ int, m *node.MapConfig) {
			if m.Name == "nat" {
				m.Members = "n0\nn[1-1]"
			}
		}, sets...)
		r.WantSync(t, true, "", "")
		maps, err := r.Members[0].Maps(t.Context())
		if err != nil || maps[0].Members != 3 || maps[0].Expected != 3 || maps[1].Members != 2 || maps[1].Expected != 2 {
			t.Errorf("%v: %+v", err, maps)
		}
	})
}

// TestOneConfigurationForAll checks that hosts of two kinds can share one configuration, and that
// each takes only its own maps.
func TestOneConfigurationForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		startEach(r, func(_ int, m *node.MapConfig) {
			m.Members = map[string]string{"lb": "n[01]", "nat": "n[23]"}[m.Name]
		}, []string{"lb", "nat"}, []string{"lb", "nat"}, []string{"lb", "nat"}, []string{"lb", "nat"})
		r.WantSync(t, true, "", "")
		for i, n := range r.Members {
			if maps, err := n.Maps(t.Context()); err != nil || len(maps) != 1 || maps[0].Name != []string{"lb", "nat"}[i/2] {
				t.Errorf("n%d: %+v, %v", i, maps, err)
			}
		}
	})
}

// TestDirectionOfAll checks that a cluster is not in sync if no other member keeps one member's
// entries, which would be lost with its host.
func TestDirectionOfAll(t *testing.T) {
	for _, test := range []struct {
		directions []node.Direction
		odd        string // the member whose entries no other one keeps; empty: in sync
	}{
		{[]node.Direction{node.DirectionSend, node.DirectionSend}, "n0"},
		{[]node.Direction{node.DirectionSend, node.DirectionBoth}, "n1"},
		{[]node.Direction{node.DirectionSend, node.DirectionReceive}, ""},
		{[]node.Direction{node.DirectionSend, node.DirectionBoth, node.DirectionBoth}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			sets := make([][]string, len(test.directions))
			for i := range sets {
				sets[i] = []string{"flows"}
			}
			startEach(r, func(host int, m *node.MapConfig) { m.Direction = test.directions[host] }, sets...)
			r.WantSync(t, test.odd == "", test.odd, "writes to map flows what no other member keeps")
		})
	}
}

// TestRolesOfAll checks that exactly one of two hosts has to be active. Two active hosts still
// count as fit to carry traffic, because one of them must keep the virtual IP address.
func TestRolesOfAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := nodetest.NewPair(t, nil)
		p.WantSync(t, false, "n0", "is on standby with map flows, and no member is active")
		p.A.GiveRole(t, node.RoleActive)
		p.WantSync(t, true, "", "")
		p.B.GiveRole(t, node.RoleActive)
		p.WantSync(t, false, "n0", "is active for map flows, and so is another member")
		nodetest.WantVerdicts(t, p.A, status.OutOfSync, "more than one host is active")
		p.A.GiveRole(t, node.RoleStandby)
		p.WantSync(t, true, "", "")
	})
}

// TestUnfilledMapIsTold checks that other members report a host whose new kernel map is not filled
// yet. Filling waits for the hooks, and attaching those can take long.
func TestUnfilledMapIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Kernel = &nodetest.DelayedWatch{Kernel: kernel}
		b := r.Start(c, kernel, m)
		a.Write(t, 1, 1)
		r.Converge(t, 20*time.Second)
		nodetest.Pass(10 * time.Second)
		b.ReplaceMap(mapwatch.Shape{})
		inSync := func() bool {
			s, err := a.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return s.InSync
		}
		told := false
		for ; b.Map.Len() == 0; nodetest.Pass(50 * time.Millisecond) {
			told = told || !inSync()
		}
		if !told {
			t.Error("nobody said that the new map was empty")
		}
		nodetest.Pass(10 * time.Second)
		if !inSync() {
			t.Error("the new map is filled, and not in sync")
		}
	})
}

// TestFullMapIsTold checks that a member whose kernel map holds half of the entries is in sync with
// no other, although its store has all of them.
func TestFullMapIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, _ := r.Add(), r.Add()
		full := r.Start(r.Prepare(2, mapwatch.Shape{MaxEntries: 2}))
		r.WantSync(t, true, "", "")
		for i := range 4 {
			a.Write(t, i, i)
		}
		r.WantSync(t, false, "n2", "lacks 2 of the entries in map flows")
		if ready, _ := full.Ready(t.Context()); ready {
			t.Error("a member with half of the entries is ready")
		}
		for i := range 2 {
			if err := a.Map.Remove(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		r.WantSync(t, true, "", "")
	})
}

// TestEvictionIsTold checks that the entries that an LRU map has evicted are reported as missing on
// that host.
func TestEvictionIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddLRU(node.EvictLocal), r.AddLRU(node.EvictLocal)
		a.Write(t, 1, 1)
		r.WantSync(t, true, "", "")
		if err := b.Map.Evict(nodetest.Number(1), 1); err != nil {
			t.Fatal(err)
		}
		r.WantSync(t, false, "n1", "evicted 1 of the entries in map flows")
		a.Write(t, 1, 2)
		r.WantSync(t, true, "", "")
	})
}

// TestBusyClusterIsInSync checks that a cluster is in sync while programs write continuously,
// although its digests are seldom equal.
func TestBusyClusterIsInSync(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: 5 * time.Millisecond})
		var nodes []*nodetest.Member
		for i := range 3 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			c.SyncInterval = node.DefaultSyncInterval
			nodes = append(nodes, r.Start(c, kernel, m))
		}
		r.WantSync(t, true, "", "")
		for i := range 12_000 {
			nodes[i%3].Write(t, i%500, i)
			nodetest.Pass(5 * time.Millisecond)
			if i%500 != 0 {
				continue
			}
			for _, n := range nodes {
				if s, err := n.Status(t.Context()); err != nil || !s.InSync {
					t.Fatalf("%s after %d writes: %v, %+v", n.Name, i, err, s.Members)
				}
			}
		}
	})
}

// TestProgramNotLoaded checks that the cluster is not in sync while the directory of a pattern is
// empty on one host.
func TestProgramNotLoaded(t *testing.T) {
	for hosts := 2; hosts <= 3; hosts++ {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			var last *nodetest.Host
			for i := range hosts {
				last = r.PatternHost(i, node.MapOptions{})
				if i < hosts-1 {
					last.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
				}
				last.Up()
			}
			r.WantSync(t, false, last.Config.Node, "lacks ct")
			last.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
			r.WantSync(t, true, "", "")
		})
	}
}

// TestFrozenElsewhere checks that the cluster is not in sync if one host's map is frozen, because
// that host could not carry the traffic.
func TestFrozenElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // found by a pattern
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 3 {
			l := r.PatternHost(i, node.MapOptions{})
			if m := l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"}); i == 2 {
				m.Freeze()
			}
			l.Up()
		}
		r.WantSync(t, false, "n2", "lacks ct")
	})
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		m.Freeze()
		r.Start(c, kernel, m)
		r.WantSync(t, false, "n0", "writes to map flows what no other member keeps")
	})
}

// TestDeadStaysKnown checks that all members miss a dead member, even those that start later, until
// it returns, is removed, or ForgetAfter has passed. A member that stopped in order is not missed.
func TestDeadStaysKnown(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *nodetest.Host {
			l := r.PrepareHost(i)
			l.Config.ForgetAfter = node.DefaultForgetAfter
			l.Up()
			return l
		}
		var hosts []*nodetest.Host
		for i := range 5 {
			hosts = append(hosts, start(i))
		}
		r.WantSync(t, true, "", "")
		hosts[2].Down(true)
		hosts[3].Down(false) // stopped, which two others can make up for
		hosts[4].Retire()    // left for good
		hosts[4].Down(false)
		nodetest.Pass(30 * time.Second)
		for _, l := range hosts[:2] {
			l.Down(false)
			nodetest.Pass(5 * time.Second)
			l.Up()
			nodetest.Pass(10 * time.Second)
		}
		nodetest.Pass(61 * time.Minute) // A dead member must still be known after more than an hour.
		fresh := start(5)               // has never seen them
		for _, l := range []*nodetest.Host{hosts[0], hosts[1], fresh} {
			saysOf(t, l, "n2", "is dead")
		}
		if err := hosts[0].Remove(t.Context(), "n2"); err != nil {
			t.Error(err)
		}
		for _, l := range []*nodetest.Host{hosts[0], hosts[1], fresh} {
			saysOf(t, l, "n2", "") // nor is another one missed
		}
	})
}

// TestStoppedPartner checks that a stopped member of a pair is missed, because no other member
// could replace the remaining one.
func TestStoppedPartner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		r.WantSync(t, true, "", "")
		b.Down(false)
		saysOf(t, a, "n1", "stopped, and is not back")
		b.Up()
		saysOf(t, a, "n1", "")
	})
}

// saysOf waits until the node misses a member for the given reason. With an empty reason, it waits
// until all members are in sync.
func saysOf(t *testing.T, l *nodetest.Host, member, why string) {
	t.Helper()
	nodetest.Until(t, l.Config.Node+" says of "+member+": "+why, func() bool {
		s, err := l.Status(t.Context())
		return err == nil && s.InSync == (why == "") && (why == "" || slices.ContainsFunc(s.Members, func(m node.Member) bool {
			return m.Node == member && m.Absent && slices.Contains(m.WhyNot, why)
		}))
	})
}
