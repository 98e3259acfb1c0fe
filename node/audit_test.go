package node_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// newRelease prepares a host whose program has outgrown the configuration. The program has a
// duration that the fields declare as a time, and a map with state that is not replicated.
func newRelease(t *testing.T) (r *nodetest.Rig, h *nodetest.FieldHost, config node.Config, kernel *fake.Kernel, m *fake.Map) {
	r = nodetest.New(t, 1, simnet.Link{})
	config, kernel, m = r.Prepare(0, mapwatch.Shape{ValueBytes: 24})
	h = nodetest.NewFieldHost(&config, 100*time.Hour, nil)
	config.Maps[0].Fields = "value[0:8]: time\nvalue[8:16]: time\nvalue[16:24]: time"
	m.SetUses(nodetest.UseOf(0, code.StoresClock), nodetest.UseOf(0, code.ComparesClock), nodetest.UseOf(8, code.StoresClock), nodetest.UseOf(8, code.ComparesClock), nodetest.UseOf(16, code.IsDuration))
	inserts, ofFlows := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}, code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: m.Shape().ID, Bytes: 4}}
	kernel.AddMap(mapwatch.Shape{Target: "id:2", Name: "reverse"}).SetUses(inserts, ofFlows, nodetest.UseOf(0, code.Reads))
	kernel.AddMap(mapwatch.Shape{Target: "id:4", Name: "traffic"}).SetUses(inserts, ofFlows, nodetest.UseOf(0, code.Adds), nodetest.UseOf(0, code.Inert)) // statistics, which no program needs
	kernel.AddMap(mapwatch.Shape{Target: "id:3", Name: "settings"}).SetUses(nodetest.UseOf(0, code.Reads))
	return r, h, config, kernel, m
}

// TestUnsaid checks that Unsaid compares the configuration with the code of the programs before the
// agent runs.
func TestUnsaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, config, _, _ := newRelease(t)
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		got, err := n.Unsaid(t.Context())
		want := []string{"value[16:24] time ns as a duration", "map reverse (name:reverse) has state"}
		if err != nil || len(got) != len(want) {
			t.Fatalf("%q, %v", got, err)
		}
		for i, text := range want {
			if !strings.Contains(got[i], text) {
				t.Errorf("got %q, want %s in it", got[i], text)
			}
		}
	})
}

// twoPrograms is a kernel in which only a program that uses nothing else reads map 2.
type twoPrograms struct{ mapwatch.Kernel }

func (k twoPrograms) Uses(ctx context.Context, maps []uint32) ([]code.Use, error) {
	uses, err := k.Kernel.Uses(ctx, maps)
	return slices.DeleteFunc(uses, func(u code.Use) bool { return u.Map == 2 && u.Does == code.Reads && !slices.Contains(maps, 2) }), err
}

// TestUnsaidOfAnswers checks that Unsaid names an unreplicated map that one program fills and only
// another program reads.
func TestUnsaidOfAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, config, _, _ := newRelease(t)
		config.Kernel = twoPrograms{config.Kernel}
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if got, err := n.Unsaid(t.Context()); !strings.Contains(strings.Join(got, "\n"), "map reverse (name:reverse) has state") {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// byNumber is a kernel that also finds a pinned map by its ID.
type byNumber struct {
	mapwatch.Kernel
	number, pin string
}

func (k byNumber) Open(target string) (mapwatch.Map, error) {
	if target == k.number {
		target = k.pin
	}
	return k.Kernel.Open(target)
}

// TestUnsaidInto checks that a map whose entries are written to a fallback map (the option into) is
// held back like any other, and that Unsaid counts the fallback map as configured.
func TestUnsaidInto(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		config, kernel, m := r.Prepare(0, mapwatch.Shape{Type: mapwatch.TypeLRUHash, ValueBytes: 16})
		nodetest.NewFieldHost(&config, 100*time.Hour, nil)
		inserts := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
		index := code.Use{Member: code.Member{At: 8, Bytes: 4}, Does: code.StoresInterface}
		const fallback = "/sys/fs/bpf/fallback"
		m.SetUses(inserts, nodetest.UseOf(0, code.StoresClock), index)
		kernel.AddMap(mapwatch.Shape{Target: fallback, Name: "fallback", ValueBytes: 16}).SetUses(inserts, nodetest.UseOf(0, code.StoresClock), index)
		config.Maps[0].Fields, config.Maps[0].Into = "value[0:8]: time", fallback
		config.Kernel = byNumber{config.Kernel, "id:2", fallback}
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if got := n.HeldBack(); len(got) != 1 || !strings.Contains(got[0].Remedy, "value[8:12]: interface") {
			t.Errorf("the holds are %q", got.Lines())
		}
		if got, err := n.Unsaid(t.Context()); err != nil || len(got) != 0 {
			t.Errorf("%q, %v", got, err)
		}
	})
}

// TestStatusHasTheAudit checks that the status of a running agent names the wrong time field and
// the unreplicated map.
func TestStatusHasTheAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, h, config, kernel, m := newRelease(t)
		h.Member = r.Start(config, kernel, m)
		for flow := range 2 * advisor.SampledScans { // the agent samples only maps that change
			for i := range 5 {
				if err := m.Write(nodetest.Number(5*flow+i), nodetest.Conntrack{}.Bytes(), 0); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(node.DefaultScanInterval)
		}
		if s, err := h.Status(t.Context()); err != nil || len(s.Unshared) != 2 || !strings.Contains(s.Unshared[0], "as a duration") || !strings.Contains(s.Unshared[1], "map reverse ") {
			t.Errorf("the status says %q, %v", s.Unshared, err)
		}
	})
}

// unsharedMaps counts the unreplicated maps with state that a status names.
func unsharedMaps(s node.Status) int {
	return strings.Count(strings.Join(s.Unshared, "\n"), "is not replicated")
}

// TestQuietHost checks that an agent also analyzes the programs if its maps are idle, or if their
// fields come from a profile. The agent repeats the analysis when a new release of the program
// creates new maps.
func TestQuietHost(t *testing.T) {
	for name, test := range map[string]struct {
		elements int
		profile  string
	}{
		"empty":    {0, ""},
		"constant": {5, ""},
		"profile":  {0, "eupf"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, h, config, kernel, m := newRelease(t)
				if config.Maps[0].Profile = test.profile; test.profile != "" {
					config.Maps[0].Name, config.Maps[0].Fields = "far_map", ""
				}
				for i := range test.elements {
					if err := m.Write(nodetest.Number(i), nodetest.Conntrack{}.Bytes(), 0); err != nil {
						t.Fatal(err)
					}
				}
				h.Member = r.Start(config, kernel, m)
				nodetest.Pass(2 * advisor.SampledScans * node.DefaultScanInterval)
				check := func(when string, unshared int) {
					t.Helper()
					s, err := h.Status(t.Context())
					if err != nil || unsharedMaps(s) != unshared || s.Maps[0].NeedsFields != "" {
						t.Errorf("%s, the status says %q and that the map needs %q, %v", when, s.Unshared, s.Maps[0].NeedsFields, err)
					}
				}
				check("at first", 1)
				kernel.Unpin(nodetest.Pin)
				again := kernel.AddMap(m.Shape())
				inserts := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
				again.SetUses(inserts, nodetest.UseOf(8, code.StoresClock), nodetest.UseOf(8, code.ComparesClock))
				clock := nodetest.UseOf(0, code.StoresClock)
				clock.InPlace = true
				for _, name := range []string{"doors", "bans"} {
					kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name}).SetUses(inserts, nodetest.UseOf(0, code.Reads), clock)
				}
				nodetest.Pass(2 * advisor.SampledScans * node.DefaultScanInterval)
				check("with another release of the program", 3) // programs still write to reverse
			})
		})
	}
}

// TestUnsharedAfterReload checks that the status reports what the reloaded configuration lacks.
func TestUnsharedAfterReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, h, config, kernel, m := newRelease(t)
		h.Member = r.Start(config, kernel, m)
		scans := 0
		scan := func(most int) {
			for ; scans < most; scans++ { // the agent samples only maps that change
				for i := range 5 {
					if err := m.Write(nodetest.Number(5*scans+i), nodetest.Conntrack{}.Bytes(), 0); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.Pass(node.DefaultScanInterval)
			}
		}
		check := func(when string, want int) {
			t.Helper()
			if s, err := h.Status(t.Context()); err != nil || unsharedMaps(s) != want {
				t.Errorf("%s, the status says %q, %v", when, s.Unshared, err)
			}
		}
		reload := func() {
			t.Helper()
			if err := h.Reload(t.Context(), config); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(5 * time.Second)
		}
		scan(2)
		without := config.Maps
		config.Maps = append(config.Maps[:1:1], node.MapConfig{Name: "reverse", Target: "id:2"})
		reload()
		scan(2 * advisor.SampledScans)
		check("with the map", 0)
		config.Maps = without
		reload()
		check("without it", 1)
		reload()
		check("after another reload", 1)
	})
}

// TestUnusedMapIsReplaced checks that the finding about a kernel map without a program ends as soon
// as the agent has bound another kernel map.
func TestUnusedMapIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := nodetest.New(t, 1, simnet.Link{}).PrepareHost(0)
		isUnused := func() bool {
			s, err := h.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return slices.ContainsFunc(s.Findings, func(f status.Finding) bool { return f.Code == status.CodeUnusedMap })
		}
		h.Kernel.Unload(nodetest.Pin)
		h.Up()
		nodetest.Pass(10 * time.Minute)
		if !isUnused() {
			t.Fatal("the map without a program has no finding")
		}
		h.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(2 * time.Second)
		if isUnused() {
			t.Error("the finding has outlasted its kernel map")
		}
	})
}
