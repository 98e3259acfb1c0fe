package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestPattern checks that a pattern replicates each map in a directory, including maps that appear later. When a pin vanishes,
// the agent waits a limited time for the next map, also over a restart.
func TestPattern(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.PatternHost(0, node.MapOptions{}), r.PatternHost(1, node.MapOptions{})
		for _, n := range []*nodetest.Host{a, b} {
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "nat"})
			n.Up()
		}
		nodetest.Until(t, "bound", func() bool {
			return nodetest.MapNames(t, a.Member) == "flows true;nat true;" && nodetest.MapNames(t, b.Member) == nodetest.MapNames(t, a.Member)
		})
		x, y := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "late"}), b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "late"})
		for i := range 10 {
			if err := x.Write(nodetest.Number(i), nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Until(t, "the later map is equal", equalMaps(x, y, 10))
		nodetest.Until(t, "in sync", func() bool { s, err := a.Status(t.Context()); return err == nil && s.InSync })

		m := b.Map // of Pin
		b.Kernel.Unpin(nodetest.BalancerDir + "late")
		nodetest.Pass(10 * time.Second)
		if got := nodetest.MapNames(t, b.Member); got != "flows true;late false;nat true;" {
			t.Errorf("without the pin: %s", got)
		}
		a.Kernel.Unpin(nodetest.BalancerDir + "late")
		for _, n := range []*nodetest.Host{a, b} { // all hosts boot, and no loader has run yet
			n.Down(true)
		}
		b.Map = m
		a.Up()
		b.Up()
		nodetest.Pass(10 * time.Second)
		y = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "late"})
		nodetest.Until(t, "the saved entries are back", func() bool { return y.Len() == 10 })

		nodetest.Pass(b.Config.ForgetAfter + time.Minute)
		nodetest.Until(t, "a forgets it", func() bool { return nodetest.MapNames(t, a.Member) == "flows true;nat true;" })
		if got := nodetest.MapNames(t, b.Member); got != "flows true;late true;nat true;" {
			t.Errorf("b has %s", got)
		}
	})
}

// TestPatternSkips checks that a pattern reports the maps that it cannot replicate, and still replicates the others.
func TestPatternSkips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.PatternHost(0, node.MapOptions{Evict: node.EvictDelete})
		a.Config.Maps = append(a.Config.Maps, node.MapConfig{Target: "/sys/fs/bpf/nat/*"}, node.MapConfig{Name: "own", Target: nodetest.BalancerDir + "odd name"})
		add := func(target, mapType string) { a.Kernel.AddMap(mapwatch.Shape{Target: target, Type: mapType}) }
		add(nodetest.BalancerDir+"good", mapwatch.TypeHash)
		add(nodetest.BalancerDir+"lru", mapwatch.TypeLRUHash)
		add(nodetest.BalancerDir+"odd name", mapwatch.TypeHash) // has a name of its own
		add(nodetest.BalancerDir+"bad name", mapwatch.TypeHash)
		add(nodetest.BalancerDir+"queue", "queue")
		add(nodetest.BalancerDir+"flows", mapwatch.TypeHash)
		add("/sys/fs/bpf/nat/good", mapwatch.TypeHash)
		a.Kernel.AddOther(nodetest.BalancerDir+"program", "program")
		a.Up()
		nodetest.Until(t, "bound", func() bool { return nodetest.MapNames(t, a.Member) == "flows true;good true;lru true;own true;" })
		s, err := a.Status(t.Context())
		if err != nil || !s.Ready || !s.Healthy {
			t.Errorf("%v, ready %t %q, healthy %t %q", err, s.Ready, s.NotReady, s.Healthy, s.Unhealthy)
		}
		if s.Maps[1].Evict != "" || s.Maps[2].Evict != node.EvictDelete {
			t.Errorf("evict is %q and %q", s.Maps[1].Evict, s.Maps[2].Evict)
		}
		want := []string{"bad name: ", "flows: the name flows is taken", "program: ", "queue: ", "/nat/good: the name good is taken by " + nodetest.BalancerDir}
		if len(s.Skipped) != len(want) {
			t.Errorf("%d pins are skipped, want %d: %q", len(s.Skipped), len(want), s.Skipped)
		}
		for _, part := range want {
			if !strings.Contains(strings.Join(s.Skipped, "\n"), part) {
				t.Errorf("%q does not say %q", s.Skipped, part)
			}
		}
		a.Kernel.Unpin(nodetest.BalancerDir + "program")
		a.Reconfigure(t, func(c *node.Config) {
			c.Maps = append(c.Maps, node.MapConfig{Name: "q", Target: nodetest.BalancerDir + "bad name"})
		})
		nodetest.Until(t, "it has a name now", func() bool { return nodetest.MapNames(t, a.Member) == "flows true;good true;lru true;own true;q true;" })
	})
}

// TestPatternOfNothing checks that an agent starts and is ready before its pattern matches any map.
func TestPatternOfNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.PatternHost(0, node.MapOptions{})
		a.Config.Maps = a.Config.Maps[1:]
		a.Up()
		nodetest.Until(t, "ready", func() bool { ok, _ := a.Ready(t.Context()); return ok })
		a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "nat"})
		nodetest.Until(t, "bound", func() bool { return nodetest.MapNames(t, a.Member) == "nat true;" })
	})
}

func TestPatternConfig(t *testing.T) {
	good := node.DefaultConfig()
	good.Node = "a"
	for text, want := range map[string]string{
		nodetest.BalancerDir + "*":                                                        "",
		nodetest.BalancerDir + "f[a-c]?":                                                  "",
		nodetest.BalancerDir + "*,direction=send":                                         "",
		nodetest.BalancerDir + "*,exclude=*_stats,exclude=" + nodetest.BalancerDir + "x?": "",
		nodetest.BalancerDir + "*,exclude=[":                                              "a [ needs a ]",
		nodetest.BalancerDir + "*,exclude=a,exclude=":                                     "a pattern is empty",
		nodetest.BalancerDir + "*,exclude=/sys/fs/bpf/x":                                  "no pin of " + nodetest.BalancerDir + "* is there",
		nodetest.BalancerDir + "flows,exclude=x":                                          "exclude is for patterns",
		"lb=" + nodetest.BalancerDir + "f*":                                               "leave the name out",
		"lb=" + nodetest.BalancerDir + "*,inner=same":                                     "", // the maps in an outer map
		"lb=" + nodetest.BalancerDir + "*":                                                "needs the option inner or into",
		"/sys/fs/bpf/*/flows":                                                             "only the last element",
		"x=" + nodetest.BalancerDir + "[":                                                 "a [ needs a ]",
	} {
		m, err := node.ParseMap(text)
		if err != nil {
			t.Error(err)
		}
		c := good
		c.Maps = []node.MapConfig{m}
		if err := c.Validate(); want == "" && err != nil || want != "" && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
