package policy_test

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestLookupAfterTrustedScan lets a scan's read replace the failed lookups of a key. If the key then changes before it is
// settled, it must be looked up again.
func TestLookupAfterTrustedScan(t *testing.T) {
	m := maptest.New(policy.Options{})
	now, key := int64(time.Hour), string(maptest.Number(1))
	u := m.Unsettled.Add(maptest.Number(1), now)
	for range policy.TrustScanAfter {
		now += int64(time.Second)
		if !slices.Contains(m.DueLookups(1, now), key) {
			t.Fatal("the key is not due")
		}
		m.Unsettled.Failed(u, now)
	}
	maptest.Scan(m, maptest.Number(1), maptest.Number(5), now, now)
	now += int64(time.Second)
	if m.DueLookups(1, now) != nil {
		t.Error("due although a scan has looked")
	}
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(6), Captured: now}, now, now)
	if !slices.Contains(m.DueLookups(1, now+int64(time.Second)), key) {
		t.Error("the key is never looked at again")
	}
}
