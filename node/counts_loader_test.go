package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// startWithLoader starts three hosts that have counted 900.
func startWithLoader(t *testing.T, mapType, fields, loader string) quotaHosts {
	hosts := startLRUQuota(t, 1, mapType, func(c *node.Config) { c.Maps[0].Fields, c.Maps[0].Loader = fields, loader })
	for _, h := range hosts {
		countIn(t, h, client, 300)
	}
	hosts.wantBoth(t, "at first", 900, 0)
	return hosts
}

// load is a loader that makes a new kernel map, in which the client has the number n.
func load(t *testing.T, h *nodetest.Host, n uint64) {
	h.Map = h.Kernel.AddMap(h.Map.Shape())
	countIn(t, h, client, n)
}

func TestLoaderDecidesWhatAdds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, m := range []struct{ mapType, fields string }{
		{mapwatch.TypeHash, plainFields},
		{mapwatch.TypeHash, quotaFields},
		{mapwatch.TypeLRUHash, quotaFields},
		{mapwatch.TypeArray, plainFields},
		{mapwatch.TypePerCPUHash, plainFields},
	} {
		for loader, results := range map[string]map[uint64]uint64{
			"fresh":  {5: 905, 1000: 1900},
			"copies": {899: 900, 905: 905},
		} {
			for found, want := range results {
				t.Run(fmt.Sprint(m, loader, found), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						hosts := startWithLoader(t, m.mapType, m.fields, loader)
						load(t, hosts[1], found)
						hosts.wantBoth(t, "in the new map", want, 0)
						if r := hosts[1].MapStatus(t).FirstRead; r != nil {
							t.Errorf("the status reports %+v", r)
						}
						hosts[2].Down(false)
						load(t, hosts[2], found)
						hosts[2].Up()
						if loader == "fresh" {
							want += found
						}
						hosts.wantBoth(t, "after a restart with a new map", want, 0)
					})
				})
			}
		}
	}
}

func TestCopiesNeverAddTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithLoader(t, mapwatch.TypeHash, plainFields, "copies")
		for _, h := range hosts {
			load(t, h, 5000)
		}
		hosts.want(t, "with a backup on all hosts", 5000)
		hosts[0].Down(false)
		hosts[0].Disk = fakefs.New()
		load(t, hosts[0], 5000)
		hosts[0].Up()
		hosts.want(t, "after a start without state", 5000)
	})
}

func TestFreshNumberAddsInAnotherLayout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithLoader(t, mapwatch.TypeHash, quotaFields, "fresh")
		for _, h := range hosts {
			h.Down(false)
			h.Config.Maps[0].Fields = bothCounters
			load(t, h, 5)
			h.Up()
		}
		hosts.want(t, "in the new maps", 915)
	})
}

func TestGuessIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startWithLoader(t, mapwatch.TypeHash, quotaFields, "")
		reloadQuota(t, hosts[0], 0)
		reloadQuota(t, hosts[1], 20)
		hosts.want(t, "in the new maps", 900)
		if r := hosts[0].MapStatus(t).FirstRead; r != nil {
			t.Errorf("an empty map needs no guess, but the status reports %+v", r)
		}
		if r := hosts[1].MapStatus(t).FirstRead; r == nil || r.Guessed != 1 || r.GuessedExample == "" {
			t.Errorf("the status reports %+v, want one guess", r)
		}
	})
}

// A loader saves the counters, and restores them after a reset on another host.
func TestCopyNeverWinsOverMissedReset(t *testing.T) {
	need.Long(t)
	t.Parallel()
	// Each absence calls reset while the host's programs have no map.
	absences := map[string]func(h *nodetest.Host, reset func()){
		"the agent runs": func(_ *nodetest.Host, reset func()) { reset() },
		"the agent starts first": func(h *nodetest.Host, reset func()) {
			h.Down(false)
			reset()
			h.Up()
		},
		"the agent starts twice": func(h *nodetest.Host, reset func()) {
			h.Down(false)
			reset()
			h.Up()
			nodetest.Pass(20 * time.Second)
			h.Down(false)
			h.Up()
		},
	}
	for name, absence := range absences {
		for _, c := range []struct{ fields, loader string }{{quotaFields, ""}, {plainFields, ""}, {plainFields, "copies"}} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startWithLoader(t, mapwatch.TypeHash, c.fields, c.loader)
					hosts[1].Kernel.Unpin(nodetest.Pin)
					absence(hosts[1], func() {
						nodetest.Pass(5 * time.Second)
						deleteQuota(t, hosts[0])
						nodetest.Pass(5 * time.Second)
						addQuota(t, hosts[0], 5)
					})
					nodetest.Pass(20 * time.Second)
					load(t, hosts[1], 890)
					hosts.want(t, "with the old number back", 5)
				})
			})
		}
	}
}

// A loader copies the sum, which changes before the pin moves.
func TestOutdatedCopyNeverRaisesSum(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, c := range []struct {
		fields string
		sum    uint64
	}{{plainFields, 901}, {plainFields, 899}, {plainFields, 0}, {quotaFields, 901}, {quotaFields, 5}} {
		for name, restart := range map[string]func(*nodetest.Host){
			"running":       nil,
			"stopped":       func(*nodetest.Host) {},
			"without state": func(h *nodetest.Host) { h.Disk = fakefs.New() },
		} {
			for _, kills := range []bool{false, true} {
				if restart == nil && kills {
					continue
				}
				t.Run(fmt.Sprint(c, name, kills), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						hosts := startQuota(t, 1, c.fields, func(*node.Config) {})
						addQuota(t, hosts[0], 900)
						hosts.want(t, "at first", 900)
						writeQuota(t, hosts[0], c.sum)
						hosts.want(t, "after the copy", c.sum)
						if restart != nil {
							hosts[1].Down(kills)
							restart(hosts[1])
						}
						load(t, hosts[1], 900)
						if restart != nil {
							hosts[1].Up()
						}
						hosts.want(t, "in the new map", c.sum)
						hosts.add(t, 1)
						hosts.want(t, "three packets later", c.sum+3)
					})
				})
			}
		}
	}
}
