package node

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// green reports whether the member finds nothing wrong, on any surface.
func green(t *testing.T, n *lasting) bool {
	t.Helper()
	s, err := n.Status(t.Context())
	return err == nil && s.InSync && s.Ready && s.Healthy
}

func allGreen(t *testing.T, nodes ...*lasting) func() bool {
	return func() bool {
		return !slices.ContainsFunc(nodes, func(n *lasting) bool { return !green(t, n) })
	}
}

// leavesOut reports whether Status.Skipped has this pin, for this reason.
func leavesOut(t *testing.T, n *lasting, pin, why string) bool {
	t.Helper()
	s, err := n.Status(t.Context())
	return err == nil && slices.ContainsFunc(s.Skipped, func(line string) bool {
		return strings.HasPrefix(line, pin+": ") && strings.Contains(line, why)
	})
}

// patternPair starts two members that replicate lbDir, each with a map ct there.
func (r *rig) patternPair(t *testing.T, options MapOptions) (a, b *lasting, x, y *fake.Map) {
	a, b = r.pattern(0, options), r.pattern(1, options)
	x, y = a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"}), b.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
	return a, b, x, y
}

// TestPatternLeavesOut: global variables, frozen maps and what the configuration excludes are
// nobody else's, and everything is well. Maps of a program's own state are replicated, whatever
// their flags and names.
func TestPatternLeavesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, _, _ := r.patternPair(t, MapOptions{Exclude: "*_stats\n" + lbDir + "debug?"})
		one := map[string]string{"lb_bss": "lb.bss", "lb_data": "lb.data", "lb_rodata": "lb.rodata", "_rodata_cst16": ".rodata.cst16", "kern_bss": "xdp_lb_kern.bss", "kconfig": ".kconfig"}
		for i, n := range []*lasting{a, b} {
			for pin, name := range one {
				m := n.kernel.AddMap(mapwatch.Shape{Target: lbDir + pin, Name: name, Type: mapwatch.TypeArray, MaxEntries: 1})
				if err := m.Write([]byte{0, 0, 0, 0}, number(i+1), 0); err != nil {
					t.Fatal(err)
				}
			}
			frozen := n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "table"})
			if err := frozen.Write(number(1), number(i+1), 0); err != nil {
				t.Fatal(err)
			}
			frozen.Freeze()
			n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "rx_stats"})
			n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "debug1"})
			n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "my_bss", Type: mapwatch.TypeArray, MaxEntries: 1})
			n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "table_data", Name: "my.data", Type: mapwatch.TypeArray, MaxEntries: 8})
			n.up()
		}
		until(t, "all is well", allGreen(t, a, b))
		for _, n := range []*lasting{a, b} {
			if got := names(t, n.rigNode); got != "flows true;ct true;my_bss true;table_data true;" {
				t.Errorf("replicated: %s", got)
			}
			for pin := range one {
				if !leavesOut(t, n, lbDir+pin, "global variables") {
					t.Errorf("%s does not say that %s has global variables", n.config.Node, pin)
				}
			}
			for pin, why := range map[string]string{"table": "frozen", "rx_stats": "excludes *_stats", "debug1": "excludes " + lbDir + "debug?"} {
				if !leavesOut(t, n, lbDir+pin, why) {
					t.Errorf("%s does not say of %s: %s", n.config.Node, pin, why)
				}
			}
		}
		a.reload(t, func(c *Config) { // asked for by name
			c.Maps = append(c.Maps, MapConfig{Name: "lb_bss", Target: lbDir + "lb_bss"})
		})
		until(t, "it is taken as asked", func() bool { return strings.Contains(names(t, a.rigNode), "lb_bss true") })
	})
}

// TestPatternFrozenLater: a loader fills and freezes a map after it has pinned it.
func TestPatternFrozenLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := r.patternPair(t, MapOptions{})
		a.up()
		b.up()
		if err := x.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "equal", equalMaps(x, y, 1))
		x.Freeze()
		y.Freeze()
		until(t, "let go", func() bool { return names(t, a.rigNode) == "flows true;" && names(t, b.rigNode) == "flows true;" })
		until(t, "all is well", allGreen(t, a, b))
		if x.Len() != 1 || y.Len() != 1 {
			t.Errorf("the maps have %d and %d elements, want 1", x.Len(), y.Len())
		}
	})
}

// TestPatternMovedAside: while a loader replaces a map, the old one has another pin for a moment.
// How long that takes, and whether the agent restarts meanwhile, changes nothing.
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
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b, x, y := r.patternPair(t, MapOptions{})
				a.up()
				b.up()
				for i := range 10 {
					if err := x.Write(number(i), number(i), 0); err != nil {
						t.Fatal(err)
					}
				}
				until(t, "equal", equalMaps(x, y, 10))
				until(t, "well at first", allGreen(t, a, b))
				a.kernel.Move(lbDir+"ct", lbDir+"ct:pending")
				pass(test.before)
				if err := x.Write(number(10), number(10), 0); err != nil { // programs use it until they are replaced
					t.Fatal(err)
				}
				pass(10 * time.Millisecond)
				next := a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct", MaxEntries: 100})
				if test.restart {
					a.down(true)
					a.up()
				}
				until(t, "the new map is filled", equalMaps(next, y, 11))
				until(t, "the old one is left out", func() bool { return leavesOut(t, a, lbDir+"ct:pending", "ct") })
				until(t, "well while the old one is there", allGreen(t, a, b))
				if test.pause != 0 {
					pass(test.pause)
					a.kernel.Unpin(lbDir + "ct:pending")
				}
				until(t, "well", allGreen(t, a, b))
				if got := names(t, a.rigNode); got != "flows true;ct true;" {
					t.Errorf("replicated: %s", got)
				}
				if x.Len() != 11 {
					t.Errorf("the old map has %d elements, want 11", x.Len())
				}
			})
		})
	}
}

// TestPatternFinalName: a loader pins a new map under a name of its own, and renames the pin when
// the map is ready.
func TestPatternFinalName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := r.patternPair(t, MapOptions{})
		a.up()
		b.up()
		if err := x.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "equal", equalMaps(x, y, 1))
		for _, wait := range []time.Duration{5 * time.Second, 20 * time.Second, 100 * time.Millisecond} {
			next := a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct_new"})
			pass(wait)
			a.kernel.Move(lbDir+"ct_new", lbDir+"ct")
			until(t, "the new map is filled", equalMaps(next, y, 1))
			until(t, "well", allGreen(t, a, b))
		}
		// The first time, there is no map of the final name yet.
		first, second := a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "tmp_1"}), b.kernel.AddMap(mapwatch.Shape{Target: lbDir + "tmp_2"})
		pass(10 * time.Second)
		a.kernel.Move(lbDir+"tmp_1", lbDir+"nat")
		b.kernel.Move(lbDir+"tmp_2", lbDir+"nat")
		if err := first.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "the maps have their final name", equalMaps(first, second, 1))
		until(t, "well again", allGreen(t, a, b))
		if got := names(t, a.rigNode); got != "flows true;ct true;nat true;" {
			t.Errorf("replicated: %s", got)
		}
	})
}

// TestPatternEnds: a map without a pin is missed as long as another member has it. When the last pin is
// gone, no member misses it, and its entries are still there for the next one.
func TestPatternEnds(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := r.patternPair(t, MapOptions{})
		c := r.pattern(2, MapOptions{}) // never had the map
		for _, n := range []*lasting{a, b, c} {
			n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "nat"})
			n.up()
		}
		if err := x.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "equal", equalMaps(x, y, 1))
		a.kernel.Unpin(lbDir + "ct")
		until(t, "a misses the map", func() bool { return !green(t, a) })
		pass(time.Minute)
		if green(t, a) || green(t, b) {
			t.Error("b has a map that a lacks, and one of them says that all is well")
		}
		b.kernel.Unpin(lbDir + "ct")
		until(t, "the map has ended everywhere", allGreen(t, a, b, c))
		pass(time.Minute)
		if !allGreen(t, a, b, c)() || !leavesOut(t, a, lbDir+"ct", "kept for a while") {
			t.Error("it does not stay well, or does not say what became of the map")
		}
		y = b.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
		until(t, "the entries are back", func() bool { return y.Len() == 1 })
		until(t, "a misses the map again", func() bool { return !green(t, a) })
		x = a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
		until(t, "both have it", equalMaps(x, y, 1))
		if err := x.Write(number(2), number(2), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "they go on", equalMaps(x, y, 2))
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

// TestGlobalsWarning: each answer to the question about global variables also ends the warning in the log.
func TestGlobalsWarning(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: lbDir + "lb_bss", Name: "lb.bss", Type: mapwatch.TypeArray, MaxEntries: 1})
	for fields, warns := range map[string]bool{"": true, "value[0:4]: local": false, "value: same": false} {
		var log strings.Builder
		bd, b := &binder{}, &binding{}
		bd.kernel, bd.log = kernel, slog.New(slog.NewTextHandler(&log, nil))
		b.Parsed = option.Parse(MapConfig{Target: lbDir + "lb_bss", MapOptions: MapOptions{Fields: fields}})
		if bd.examineBound(b); strings.Contains(log.String(), "global variables") != warns {
			t.Errorf("fields %q: log %q", fields, &log)
		}
	}
}

// TestPatternForgetsGlobals: an earlier version replicated global variables, and the state
// directory has those of another host. They never get into the program that is loaded next.
func TestPatternForgetsGlobals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.pattern(0, MapOptions{}), r.pattern(1, MapOptions{})
		add := func(n *lasting, name string) *fake.Map {
			return n.kernel.AddMap(mapwatch.Shape{Target: lbDir + "lb_bss", Name: name, Type: mapwatch.TypeArray, MaxEntries: 1})
		}
		x, y := add(a, "as_before"), add(b, "as_before")
		a.up()
		b.up()
		key := []byte{0, 0, 0, 0}
		if err := y.Write(key, number(2), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "replicated", equalMaps(x, y, 1))
		a.kernel.Unpin(lbDir + "lb_bss")
		a.down(true)
		loader := &busyLoader{Kernel: a.config.Kernel}
		a.config.Kernel = loader
		a.up()
		pass(10 * time.Second)
		if err := a.Call(t.Context(), func() {
			loader.pin = func() {
				x = add(a, "lb.bss")
				if err := x.Write(key, number(1), 0); err != nil {
					t.Error(err)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
		until(t, "left out", func() bool { return leavesOut(t, a, lbDir+"lb_bss", "global variables") })
		pass(10 * time.Second)
		for m, want := range map[*fake.Map]int{x: 1, y: 2} {
			if value, _ := m.Get(key); !slices.Equal(value, number(want)) {
				t.Errorf("a program's variable is %v, want %d", value, want)
			}
		}
		if got := names(t, a.rigNode); got != "flows true;" {
			t.Errorf("replicated: %s", got)
		}
	})
}

// TestPatternMovedAlone: a pin is renamed while no other member is alive. A map that was shared
// goes on under its old name, so that the loader's next map gets what programs write until then.
// One that was never shared gets the new name.
func TestPatternMovedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, x, y := r.patternPair(t, MapOptions{})
		a.up()
		b.up()
		if err := x.Write(number(1), number(1), 0); err != nil {
			t.Fatal(err)
		}
		until(t, "equal", equalMaps(x, y, 1))
		pass(time.Minute) // for reports of progress
		b.down(true)
		pass(time.Minute)
		a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "tmp"})
		a.kernel.Move(lbDir+"ct", lbDir+"ct:pending")
		pass(10 * time.Second)
		if err := x.Write(number(2), number(2), 0); err != nil {
			t.Fatal(err)
		}
		a.kernel.Move(lbDir+"tmp", lbDir+"nat")
		pass(10 * time.Second)
		next := a.kernel.AddMap(mapwatch.Shape{Target: lbDir + "ct"})
		until(t, "the new map has all", equalMaps(x, next, 2))
		until(t, "the names are right", func() bool { return names(t, a.rigNode) == "flows true;ct true;nat true;" })
	})
}
