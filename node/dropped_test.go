package node_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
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
