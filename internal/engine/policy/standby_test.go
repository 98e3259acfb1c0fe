package policy_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestScanDuringTakeover covers an outdated element from before the standby. During the takeover, a packet changes that element
// and a scan reads it, before the agent has written the newer entry.
func TestScanDuringTakeover(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(0), Captured: now, Context: 1}, now, now)
	m.StandBy(now+1, now+1)
	m.Receive(new(maptest.RemoteEntry(1, now+int64(time.Second))), "other", false, now+int64(time.Second))
	maptest.Apply(m, now+int64(time.Second))
	now += int64(time.Minute)
	slots := m.TakeOver(now, now)
	maptest.Scan(m, maptest.Number(1), maptest.Number(5), now+1, now+1)
	now += int64(time.Second)
	maptest.SettleAll(m, engine.Element(maptest.Number(5)), now)
	m.Conns.Fill(slots)
	maptest.Apply(m, now)
	if e, _ := m.Store.Get(maptest.Number(1)); e.Version.Member != "other" {
		t.Errorf("%+v is the entry", e)
	}
}
