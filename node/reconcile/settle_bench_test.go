package reconcile

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// BenchmarkSettle settles keys that a record without a value named, as fentry
// capture does for each write; the yardstick is records with values.
func BenchmarkSettle(b *testing.B) {
	for _, keys := range []int{1000, 100000} {
		for _, kind := range []mapwatch.Kind{mapwatch.Updated, mapwatch.Touched} {
			b.Run(fmt.Sprintf("%d keys/%s", keys, map[mapwatch.Kind]string{mapwatch.Updated: "records", mapwatch.Touched: "lookups"}[kind]), func(b *testing.B) {
				for b.Loop() {
					m := newMap(Options{})
					now := int64(time.Hour)
					for i := range keys {
						now++
						m.Record(mapwatch.Change{Kind: kind, Key: number(i), Value: number(i), Captured: now}, now, now)
					}
					for m.Unsettled.Len() > 0 {
						now += lookupDelay
						for _, key := range m.Unsettled.DueLookups(1024, now) {
							m.Unsettled.LookedUp(key, Content{true, []byte(key)}, now)
						}
						m.Settle(now+1, now+1, asItIs)
					}
					if live, _ := m.Store.Len(); live != keys {
						b.Fatalf("%d of %d keys", live, keys)
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*keys), "ns/key")
			})
		}
	}
}
