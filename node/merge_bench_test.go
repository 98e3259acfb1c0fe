//go:build linux

package node

import (
	"encoding/binary"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/test/need"
)

// BenchmarkLateFill fills an empty map of this machine's kernel with late entries, and another one
// with fresh entries. x-fresh is the ratio of the two times. Without hooks, it is what the lookups
// before the writes cost a fill that has no network to wait for.
func BenchmarkLateFill(b *testing.B) {
	const entries = 200_000
	fill := func(age time.Duration) time.Duration {
		host := natBench{b, need.BPFFS(b)}
		kernel := host.pin("flows", ebpf.Hash, natKeyBytes, natValueBytes, entries)
		defer func() { host.must(kernel.Unpin()); host.must(kernel.Close()) }()
		n, stop := host.start("joiner", nil, []MapConfig{{Name: "flows", Target: filepath.Join(host.dir, "flows")}})
		defer stop()
		host.await(n, 0)
		batch, value := make([]crdt.Entry, entries), make([]byte, natValueBytes)
		for i := range batch {
			batch[i] = crdt.Entry{Key: make([]byte, natKeyBytes), Value: value, Version: crdt.Version{Time: crdt.Timestamp{Wall: time.Now().Add(-age).UnixNano()}, Member: "other"}}
			binary.NativeEndian.PutUint32(batch[i].Key, uint32(i))
		}
		began := time.Now()
		_, err := n.Replica().Merge(b.Context(), "flows", gossip.Sender{Node: "other"}, batch)
		took := time.Since(began)
		host.must(err)
		host.must(kernel.Lookup(batch[entries-1].Key, &value))
		return took
	}
	var late, fresh time.Duration
	for b.Loop() {
		late, fresh = late+fill(time.Minute), fresh+fill(0)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(late)/float64(b.N*entries), "ns/late-entry")
	b.ReportMetric(float64(late)/float64(fresh), "x-fresh")
}
