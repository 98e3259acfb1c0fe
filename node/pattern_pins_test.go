package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// patternPair starts two members that replicate BalancerDir, each with a map ct there.
func patternPair(t *testing.T, r *nodetest.Rig, options node.MapOptions) (a, b *nodetest.Host, x, y *fake.Map) {
	a, b = r.PatternHost(0, options), r.PatternHost(1, options)
	x, y = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"}), b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
	return a, b, x, y
}

// TestPatternLeavesOut checks that a pattern skips global variables, frozen maps and excluded pins without reporting a problem.
// Maps with a program's own state are replicated, whatever their flags and names.
func TestPatternLeavesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, _, _ := patternPair(t, r, node.MapOptions{Exclude: "*_stats\n" + nodetest.BalancerDir + "debug?"})
		one := map[string]string{"lb_bss": "lb.bss", "lb_data": "lb.data", "lb_rodata": "lb.rodata", "_rodata_cst16": ".rodata.cst16", "kern_bss": "xdp_lb_kern.bss", "kconfig": ".kconfig"}
		for i, n := range []*nodetest.Host{a, b} {
			for pin, name := range one {
				m := n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + pin, Name: name, Type: mapwatch.TypeArray, MaxEntries: 1})
				if err := m.Write([]byte{0, 0, 0, 0}, nodetest.Number(i+1), 0); err != nil {
					t.Fatal(err)
				}
			}
			frozen := n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "table"})
			if err := frozen.Write(nodetest.Number(1), nodetest.Number(i+1), 0); err != nil {
				t.Fatal(err)
			}
			frozen.Freeze()
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "rx_stats"})
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "debug1"})
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "my_bss", Type: mapwatch.TypeArray, MaxEntries: 1})
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "table_data", Name: "my.data", Type: mapwatch.TypeArray, MaxEntries: 8})
			n.Up()
		}
		nodetest.Until(t, "all is well", nodetest.AllGreen(t, a, b))
		for _, n := range []*nodetest.Host{a, b} {
			if got := nodetest.MapNames(t, n.Member); got != "flows true;ct true;my_bss true;table_data true;" {
				t.Errorf("replicated: %s", got)
			}
			for pin := range one {
				if !nodetest.LeavesOut(t, n, nodetest.BalancerDir+pin, "global variables") {
					t.Errorf("%s does not say that %s has global variables", n.Config.Node, pin)
				}
			}
			for pin, why := range map[string]string{"table": "frozen", "rx_stats": "excludes *_stats", "debug1": "excludes " + nodetest.BalancerDir + "debug?"} {
				if !nodetest.LeavesOut(t, n, nodetest.BalancerDir+pin, why) {
					t.Errorf("%s does not say of %s: %s", n.Config.Node, pin, why)
				}
			}
		}
		a.Reconfigure(t, func(c *node.Config) { // asked for by name
			c.Maps = append(c.Maps, node.MapConfig{Name: "lb_bss", Target: nodetest.BalancerDir + "lb_bss"})
		})
		nodetest.Until(t, "it is taken as asked", func() bool { return strings.Contains(nodetest.MapNames(t, a.Member), "lb_bss true") })
	})
}

// TestPatternFrozenLater checks that the agent releases a map, and leaves its elements alone, if a loader freezes it after
// pinning it.
func TestPatternFrozenLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := patternPair(t, r, node.MapOptions{})
		a.Up()
		b.Up()
		if err := x.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "equal", equalMaps(x, y, 1))
		x.Freeze()
		y.Freeze()
		nodetest.Until(t, "let go", func() bool {
			return nodetest.MapNames(t, a.Member) == "flows true;" && nodetest.MapNames(t, b.Member) == "flows true;"
		})
		nodetest.Until(t, "all is well", nodetest.AllGreen(t, a, b))
		if x.Len() != 1 || y.Len() != 1 {
			t.Errorf("the maps have %d and %d elements, want 1", x.Len(), y.Len())
		}
	})
}

// TestPatternMovedAside checks that a loader may move the old map to another pin while replacing it. Neither the duration nor a
// restart of the agent changes the result.
func TestPatternMovedAside(t *testing.T) {
	for name, test := range map[string]struct {
		before, pause time.Duration
		restart       bool
	}{
		"at once":    {0, 3 * time.Second, false},
		"slowly":     {5 * time.Second, time.Minute, false},
		"no removal": {0, 0, false},
		"restart":    {0, 3 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b, x, y := patternPair(t, r, node.MapOptions{})
				a.Up()
				b.Up()
				for i := range 10 {
					if err := x.Write(nodetest.Number(i), nodetest.Number(i), 0); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.Until(t, "equal", equalMaps(x, y, 10))
				nodetest.Until(t, "well at first", nodetest.AllGreen(t, a, b))
				a.Kernel.Move(nodetest.BalancerDir+"ct", nodetest.BalancerDir+"ct:pending")
				nodetest.Pass(test.before)
				if err := x.Write(nodetest.Number(10), nodetest.Number(10), 0); err != nil { // programs use it until they are replaced
					t.Fatal(err)
				}
				nodetest.Pass(10 * time.Millisecond)
				next := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct", MaxEntries: 100})
				if test.restart {
					a.Down(true)
					a.Up()
				}
				nodetest.Until(t, "the new map is filled", equalMaps(next, y, 11))
				nodetest.Until(t, "the old one is left out", func() bool { return nodetest.LeavesOut(t, a, nodetest.BalancerDir+"ct:pending", "ct") })
				nodetest.Until(t, "well while the old one is there", nodetest.AllGreen(t, a, b))
				if test.pause != 0 {
					nodetest.Pass(test.pause)
					a.Kernel.Unpin(nodetest.BalancerDir + "ct:pending")
				}
				nodetest.Until(t, "well", nodetest.AllGreen(t, a, b))
				if got := nodetest.MapNames(t, a.Member); got != "flows true;ct true;" {
					t.Errorf("replicated: %s", got)
				}
				if x.Len() != 11 {
					t.Errorf("the old map has %d elements, want 11", x.Len())
				}
			})
		})
	}
}

// TestPatternFinalName checks that a map is replicated under its final name if a loader pins it under a temporary name and
// renames the pin later.
func TestPatternFinalName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := patternPair(t, r, node.MapOptions{})
		a.Up()
		b.Up()
		if err := x.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "equal", equalMaps(x, y, 1))
		for _, wait := range []time.Duration{5 * time.Second, 20 * time.Second, 100 * time.Millisecond} {
			next := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct_new"})
			nodetest.Pass(wait)
			a.Kernel.Move(nodetest.BalancerDir+"ct_new", nodetest.BalancerDir+"ct")
			nodetest.Until(t, "the new map is filled", equalMaps(next, y, 1))
			nodetest.Until(t, "well", nodetest.AllGreen(t, a, b))
		}
		// The first time, there is no map of the final name yet.
		first, second := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "tmp_1"}), b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "tmp_2"})
		nodetest.Pass(10 * time.Second)
		a.Kernel.Move(nodetest.BalancerDir+"tmp_1", nodetest.BalancerDir+"nat")
		b.Kernel.Move(nodetest.BalancerDir+"tmp_2", nodetest.BalancerDir+"nat")
		if err := first.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "the maps have their final name", equalMaps(first, second, 1))
		nodetest.Until(t, "well again", nodetest.AllGreen(t, a, b))
		if got := nodetest.MapNames(t, a.Member); got != "flows true;ct true;nat true;" {
			t.Errorf("replicated: %s", got)
		}
	})
}

// TestPatternEnds checks that a map without a pin is reported missing as long as another member has it. When the last pin is
// gone, no member misses the map, and its entries are kept for the next map.
func TestPatternEnds(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := patternPair(t, r, node.MapOptions{})
		c := r.PatternHost(2, node.MapOptions{}) // never had the map
		for _, n := range []*nodetest.Host{a, b, c} {
			n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "nat"})
			n.Up()
		}
		if err := x.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "equal", equalMaps(x, y, 1))
		a.Kernel.Unpin(nodetest.BalancerDir + "ct")
		nodetest.Until(t, "a misses the map", func() bool { return !nodetest.Green(t, a) })
		nodetest.Pass(time.Minute)
		if nodetest.Green(t, a) || nodetest.Green(t, b) {
			t.Error("b has a map that a lacks, and one of them says that all is well")
		}
		b.Kernel.Unpin(nodetest.BalancerDir + "ct")
		nodetest.Until(t, "the map has ended everywhere", nodetest.AllGreen(t, a, b, c))
		nodetest.Pass(time.Minute)
		if !nodetest.AllGreen(t, a, b, c)() || !nodetest.LeavesOut(t, a, nodetest.BalancerDir+"ct", "kept for a while") {
			t.Error("it does not stay well, or does not say what became of the map")
		}
		y = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
		nodetest.Until(t, "the entries are back", func() bool { return y.Len() == 1 })
		nodetest.Until(t, "a misses the map again", func() bool { return !nodetest.Green(t, a) })
		x = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
		nodetest.Until(t, "both have it", equalMaps(x, y, 1))
		if err := x.Write(nodetest.Number(2), nodetest.Number(2), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "they go on", equalMaps(x, y, 2))
	})
}

// busyLoader pins something right after a pattern was looked up.
type busyLoader struct {
	mapwatch.Kernel
	pin func()
}

func (k *busyLoader) Match(pattern string) ([]string, error) {
	pins, err := k.Kernel.Match(pattern)
	if k.pin != nil {
		k.pin()
		k.pin = nil
	}
	return pins, err
}

// TestPatternForgetsGlobals checks that saved global variables of another host never reach a newly loaded program. An earlier
// version replicated such maps.
func TestPatternForgetsGlobals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.PatternHost(0, node.MapOptions{}), r.PatternHost(1, node.MapOptions{})
		add := func(n *nodetest.Host, name string) *fake.Map {
			return n.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "lb_bss", Name: name, Type: mapwatch.TypeArray, MaxEntries: 1})
		}
		x, y := add(a, "as_before"), add(b, "as_before")
		a.Up()
		b.Up()
		key := []byte{0, 0, 0, 0}
		if err := y.Write(key, nodetest.Number(2), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "replicated", equalMaps(x, y, 1))
		a.Kernel.Unpin(nodetest.BalancerDir + "lb_bss")
		a.Down(true)
		loader := &busyLoader{Kernel: a.Config.Kernel}
		a.Config.Kernel = loader
		a.Up()
		nodetest.Pass(10 * time.Second)
		if err := a.Call(t.Context(), func() {
			loader.pin = func() {
				x = add(a, "lb.bss")
				if err := x.Write(key, nodetest.Number(1), 0); err != nil {
					t.Error(err)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "left out", func() bool { return nodetest.LeavesOut(t, a, nodetest.BalancerDir+"lb_bss", "global variables") })
		nodetest.Pass(10 * time.Second)
		for m, want := range map[*fake.Map]int{x: 1, y: 2} {
			if value, _ := m.Get(key); !slices.Equal(value, nodetest.Number(want)) {
				t.Errorf("a program's variable is %v, want %d", value, want)
			}
		}
		if got := nodetest.MapNames(t, a.Member); got != "flows true;" {
			t.Errorf("replicated: %s", got)
		}
	})
}

// TestPatternMovedAlone renames a pin while no other member is alive. A map that was shared keeps its old name, so that the
// loader's next map gets what programs write until then. A map that was never shared gets the new name.
func TestPatternMovedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := patternPair(t, r, node.MapOptions{})
		a.Up()
		b.Up()
		if err := x.Write(nodetest.Number(1), nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Until(t, "equal", equalMaps(x, y, 1))
		nodetest.Pass(time.Minute) // for reports of progress
		b.Down(true)
		nodetest.Pass(time.Minute)
		a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "tmp"})
		a.Kernel.Move(nodetest.BalancerDir+"ct", nodetest.BalancerDir+"ct:pending")
		nodetest.Pass(10 * time.Second)
		if err := x.Write(nodetest.Number(2), nodetest.Number(2), 0); err != nil {
			t.Fatal(err)
		}
		a.Kernel.Move(nodetest.BalancerDir+"tmp", nodetest.BalancerDir+"nat")
		nodetest.Pass(10 * time.Second)
		next := a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.BalancerDir + "ct"})
		nodetest.Until(t, "the new map has all", equalMaps(x, next, 2))
		nodetest.Until(t, "the names are right", func() bool { return nodetest.MapNames(t, a.Member) == "flows true;ct true;nat true;" })
	})
}
