package node_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// manyMaps is the number of maps that startManyMaps adds to each member.
const manyMaps = 40

// startManyMaps starts two members with different keys in many maps that have a local field.
// subscribe gets the hooks of the first member.
func startManyMaps(t *testing.T, subscribe func(on *feature.Hooks)) *nodetest.Rig {
	return startManyMapsWith(t, "value: local bits 60-63", subscribe)
}

func startManyMapsWith(t *testing.T, fields string, subscribe func(on *feature.Hooks)) *nodetest.Rig {
	r := nodetest.New(t, 1, nodetest.LAN)
	for i := range 2 {
		c, kernel, first := r.Prepare(i, mapwatch.Shape{})
		for j := range manyMaps {
			name := fmt.Sprint("flows", j)
			m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name})
			c.Maps = append(c.Maps, node.MapConfig{Name: name, Target: m.Shape().Target, MapOptions: node.MapOptions{Fields: fields}})
			if err := m.Write(nodetest.Number(i), nodetest.Number(1), 0); err != nil {
				t.Fatal(err)
			}
		}
		n := r.Open(c)
		if i == 0 {
			subscribe(n.Hooks())
		}
		r.RunNode(n, c, kernel, first)
	}
	return r
}

// TestSlowHousekeeping checks that members still exchange entries when each second's housekeeping
// takes more than a second, as with many maps on a slow host. An exchange needs several iterations
// of the event loop for each map.
func TestSlowHousekeeping(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startManyMaps(t, func(on *feature.Hooks) {
			on.Tick.Add(func(int64) { time.Sleep(feature.Tick + feature.Tick/5) }) // synctest's clock
		})
		nodetest.Pass(time.Minute)
		for _, n := range r.Members {
			if s, err := n.Status(t.Context()); err != nil || !s.Ready || !s.InSync || s.Maps[manyMaps].Entries != 2 {
				t.Errorf("%s: error %v, in sync %t, not ready: %.200q", s.Node, err, s.InSync, fmt.Sprint(s.NotReady))
			}
		}
	})
}

// TestComparisonOnBusyLoop checks that a comparison waits only once for a busy event loop, and not
// once for each map.
func TestComparisonOnBusyLoop(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startManyMaps(t, func(*feature.Hooks) {})
		nodetest.Pass(10 * time.Second)
		busy, stop := context.WithTimeout(t.Context(), 31*time.Second)
		defer stop()
		for range 2 {
			go func() {
				for r.Members[0].Call(busy, func() { time.Sleep(100 * time.Millisecond) }) == nil { // synctest's clock
				}
			}()
		}
		nodetest.Pass(30 * time.Second)
		if s, err := r.Members[1].Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("error %v, in sync %t", err, s.InSync)
		}
		nodetest.Pass(2 * time.Second)
	})
}

// TestComparisonIsLinear checks that a comparison does not need an iteration for each map. The end
// of an iteration visits every map, so a slow host with many maps would never answer in time.
func TestComparisonIsLinear(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ends atomic.Int64
		r := startManyMaps(t, func(on *feature.Hooks) { countEnds(on, &ends) })
		nodetest.Pass(10 * time.Second)
		ends.Store(0)
		for _, n := range r.Members {
			if err := n.Cluster().Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := ends.Load(); got >= manyMaps {
			t.Errorf("two comparisons of %d maps visited all maps %d times", manyMaps, got)
		}
	})
}

// TestIdleCountersAreLinear checks that the reads of counters, one a second for each map, do not
// each visit all maps. The work of an idle host would otherwise grow with the square of the number
// of maps.
func TestIdleCountersAreLinear(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seconds = 10
		var ends atomic.Int64
		r := startManyMapsWith(t, "value: count", func(on *feature.Hooks) { countEnds(on, &ends) })
		countScans := func() (scans uint64) {
			s, err := r.Members[0].Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range s.Maps {
				scans += m.Counters.Scans
			}
			return scans
		}
		nodetest.Pass(time.Minute)
		before := countScans()
		ends.Store(0)
		nodetest.Pass(seconds * time.Second)
		if ends, scans := ends.Load(), countScans()-before; scans < seconds*manyMaps || ends >= seconds*manyMaps/2 {
			t.Errorf("in %d idle seconds, %d maps had %d scans, and all were visited %d times", seconds, manyMaps, scans, ends)
		}
	})
}

// TestScansAreLinear checks that the scans of a map without hooks, and the changes that they find,
// make the event loop visit only that map.
func TestScansAreLinear(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seconds, visitsPerScan = 5, 12
		r := nodetest.New(t, 1, nodetest.LAN)
		c, kernel, first := r.Prepare(0, mapwatch.Shape{})
		var maps []*fake.Map
		for i := range manyMaps {
			maps = append(maps, kernel.AddMap(mapwatch.Shape{Target: fmt.Sprint("/sys/fs/bpf/flows", i)}))
			c.Maps = append(c.Maps, node.MapConfig{Name: fmt.Sprint("flows", i), Target: maps[i].Shape().Target})
		}
		c.Capture, c.ScanInterval = mapwatch.ModeScan, time.Second
		n := r.Open(c)
		var visits atomic.Int64
		n.Hooks().Handled.Add(func(*feature.Map) { visits.Add(1) })
		r.RunNode(n, c, kernel, first)
		for second := range 2 * seconds {
			if second == seconds { // The start is over.
				visits.Store(0)
			}
			for _, m := range maps {
				if err := m.Write(nodetest.Number(0), nodetest.Number(second), 0); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(time.Second)
		}
		if got := visits.Load() / (seconds * manyMaps); got > visitsPerScan {
			t.Errorf("each scan of one of %d maps caused %d visits of maps, want at most %d", manyMaps, got, visitsPerScan)
		}
		if s, err := n.Status(t.Context()); err != nil || s.Maps[manyMaps].Counters.Local < 2*seconds-1 {
			t.Errorf("the scans have not found the changes: %v, %+v", err, s.Maps[manyMaps].Counters)
		}
	})
}

// countEnds counts the iterations that end with a visit of maps.
func countEnds(on *feature.Hooks, ends *atomic.Int64) {
	on.Finished.Add(func() bool {
		ends.Add(1)
		return false
	})
}
