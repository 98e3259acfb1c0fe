package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// tenants has a number for each key.
type tenants = map[int]uint64

// load pins a new map with these elements.
func (h *convertingHost) load(elements tenants) {
	h.pin(oldStruct)
	for key, tenant := range elements {
		h.setTenant(key, tenant)
	}
}

// loaderRuns are the ways in which a loader gives a host its next map. meanwhile runs when the previous map is gone.
var loaderRuns = map[string]func(h *convertingHost, elements tenants, meanwhile func()){
	"beside the agent": func(h *convertingHost, elements tenants, meanwhile func()) {
		h.Kernel.Unpin(nodetest.Pin)
		nodetest.Pass(noticed)
		meanwhile()
		h.load(elements)
	},
	"after a crash": func(h *convertingHost, elements tenants, meanwhile func()) {
		h.Down(true)
		meanwhile()
		h.reboot(oldStruct)
		h.load(elements)
		h.Up()
	},
	"after the agent's start": func(h *convertingHost, elements tenants, meanwhile func()) {
		h.Down(false)
		meanwhile()
		h.reboot(oldStruct)
		h.Kernel.Unpin(nodetest.Pin)
		h.Up()
		nodetest.Pass(noticed)
		h.load(elements)
	},
}

// In each story, both hosts begin with the keys 1 and 2. Only the loader of a runs again.
func TestLoaderChangesItsMind(t *testing.T) {
	need.Long(t)
	t.Parallel()
	defaults := tenants{1: 10, 2: 20}
	const old = 70 * time.Second // A tombstone is old by then, and a loader's start is over.
	put := func(key, tenant string) func(a, b *convertingHost) {
		return func(_, b *convertingHost) { wrote(b.t, "")(b.Put(b.t.Context(), "flows", key, "tenant="+tenant)) }
	}
	revoke := func(key string, ago time.Duration) func(a, b *convertingHost) {
		return func(a, _ *convertingHost) {
			wrote(a.t, "")(a.Delete(a.t.Context(), "flows", key))
			nodetest.Pass(ago)
		}
	}
	nothing := func(_, _ *convertingHost) {}
	for name, c := range map[string]struct {
		fills             int // The agent has seen this many.
		before, meanwhile func(a, b *convertingHost)
		next, want        tenants
	}{
		"another value":       {1, nothing, nothing, tenants{1: 11, 2: 20}, tenants{1: 11, 2: 20}},
		"first start only":    {0, nothing, nothing, tenants{1: 11, 2: 20}, defaults},
		"omitted key":         {1, nothing, nothing, tenants{2: 20}, defaults},
		"operator's value":    {1, put("1", "12"), nothing, tenants{1: 11, 2: 20}, tenants{1: 12, 2: 20}},
		"operator confirms":   {1, put("1", "10"), nothing, tenants{1: 11, 2: 20}, defaults},
		"operator meanwhile":  {1, nothing, put("1", "12"), tenants{1: 11, 2: 20}, tenants{1: 12, 2: 20}},
		"revoked default":     {1, revoke("1", old), nothing, defaults, tenants{2: 20}},
		"revoked and changed": {1, revoke("1", old), nothing, tenants{1: 11, 2: 20}, tenants{2: 20}},
		"added key":           {1, revoke("3", old), nothing, tenants{1: 10, 2: 20, 3: 30}, tenants{1: 10, 2: 20, 3: 30}},
		"added, first start":  {0, revoke("3", old), nothing, tenants{1: 10, 2: 20, 3: 30}, defaults},
		"added, young delete": {1, revoke("3", 0), nothing, tenants{1: 10, 2: 20, 3: 30}, defaults},
		"saved list": {1, put("3", "30"), func(a, b *convertingHost) { revoke("3", old)(b, a) },
			tenants{1: 10, 2: 20, 3: 30}, defaults},
	} {
		for way, run := range loaderRuns {
			t.Run(name+"/"+way, func(t *testing.T) {
				t.Parallel()
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					r := nodetest.New(t, 1, nodetest.LAN)
					a, b := prepareConverting(r, 0, oldStruct, mode), prepareConverting(r, 1, oldStruct, mode)
					for _, h := range []*convertingHost{b, a} {
						h.load(defaults)
						h.Up()
						nodetest.Pass(noticed)
					}
					for range c.fills {
						run(a, defaults, func() {})
					}
					nodetest.Pass(old)
					c.before(a, b)
					nodetest.Pass(noticed)
					for range 2 { // A second run of the same loader changes nothing.
						run(a, c.next, func() { c.meanwhile(a, b) })
						nodetest.Pass(old)
						wantColumn(t, "tenant", c.want, a, b)
					}
				})
			})
		}
	}
}

func TestLoadersChangeTheirMindInTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 3)
		for tenant := range uint64(4) {
			for i := range hosts {
				hosts[(i+int(tenant))%len(hosts)].load(tenants{1: 10 + tenant})
				nodetest.Pass(noticed)
				wantColumn(t, "tenant", tenants{1: 10 + tenant}, hosts...)
			}
		}
	})
}

func TestUseLeavesKeyToLoader(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startConverting(t, 1, 2, mode, hasFields("value.hits: time"))
		for _, tenant := range []uint64{1, 1, 2, 3} {
			hosts[0].load(tenants{1: tenant})
			nodetest.Pass(noticed)
			wantColumn(t, "tenant", tenants{1: tenant}, hosts...)
			for _, h := range hosts {
				h.useAll(noticed)
			}
		}
	})
}

// A slow loader writes what the agent has restored already, which no scan can see.
func TestSlowLoaderKeepsItsKeys(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		h := startConverting(t, 1, 1, mode)[0]
		h.load(tenants{1: 10})
		nodetest.Pass(2 * time.Minute)
		h.load(nil)
		nodetest.Pass(noticed)
		h.setTenant(1, 10)
		nodetest.Pass(2 * time.Minute)
		h.remove(1)
		nodetest.Pass(2 * time.Minute)
		h.load(tenants{1: 10})
		nodetest.Pass(noticed)
		wantColumn(t, "tenant", nil, h)
	})
}

// The map with which a host returns has the operator's values, which are not the loader's.
func TestReturnIsNoFill(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1)[0]
		h.load(tenants{1: 10})
		nodetest.Pass(noticed)
		wrote(t, "")(h.Put(t.Context(), "flows", "1", "tenant=12"))
		h.Retire()
		h.Down(false)
		h.Up()
		nodetest.Pass(2 * time.Minute)
		h.load(tenants{1: 10})
		nodetest.Pass(noticed)
		wantColumn(t, "tenant", tenants{1: 12}, h)
	})
}

func TestJoinerOverwritesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ fleet, joiner map[string]uint64 }{
		"other number": {map[string]uint64{"tenant": 200}, map[string]uint64{"tenant": 100}},
		"more bytes":   {map[string]uint64{"tenant": 0x01}, map[string]uint64{"tenant": 0x0101}},
		"more words":   {map[string]uint64{"tenant": 200}, map[string]uint64{"tenant": 100, "hits": 1}},
		"switched off": {map[string]uint64{}, map[string]uint64{"tenant": 1}},
	} {
		for first := range 2 {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, nodetest.LAN)
					hosts := []*convertingHost{prepareConverting(r, 0, oldStruct), prepareConverting(r, 1, oldStruct)}
					fleet, joiner := hosts[first], hosts[1-first]
					fleet.write(1, c.fleet)
					want := fleet.column("tenant")
					fleet.Up()
					nodetest.Pass(10 * time.Second)
					joiner.write(1, c.joiner)
					joiner.Up()
					awaitGreen(t, hosts)
					wantColumn(t, "tenant", want, hosts...)
				})
			})
		}
	}
}
