package node_test

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// A mapChange gives a running host these maps.
type mapChange func(t *testing.T, h *nodetest.Host, maps []node.MapConfig)

func byReload(t *testing.T, h *nodetest.Host, maps []node.MapConfig) {
	h.Config.Maps = maps
	h.Reconfigure(t, func(c *node.Config) { c.Maps = maps })
}

func byRestart(_ *testing.T, h *nodetest.Host, maps []node.MapConfig) {
	h.Down(false)
	h.Config.Maps = maps
	h.Up()
}

// takeOut leaves a host with only another map, and returns the maps to put back.
func takeOut(t *testing.T, h *nodetest.Host, change mapChange) []node.MapConfig {
	h.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
	both := append(h.Config.Maps[:1:1], node.MapConfig{Name: "other", Target: otherPin})
	change(t, h, both[1:])
	nodetest.Pass(5 * time.Second)
	return both
}

func TestDeletedKeyStaysDeletedWhenMapReturns(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, s := range map[string]struct {
		out, back mapChange
		restarts  bool
	}{
		"two reloads":          {byReload, byReload, false},
		"a restart in between": {byReload, byReload, true},
		"reload, then restart": {byReload, byRestart, true},
		"restart, then reload": {byRestart, byReload, false},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				_, a, b, c := threeHosts(t, mode)
				both := takeOut(t, c, s.out)
				a.RemoveKeys(t, 2, 3)
				c.Write(t, 3, 30)
				if s.restarts {
					byRestart(t, c, c.Config.Maps)
				}
				nodetest.Pass(pastTombstones)
				if left := a.MapStatus(t).Tombstones; left != 0 {
					t.Fatalf("%d tombstones are left, so the test shows nothing", left)
				}
				s.back(t, c, both)
				wantEverywhere(t, map[int]int{1: 10, 3: 30}, a, b, c)
			})
		})
	}
}

// Operators take a map out in order to change it on one host.
func TestChangesOfDroppedMapDoNotOverrideCluster(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, a, b, c := threeHosts(t, mode)
		both := takeOut(t, c, byReload)
		c.RemoveKeys(t, 1, 2)
		c.Write(t, 2, 21)
		byReload(t, c, both)
		wantEverywhere(t, map[int]int{1: 10, 2: 20}, a, b, c)
	})
}

func TestLoaderOfDroppedMapBringsNoDeletedKeyBack(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, a, b, c := threeHosts(t, mode)
		c.RemoveKeys(t, 1, 2)
		both := takeOut(t, c, byReload)
		a.RemoveKeys(t, 2, 3)
		nodetest.Pass(pastTombstones)
		runLoader(t, c, map[int]int{1: 10, 2: 21, 3: 30})
		byReload(t, c, both)
		wantEverywhere(t, map[int]int{3: 30}, a, b, c)
	})
}

func TestMapWithFieldsReturnsWithNewKey(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, a, b, c := threeHosts(t, func(c *node.Config) {
			mode(c)
			c.Maps[0].Fields = "value[0:4]: local"
		})
		both := takeOut(t, c, byReload)
		c.Write(t, 3, 30)
		byReload(t, c, both)
		wantEverywhere(t, map[int]int{1: 10, 2: 20, 3: 30}, a, b, c)
	})
}

func TestOldStateIsNotWrittenIntoMapThatAllDropped(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, a, b, c := threeHosts(t, mode)
		var both []node.MapConfig
		for _, h := range []*nodetest.Host{a, b, c} {
			both = takeOut(t, h, byReload)
		}
		for _, h := range []*nodetest.Host{a, b, c} {
			h.RemoveKeys(t, 1, 2)
			h.Write(t, 2, 21)
			byReload(t, h, both)
		}
		wantEverywhere(t, map[int]int{2: 21}, a, b, c)
	})
}

func TestDroppedMapIsForgotten(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		_, a, _, c := threeHosts(t, mode)
		both := takeOut(t, c, byReload)
		nodetest.Pass(c.Config.ForgetAfter)
		a.Down(false)
		c.Rig.Net.Partition(c.Rig.Addrs(0), []string{c.Addr})
		byReload(t, c, both)
		nodetest.Pass(5 * time.Second)
		if e := c.EntryAt(t, nodetest.Number(1)); e.Node != c.Name {
			t.Errorf("the entry still has the version of %s", e.Node)
		}
	})
}

// A detour is a series of configurations that ends with the first one. A step gets that first
// configuration, and may also act as the host's loader.
type detour []func(*testing.T, *nodetest.Host, node.MapConfig) node.MapConfig

func unchanged(_ *testing.T, _ *nodetest.Host, c node.MapConfig) node.MapConfig { return c }

func takenOut(*testing.T, *nodetest.Host, node.MapConfig) node.MapConfig {
	return node.MapConfig{Name: "other", Target: otherPin}
}

func misspelled(*testing.T, *nodetest.Host, node.MapConfig) node.MapConfig {
	return node.MapConfig{Name: "flwos", Target: "/sys/fs/bpf/flwos"}
}

func renamed(name string) func(*testing.T, *nodetest.Host, node.MapConfig) node.MapConfig {
	return func(_ *testing.T, _ *nodetest.Host, c node.MapConfig) node.MapConfig {
		c.Name = name
		return c
	}
}

func withFields(fields string) func(*testing.T, *nodetest.Host, node.MapConfig) node.MapConfig {
	return func(_ *testing.T, _ *nodetest.Host, c node.MapConfig) node.MapConfig {
		c.Fields = fields
		return c
	}
}

// copied is a loader that copies the elements into a new kernel map.
func copied(t *testing.T, h *nodetest.Host, c node.MapConfig) node.MapConfig {
	content := h.Map.Content()
	h.Map = h.Kernel.AddMap(h.Map.Shape())
	for key, value := range content {
		if err := h.Map.Write([]byte(key), []byte(value), 0); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// startWithPast starts hosts that have counted 900 for the client, in kernel maps that are gone. So
// only the agents know the shares.
func startWithPast(t *testing.T) quotaHosts {
	hosts := startQuota(t, 1, quotaFields, func(c *node.Config) {
		c.TombstoneMinAge, c.SyncInterval = tombstoneAge, 5*time.Second
		nodetest.Forgets(c)
	})
	hosts.add(t, 300)
	hosts.want(t, "at first", 900)
	for _, h := range hosts {
		h.Kernel.AddMap(mapwatch.Shape{Target: otherPin})
		reloadQuota(t, h, 0)
	}
	hosts.want(t, "in new maps", 900)
	return hosts
}

// take gives each step of the detour to one host after the other, and calls between after each host.
func (d detour) take(t *testing.T, hosts quotaHosts, first node.MapConfig, change mapChange, between func()) {
	for _, step := range d {
		for _, h := range hosts {
			change(t, h, []node.MapConfig{step(t, h, first)})
			nodetest.Pass(5 * time.Second)
			between()
		}
	}
}

var ways = map[string]mapChange{"reload": byReload, "restart": byRestart}

// A reload and a restart must both keep the elements and the sums, while programs go on counting.
func TestDetourKeepsMapsAndSums(t *testing.T) {
	need.Long(t)
	t.Parallel()
	detours := map[string]detour{
		"taken out":     {takenOut, unchanged},
		"misspelled":    {misspelled, unchanged},
		"renamed":       {renamed("usage"), unchanged},
		"renamed twice": {renamed("usage"), renamed("quota"), unchanged},
		"other fields":  {withFields(quotaFields + "\nvalue[8:12]: local"), unchanged},
		"copied":        {takenOut, copied},
	}
	for name, d := range detours {
		for way, change := range ways {
			for _, changed := range []int{1, 3} {
				t.Run(fmt.Sprintf("%s by %s on %d", name, way, changed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						hosts := startWithPast(t)
						if err := hosts[1].Map.Write(countedKey(2), counted(5, 0, 7), 0); err != nil {
							t.Fatal(err)
						}
						nodetest.Pass(5 * time.Second)
						sum := uint64(900)
						d.take(t, hosts[:changed], hosts[0].Config.Maps[0], change, func() {
							if name != "copied" { // A copy loses what is counted meanwhile.
								hosts.add(t, 1)
								sum += 3
							}
						})
						hosts.want(t, "after the detour", sum)
						want := map[string]string{string(countedKey(client)): string(counted(sum, 0, 0)), string(countedKey(2)): string(counted(5, 0, 7))}
						for _, h := range hosts {
							if got := h.Map.Content(); !maps.Equal(got, want) {
								t.Errorf("%s has %x, want %x", h.Name, got, want)
							}
						}
					})
				})
			}
		}
	}
}

// Only the last of the former maps with this kernel map knows the reset.
func TestNewestFormerMapWins(t *testing.T) {
	t.Parallel()
	for way, change := range ways {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startWithPast(t)
				first := hosts[0].Config.Maps[0]
				detour{renamed("a"), renamed("b"), renamed("c")}.take(t, hosts[:1], first, change, func() {})
				writeQuota(t, hosts[0], 5)
				hosts[:1].want(t, "after a reset", 5)
				detour{renamed("d")}.take(t, hosts[:1], first, change, func() {})
				addQuota(t, hosts[0], 1)
				hosts[:1].want(t, "under the last name", 6)
			})
		})
	}
}

func TestFormerCountsSurviveSnapshotAndKill(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithPast(t)
		first := hosts[0].Config.Maps[0]
		detour{takenOut}.take(t, hosts, first, byReload, func() {})
		for _, h := range hosts {
			if err := h.Call(t.Context(), func() { h.Snapshot(t.Context()) }); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(10 * time.Second)
			h.Down(true)
		}
		for _, h := range hosts {
			h.Config.Maps = []node.MapConfig{first}
			h.Up()
			h.Down(true)
		}
		for _, h := range hosts {
			h.Up()
		}
		hosts.want(t, "after the kills", 900)
	})
}

// The first host drops the map before the delete, and the others only after they have forgotten it.
func TestForgottenDeleteBringsNoSharesBack(t *testing.T) {
	t.Parallel()
	for way, change := range ways {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startWithPast(t)
				first := hosts[0].Config.Maps[0]
				detour{takenOut}.take(t, hosts[:1], first, change, func() {})
				deleteQuota(t, hosts[1])
				nodetest.Pass(pastTombstones)
				addQuota(t, hosts[1], 5)
				hosts[1:].want(t, "after the delete", 5)
				detour{takenOut}.take(t, hosts[1:], first, change, func() {})
				detour{unchanged}.take(t, hosts, first, change, func() {})
				hosts.want(t, "with the map back", 5)
			})
		})
	}
}

func TestElementDeletedFromDroppedMapLosesItsSum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithPast(t)
		first := hosts[0].Config.Maps[0]
		detour{takenOut}.take(t, hosts, first, byReload, func() {})
		for _, h := range hosts {
			deleteQuota(t, h)
		}
		detour{unchanged}.take(t, hosts, first, byReload, func() {})
		nodetest.Pass(30 * time.Second)
		addQuota(t, hosts[0], 1)
		hosts.want(t, "one packet after the delete", 1)
	})
}
