package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestListReplacedWhole replaces all keys of a full map between two scans. The deletes must travel
// first, so that the other host's map refuses nothing, and only some keys may be unsettled at a
// time. New keys must follow closely, so that the other map is never empty.
func TestListReplacedWhole(t *testing.T) {
	need.Long(t)
	t.Run("plain", func(t *testing.T) { replaceList(t, node.MapOptions{}) })
	t.Run("with an option", func(t *testing.T) { replaceList(t, node.MapOptions{Expire: time.Hour}) })
}

func replaceList(t *testing.T, options node.MapOptions) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 30_000
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		for i := range 2 {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{MaxEntries: keys + keys/10})
			c.Capture, c.SyncInterval, c.Maps[0].MapOptions = mapwatch.ModeScan, time.Minute, options
			r.Start(c, kernel, m)
		}
		a, b := r.Members[0], r.Members[1]
		for key := range keys {
			a.Write(t, key, 1)
		}
		nodetest.Pass(5500 * time.Millisecond)
		before := a.MapStatus(t).Counters.ScanFound
		a.RemoveKeys(t, 0, keys)
		for key := range keys {
			a.Write(t, keys+key, 2)
		}
		most, least := 0, keys
		for range 2000 {
			nodetest.Pass(time.Millisecond)
			most, least = max(most, a.MapStatus(t).Unsettled), min(least, b.Map.Len())
		}
		if found := a.MapStatus(t).Counters.ScanFound - before; found != 2*keys {
			t.Errorf("scans have found %d changes while the test watched, want %d", found, 2*keys)
		}
		r.Converge(t, time.Minute)
		if least < keys/2 {
			t.Errorf("the other host had only %d of %d elements for a while", least, keys)
		}
		plain := options == node.MapOptions{} // A plain map settles what a scan finds at once.
		if refused := b.MapStatus(t).Counters.ApplyErrors; refused > 0 || (most == 0) != plain || most > 20_000 {
			t.Errorf("%d writes were refused, and %d keys were unsettled at once", refused, most)
		}
	})
}
