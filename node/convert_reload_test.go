package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// hold is a message of the log after which the agent binds and reads no map.
type hold struct {
	message string
	reached chan struct{}
}

// holdAt runs cause, and keeps the agent at the stage in which it logs the message while meanwhile runs.
func (h *convertingHost) holdAt(message string, cause, meanwhile func()) {
	h.t.Helper()
	at := &hold{message, make(chan struct{})}
	h.holding.Store(at)
	cause()
	select {
	case <-at.reached:
	case <-time.After(time.Minute):
		h.t.Fatalf("the log lacks %q", message)
	}
	synctest.Wait() // A new Watch ends the hold, so it is set again before any time passes.
	live := false
	err := h.Call(h.t.Context(), func() {
		*h.Rewatching() = true
		live = h.Binding("flows").Stage == feature.Live
	})
	if err != nil || live {
		h.t.Fatalf("the agent was not held before its first read (%v)", err)
	}
	held := h.Node
	meanwhile()
	_ = held.Call(h.t.Context(), held.EndRewatch) // meanwhile may have stopped the agent.
	nodetest.Pass(2 * noticed)
}

// configure changes the configuration by a reload, and for later starts.
func (h *convertingHost) configure(change func(*node.Config)) {
	h.t.Helper()
	c := h.Member.Config()
	change(&c)
	h.Config.Maps = c.Maps
	var refused error
	err := h.Call(h.t.Context(), func() { refused = h.ReloadNow(h.t.Context(), c) })
	if err != nil || refused != nil {
		h.t.Fatal(err, refused)
	}
}

func declares(fields string) func(*node.Config) {
	return func(c *node.Config) { c.Maps[0].Fields = fields }
}

// removesMap leaves only a map that no program has loaded.
func removesMap(c *node.Config) {
	c.Maps = []node.MapConfig{{Name: "other", Target: nodetest.Pin + "_other"}}
}

const (
	oneCounter  = "value.hits: count"
	twoCounters = "value.hits: count\nvalue.port: count"
)

// TestConvertInterrupted changes the configuration or the map again, while the first host of a
// roll-out converts. No other member has its layout, so nothing could replace what it loses.
func TestConvertInterrupted(t *testing.T) {
	need.Long(t)
	const third, thirdCounters = "port zone hits tenant", "value.zone: count\nvalue.hits: count"
	var original []node.MapConfig
	restore := func(c *node.Config) { c.Maps = original }
	for name, c := range map[string]struct {
		meanwhile, afterwards func(h *convertingHost)
		members, fields       string // Both hosts end with these.
	}{
		"removed": {
			meanwhile:  func(h *convertingHost) { h.configure(removesMap) },
			afterwards: func(h *convertingHost) { h.configure(restore) },
			members:    grownStruct, fields: oneCounter,
		},
		"removed until a restart": {
			meanwhile:  func(h *convertingHost) { h.configure(removesMap) },
			afterwards: func(h *convertingHost) { h.Down(true); restore(&h.Config); h.Up() },
			members:    grownStruct, fields: oneCounter,
		},
		"removed and put back at once": {
			meanwhile: func(h *convertingHost) { h.configure(removesMap); h.configure(restore) },
			members:   grownStruct, fields: oneCounter,
		},
		"further counter": {
			meanwhile: func(h *convertingHost) { h.configure(declares(twoCounters)) },
			members:   grownStruct, fields: twoCounters,
		},
		"further counter and a kill": {
			meanwhile: func(h *convertingHost) { h.configure(declares(twoCounters)); h.Down(true); h.Up() },
			members:   grownStruct, fields: twoCounters,
		},
		"further counter by a restart": {
			meanwhile: func(h *convertingHost) { h.Down(true); declares(twoCounters)(&h.Config); h.Up() },
			members:   grownStruct, fields: twoCounters,
		},
		"third struct": {
			meanwhile: func(h *convertingHost) { h.pin(third) },
			members:   third, fields: oneCounter,
		},
		"third struct and further counter": {
			meanwhile: func(h *convertingHost) { h.pin(third); h.configure(declares(thirdCounters)) },
			members:   third, fields: thirdCounters,
		},
		"rollback": {
			meanwhile: func(h *convertingHost) { h.pin(oldStruct) },
			members:   oldStruct, fields: oneCounter,
		},
	} {
		// At the first moment, the agent has not bound the new map. At the second, it has not read it.
		for _, moment := range []string{"map converted", "map was reopened"} {
			t.Run(name+"/"+moment, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := startConverting(t, 1, 2, countsHits)
					a, b := hosts[0], hosts[1]
					original = a.Member.Config().Maps
					for key := range 4 {
						a.setTenant(key, 7)
					}
					nodetest.Pass(noticed)
					a.add(1, "hits", 100)
					b.add(1, "hits", 20)
					b.remove(3)
					nodetest.Pass(noticed)

					a.holdAt(moment, func() { a.pin(grownStruct) }, func() { c.meanwhile(a) })
					if c.afterwards != nil {
						c.afterwards(a)
						nodetest.Pass(2 * noticed)
					}
					wantColumn(t, "tenant", map[int]uint64{0: 7, 1: 7, 2: 7}, a)
					wantColumn(t, "hits", map[int]uint64{1: 120}, a)
					nodetest.WantFit(t, a.Host, "")

					a.remove(0)
					b.setTenant(2, 8)
					a.add(1, "hits", 3)
					b.add(1, "hits", 4)
					nodetest.Pass(noticed)
					b.pin(c.members)
					b.configure(declares(c.fields))
					nodetest.Pass(2 * noticed)
					awaitGreen(t, hosts)
					wantColumn(t, "tenant", map[int]uint64{1: 7, 2: 8}, a, b)
					wantColumn(t, "hits", map[int]uint64{1: 127}, a, b)
				})
			})
		}
	}
}

// TestConvertInPlaceInterrupted reloads again while a host converts for other fields alone.
func TestConvertInPlaceInterrupted(t *testing.T) {
	start := func(t *testing.T) (a, b *convertingHost) {
		hosts := startConverting(t, 1, 2)
		for key := range 3 {
			hosts[0].setTenant(key, 7)
		}
		nodetest.Pass(noticed)
		return hosts[0], hosts[1]
	}
	t.Run("reverted", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := start(t)
			a.holdAt("map converted", func() { a.configure(countsHits) }, func() {
				a.remove(0)
				a.setTenant(1, 8)
				a.configure(declares(""))
			})
			wantColumn(t, "tenant", map[int]uint64{1: 8, 2: 7}, a, b)
		})
	})
	// What programs do to a map that is taken out must not delete the cluster's entries.
	t.Run("removed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			a, b := start(t)
			b.configure(countsHits)
			nodetest.Pass(2 * noticed)
			a.holdAt("map converted", func() { a.configure(countsHits) }, func() { a.configure(removesMap) })
			a.remove(0)
			a.configure(func(c *node.Config) { c.Maps = b.Config.Maps })
			nodetest.Pass(2 * noticed)
			wantColumn(t, "tenant", map[int]uint64{0: 7, 1: 7, 2: 7}, a, b)
		})
	})
}
