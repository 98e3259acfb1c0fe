package node

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/test/need"
)

// standIn starts two hosts that are prepared alike. It returns the one that is to take over ten flows of n0.
func standIn(t *testing.T, prepare func(*Config, *fake.Kernel, *fake.Map)) *rigNode {
	r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
	for i := range 2 {
		c, kernel, m := r.prepare(i, mapwatch.Shape{})
		newFieldHost(&c, time.Hour, nil)
		c.Maps[0].Fields = ""
		prepare(&c, kernel, m)
		r.start(c, kernel, m)
	}
	pass(5 * time.Second)
	for i := range 10 {
		r.nodes[0].write(t, i, i)
	}
	pass(time.Second)
	return r.nodes[1]
}

// TestRehearseAgreesWithCheck: a fault that --check names, and that can cost connections, keeps the rehearsal
// from saying yes. The probes do not change.
func TestRehearseAgreesWithCheck(t *testing.T) {
	inserts := code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.Inserts}
	timer := layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 8}
	for name, test := range map[string]struct {
		options  MapOptions
		value    layout.Layout
		program  func(b *rigNode)
		check    string // in a warning of --check
		obstacle string
	}{
		"a time that only a daemon compares": {check: "add value[0:8]: time", obstacle: "? fields flows",
			program: func(b *rigNode) { b.m.SetUses(useOf(0, code.StoresClock)) }},
		"an interface that is still zero": {check: "add value[0:4]: interface", obstacle: "? fields flows",
			program: func(b *rigNode) { b.m.SetUses(code.Use{Member: code.Member{Bytes: 4}, Does: code.StoresInterface}) }},
		"a duration": {options: MapOptions{Fields: "value[0:8]: time"}, check: "as a duration", obstacle: "0 fields flows",
			program: func(b *rigNode) { b.m.SetUses(useOf(0, code.IsDuration)) }},
		"a bpf_timer": {value: timer, check: "add idle-timeout", obstacle: "? timer flows",
			program: func(b *rigNode) { b.m.SetUses(code.Use{Member: inserts.Member, Does: code.DeletesByTimer}) }},
		"another map with state": {check: "is not replicated", obstacle: "0 unshared reverse", program: func(b *rigNode) {
			b.m.SetUses(inserts)
			b.kernel.AddMap(mapwatch.Shape{Target: "id:2", Name: "reverse"}).SetUses(inserts, useOf(0, code.Reads),
				code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: b.m.Shape().ID, Bytes: 4}})
		}},
		"expire before the timer": {options: MapOptions{Deletes: DeletesNewest, Timer: time.Hour, Expire: time.Minute}, check: "is shorter than timer", obstacle: "0 expire flows"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := standIn(t, func(c *Config, _ *fake.Kernel, m *fake.Map) {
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
				wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 entries; "+test.obstacle)
				if s, err := b.Status(t.Context()); err != nil || !s.Ready || !s.Healthy {
					t.Errorf("%q, %v", slices.Concat(s.NotReady, s.Unhealthy), err)
				}
			})
		})
	}
}

// TestRehearseMisfit: keeps makes no keys of a map that came after the start. --check refuses that configuration.
func TestRehearseMisfit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kernels []*fake.Kernel
		b := standIn(t, func(c *Config, kernel *fake.Kernel, _ *fake.Map) {
			c.Maps[0].Keeps, kernels = "reverse=value[0:4]", append(kernels, kernel)
			c.Maps = append(c.Maps, MapConfig{Name: "reverse", Target: reversePin})
		})
		for _, kernel := range kernels {
			kernel.AddMap(mapwatch.Shape{Target: reversePin})
		}
		pass(5 * time.Second)
		wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 connections; 0 keeps flows")
	})
}

// wantAdvice checks that the status of a host has this advice once the agent has run its audit, and that
// the probes say yes.
func wantAdvice(t *testing.T, n *rigNode, want string) {
	t.Helper()
	pass(2 * advisor.SampledScans * DefaultScanInterval)
	s, err := n.Status(t.Context())
	if err != nil || !s.Ready || !s.Healthy {
		t.Fatalf("%q, %v", slices.Concat(s.NotReady, s.Unhealthy), err)
	}
	if advice := strings.Join(finding.Advice(s, time.Now()), "\n"); strings.Count(advice, want) != 1 {
		t.Errorf("the status advises %q, want %q once", advice, want)
	}
}

// TestStatusNamesOptions: the status has the warnings of --check about options.
func TestStatusNamesOptions(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		b := standIn(t, func(c *Config, _ *fake.Kernel, _ *fake.Map) {
			c.Maps[0].MapOptions = MapOptions{Timer: time.Hour, IdleTimeout: 2 * time.Hour}
		})
		wantAdvice(t, b, "map flows: timer=1h0m0s is shorter than idle-timeout")
	})
}

// TestUnwritableMap: the rehearsal and the status name a frozen map before a write to it has failed.
func TestUnwritableMap(t *testing.T) {
	need.Long(t)
	const outer = lbDir + "outer"
	for name, config := range map[string]MapConfig{
		"into":       {Name: "more", Target: ownPin, MapOptions: MapOptions{Into: othersPin}},
		"into inner": {Name: "more", Target: ownPin, MapOptions: MapOptions{Into: outer + "/*"}},
		"inner":      {Name: "more", Target: outer + "/*"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := standIn(t, func(c *Config, kernel *fake.Kernel, _ *fake.Map) {
					kernel.AddMap(mapwatch.Shape{Target: ownPin, Type: mapwatch.TypeLRUHash})
					written := kernel.AddMap(mapwatch.Shape{Target: othersPin, Type: mapwatch.TypeLRUHash})
					kernel.SetInner(outer, written)
					if c.Maps = append(c.Maps, config); c.Node == "n1" {
						written.Freeze()
					}
				})
				wantRehearsal(t, b.rehearse(t, "n0"), "10 of 10 entries; 0 frozen more")
				wantAdvice(t, b, "its loader has frozen it")
			})
		})
	}
}

// TestRehearseFrozenOnce: the obstacle that counts the entries of a frozen map stands for the finding.
func TestRehearseFrozenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := standIn(t, func(c *Config, _ *fake.Kernel, m *fake.Map) {
			if c.Node == "n1" {
				m.Freeze()
			}
		})
		wantRehearsal(t, b.rehearse(t, "n0"), "0 of 10 entries; 10 frozen flows; 0 direction flows")
	})
}
