package cluster

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// standIn starts two hosts that are prepared alike. It returns the one that is to take over ten
// flows of n0.
func standIn(t *testing.T, prepare func(*node.Config, *fake.Kernel, *fake.Map)) *nodetest.Member {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	for i := range 2 {
		c, kernel, m := r.Prepare(i, mapwatch.Shape{})
		nodetest.NewFieldHost(&c, time.Hour, nil)
		c.Maps[0].Fields = ""
		prepare(&c, kernel, m)
		r.Start(c, kernel, m)
	}
	nodetest.Pass(5 * time.Second)
	for i := range 10 {
		r.Members[0].Write(t, i, i)
	}
	nodetest.Pass(time.Second)
	return r.Members[1]
}

// TestRehearseAgreesWithCheck checks that a fault that --check names, and that can cost
// connections, keeps the rehearsal from saying yes. The health probes do not change.
func TestRehearseAgreesWithCheck(t *testing.T) {
	inserts := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
	timer := layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 8}
	for name, test := range map[string]struct {
		options  node.MapOptions
		value    layout.Layout
		program  func(b *nodetest.Member)
		check    string // in a warning of --check
		obstacle string
	}{
		"a time that only a daemon compares": {check: "add value[0:8]: time", obstacle: "? fields flows",
			program: func(b *nodetest.Member) { b.Map.SetUses(nodetest.UseOf(0, code.StoresClock)) }},
		"an interface that is still zero": {check: "add value[0:4]: interface", obstacle: "? fields flows",
			program: func(b *nodetest.Member) {
				b.Map.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.StoresInterface})
			}},
		"a duration": {options: node.MapOptions{Fields: "value[0:8]: time"}, check: "as a duration", obstacle: "0 fields flows",
			program: func(b *nodetest.Member) { b.Map.SetUses(nodetest.UseOf(0, code.IsDuration)) }},
		"a bpf_timer": {value: timer, check: "add idle-timeout", obstacle: "? timer flows",
			program: func(b *nodetest.Member) { b.Map.SetUses(code.Use{Member: inserts.Member, Does: code.DeletesByTimer}) }},
		"another map with state": {check: "is not replicated", obstacle: "0 unshared reverse", program: func(b *nodetest.Member) {
			b.Map.SetUses(inserts)
			b.Kernel.AddMap(mapwatch.Shape{Target: "id:2", Name: "reverse"}).SetUses(inserts, nodetest.UseOf(0, code.Reads),
				code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: b.Map.Shape().ID, Bytes: 4}})
		}},
		"expire before the timer": {options: node.MapOptions{Deletes: node.DeletesNewest, Timer: time.Hour, Expire: time.Minute}, check: "is shorter than timer", obstacle: "0 expire flows"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := standIn(t, func(c *node.Config, _ *fake.Kernel, m *fake.Map) {
					c.Maps[0].MapOptions = test.options
					m.SetLayouts(layout.Layout{}, test.value)
				})
				if test.program != nil {
					test.program(b)
				}
				var warnings []string
				if err := b.Read(t.Context(), "flows", func(*crdt.Store) { warnings, _ = b.Unsaid(t.Context()) }); err != nil {
					t.Fatal(err)
				}
				if warnings = append(warnings, b.Config().Warnings()...); len(warnings) != 1 || !strings.Contains(warnings[0], test.check) {
					t.Fatalf("--check says %q", warnings)
				}
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 entries; "+test.obstacle)
				if s, err := b.Status(t.Context()); err != nil || !s.Ready || !s.Healthy {
					t.Errorf("%q, %v", slices.Concat(s.NotReady, s.Unhealthy), err)
				}
			})
		})
	}
}

// TestRehearseMisfit checks that a rehearsal reports a keeps line whose keys do not fit a map that
// appeared after the start. --check refuses that configuration.
func TestRehearseMisfit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kernels []*fake.Kernel
		b := standIn(t, func(c *node.Config, kernel *fake.Kernel, _ *fake.Map) {
			c.Maps[0].Keeps, kernels = "reverse=value[0:4]", append(kernels, kernel)
			c.Maps = append(c.Maps, node.MapConfig{Name: "reverse", Target: nodetest.ReversePin})
		})
		for _, kernel := range kernels {
			kernel.AddMap(mapwatch.Shape{Target: nodetest.ReversePin})
		}
		nodetest.Pass(5 * time.Second)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 connections; 0 keeps flows")
	})
}

// wantAdvice checks that the status of a host has this advice once the agent has run its audit, and
// that the probes say yes.
func wantAdvice(t *testing.T, n *nodetest.Member, want string) {
	t.Helper()
	nodetest.Pass(2 * advisor.SampledScans * node.DefaultScanInterval)
	s, err := n.Status(t.Context())
	if err != nil || !s.Ready || !s.Healthy {
		t.Fatalf("%q, %v", slices.Concat(s.NotReady, s.Unhealthy), err)
	}
	if advice := strings.Join(s.Advice, "\n"); strings.Count(advice, want) != 1 {
		t.Errorf("the status advises %q, want %q once", advice, want)
	}
}

// TestStatusNamesOptions checks that the status has the warnings of --check about options.
func TestStatusNamesOptions(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		b := standIn(t, func(c *node.Config, _ *fake.Kernel, _ *fake.Map) {
			c.Maps[0].MapOptions = node.MapOptions{Timer: time.Hour, IdleTimeout: 2 * time.Hour}
		})
		wantAdvice(t, b, "map flows: timer=1h0m0s is shorter than idle-timeout")
	})
}

// TestUnwritableMap checks that the rehearsal and the status name a frozen map before a write to it
// has failed.
func TestUnwritableMap(t *testing.T) {
	need.Long(t)
	const outer = nodetest.BalancerDir + "outer"
	for name, config := range map[string]node.MapConfig{
		"into":       {Name: "more", Target: nodetest.OwnPin, MapOptions: node.MapOptions{Into: nodetest.OthersPin}},
		"into inner": {Name: "more", Target: nodetest.OwnPin, MapOptions: node.MapOptions{Into: outer + "/*"}},
		"inner":      {Name: "more", Target: outer + "/*", MapOptions: node.MapOptions{Inner: "same"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := standIn(t, func(c *node.Config, kernel *fake.Kernel, _ *fake.Map) {
					kernel.AddMap(mapwatch.Shape{Target: nodetest.OwnPin, Type: mapwatch.TypeLRUHash})
					written := kernel.AddMap(mapwatch.Shape{Target: nodetest.OthersPin, Type: mapwatch.TypeLRUHash})
					kernel.SetInner(outer, written)
					if c.Maps = append(c.Maps, config); c.Node == "n1" {
						written.Freeze()
					}
				})
				nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "10 of 10 entries; 0 frozen more")
				wantAdvice(t, b, "its loader has frozen it")
			})
		})
	}
}

// TestRehearseFrozenOnce checks that a rehearsal reports a frozen map once, as the obstacle that
// counts its entries.
func TestRehearseFrozenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := standIn(t, func(c *node.Config, _ *fake.Kernel, m *fake.Map) {
			if c.Node == "n1" {
				m.Freeze()
			}
		})
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "0 of 10 entries; 10 frozen flows; 0 direction flows")
	})
}
