package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// These stories check the values and the sums, about which the laws in begin_test.go say little.

func TestRenamedHostKeepsItsState(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startConverting(t, 1, 2, mode, countsHits)
		a, b := hosts[0], hosts[1]
		b.setTenant(1, 7)
		b.setTenant(2, 7)
		b.setTenant(3, 7)
		b.add(3, "hits", 5)
		nodetest.Pass(3 * noticed)
		b.Down(false)
		b.remove(1)
		b.setTenant(2, 8)
		b.add(3, "hits", 1)
		b.Config.Node += ".example"
		for range 2 { // The second start reads files of both names.
			b.Up()
			nodetest.Pass(15 * time.Second)
			wantColumn(t, "tenant", map[int]uint64{2: 8, 3: 7}, a, b)
			wantColumn(t, "hits", map[int]uint64{3: 6}, a, b)
			b.Down(true)
		}
	})
}

func TestCloneTakesNoStateOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1)[0]
		h.setTenant(1, 7)
		nodetest.Pass(noticed)
		h.Down(false)
		h.reboot(oldStruct)
		h.Config.Node = "clone"
		h.Up()
		nodetest.Pass(15 * time.Second)
		wantColumn(t, "tenant", nil, h)
	})
}

// holdFor loads a program that keeps its uptime in the struct member hits, and waits for the hold.
func (h *convertingHost) holdFor() {
	h.t.Helper()
	h.Map.SetUses(nodetest.UseOf(8, storesClock.Does))
	nodetest.Pass(2 * untilHeld)
	wantFinding(h.t, h.Member, status.CodeHeldBack, "value.hits: time")
}

func TestHoldEndsWithTime(t *testing.T) {
	for name, meanwhile := range map[string]func(*convertingHost){
		"running": func(*convertingHost) {},
		"killed":  func(h *convertingHost) { h.Down(true); h.Up() },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startConverting(t, 1, 2, mode)
				a, b := hosts[0], hosts[1]
				for key := range 5 {
					a.setTenant(key, 1)
				}
				nodetest.Pass(noticed)
				a.holdFor()
				a.write(1, map[string]uint64{"tenant": 1, "hits": 1e9}) // Packets stamp two elements.
				a.write(2, map[string]uint64{"tenant": 1, "hits": 1e9})
				b.setTenant(1, 2)
				b.remove(2)
				a.setTenant(3, 3)
				a.remove(4)
				nodetest.Pass(noticed)
				meanwhile(a)
				nodetest.Pass(3 * a.Config.TombstoneMinAge)
				wantColumn(t, "tenant", map[int]uint64{0: 1, 1: 1, 2: 1, 3: 3}, a)
				wantColumn(t, "tenant", map[int]uint64{0: 1, 1: 2, 3: 1, 4: 1}, b)

				declare(t, "value.hits: time", a.Host, b.Host)
				awaitGreen(t, hosts)
				wantColumn(t, "tenant", map[int]uint64{0: 1, 1: 2, 3: 3}, a, b)
			})
		})
	}
}

// A host whose program causes a hold before the first start has counted only its own packets.
func TestHoldEndsWithCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		hosts := []*convertingHost{prepareConverting(r, 0, "hits tenant"), prepareConverting(r, 1, "hits tenant")}
		for _, h := range hosts {
			h.Map.SetUses(addsInPlace)
			h.Up()
			h.setTenant(1, 7)
			h.add(1, "hits", 55)
		}
		nodetest.Pass(15 * time.Second)
		declare(t, "value.hits: count up", hosts[0].Host, hosts[1].Host)
		awaitGreen(t, hosts)
		wantColumn(t, "hits", map[int]uint64{1: 110}, hosts...)
	})
}

// A host that has lost its state may have other hosts' counts in the map that it holds back.
func TestHoldWithoutStateAddsNoCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		hosts := []*convertingHost{prepareConverting(r, 0, "hits tenant"), prepareConverting(r, 1, "hits tenant")}
		hosts[0].setTenant(1, 7)
		hosts[0].add(1, "hits", 100)
		upAndSettle(hosts[0].Host, hosts[1].Host)
		for _, h := range hosts {
			h.Down(false)
		}
		for _, h := range hosts {
			h.Disk = fakefs.New()
			h.Map.SetUses(addsInPlace)
			h.Up()
		}
		declare(t, "value.hits: count up", hosts[0].Host, hosts[1].Host)
		awaitGreen(t, hosts)
		wantColumn(t, "hits", map[int]uint64{1: 100}, hosts...)
	})
}

func TestMigratedValueStopsRollout(t *testing.T) {
	for name, c := range map[string]struct {
		loader, program, nextLoader map[int]uint64
		stops                       bool
	}{
		"the loader's key":    {loader: map[int]uint64{1: 5}, nextLoader: map[int]uint64{1: 5000}, stops: true},
		"a program's keys":    {program: map[int]uint64{1: 5, 2: 6}, nextLoader: map[int]uint64{1: 5000, 2: 6000}, stops: true},
		"a replaced default":  {loader: map[int]uint64{1: 5}, program: map[int]uint64{1: 6}, nextLoader: map[int]uint64{1: 5}},
		"a copy that is late": {program: map[int]uint64{1: 5, 2: 6, 3: 7}, nextLoader: map[int]uint64{1: 5, 2: 6, 3: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := prepareConverting(nodetest.New(t, 1, nodetest.LAN), 0, oldStruct)
				write := func(tenants map[int]uint64) {
					for key, tenant := range tenants {
						h.setTenant(key, tenant)
					}
				}
				write(c.loader)
				h.Up()
				nodetest.Pass(5 * time.Minute)
				write(c.program)
				nodetest.Pass(noticed)
				h.pin(grownStruct)
				write(c.nextLoader)
				nodetest.Pass(15 * time.Second)
				if c.stops {
					h.wantStopUntilAccepted()
				}
				h.wantInService(true, "")
			})
		})
	}
}

// wantStopUntilAccepted checks that a migration stops the roll-out across a restart, and then accepts the map.
func (h *convertingHost) wantStopUntilAccepted() {
	h.t.Helper()
	h.wantInService(false, "may have migrated them")
	h.Down(true)
	upAndSettle(h.Host)
	h.wantInService(false, "may have migrated them")
	h.Reconfigure(h.t, func(c *node.Config) { c.Maps[0].Convert = "off" })
	nodetest.Pass(noticed)
}

func TestReloadsInQuickSuccessionKeepHostReady(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := preparePair(t, mode)
		upAndSettle(a, b)
		for _, fields := range []string{"value[0:4]: local", "value[4:8]: local", "value[0:8]: local"} {
			declare(t, fields, a)
		}
		for range 100 {
			wantProbes(t, a, map[string]bool{"/readyz": true})
			nodetest.Pass(50 * time.Millisecond)
		}
	})
}
