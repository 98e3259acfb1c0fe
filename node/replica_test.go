package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestMergeLargeBatch checks that a batch that is merged in parts is merged completely, and that its memory is not used after the
// call.
func TestMergeLargeBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		const count = 2*feature.MergeLimit + 10
		config, kernel, m := r.Prepare(0, mapwatch.Shape{MaxEntries: count})
		n := r.Start(config, kernel, m)
		nodetest.Pass(3 * time.Second)
		entries := make([]crdt.Entry, count)
		for i := range entries {
			entries[i] = nodetest.OtherEntry(i, time.Now().UnixNano())
		}
		if _, err := n.Replica().Merge(t.Context(), "flows", gossip.Sender{Node: "other"}, entries); err != nil {
			t.Fatal(err)
		}
		for i := range entries {
			clear(entries[i].Key)
			clear(entries[i].Value)
		}
		if s := n.MapStatus(t); s.Entries != count || s.PendingApply != 0 || n.Map.Len() != count {
			t.Errorf("%d entries, %d of them pending, %d elements; want %d", s.Entries, s.PendingApply, n.Map.Len(), count)
		}
		nodetest.Pass(time.Minute)
		for i := range count {
			if n.At(i) != i&0xffff {
				t.Fatalf("key %d has %d", i, n.At(i))
			}
		}
	})
}
