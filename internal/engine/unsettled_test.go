package engine_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestBehind checks that a key which is written all the time does not hide another key's late lookup from Unsettled.Behind.
func TestBehind(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	m.Unsettled.Add(maptest.Number(1), now)
	m.Unsettled.Add(maptest.Number(2), now+1)
	if late := m.Unsettled.Behind(now); late > 0 {
		t.Errorf("%v late although nothing is due", late)
	}
	now += int64(time.Minute)
	m.Unsettled.Again(maptest.Number(1), now)
	if late := m.Unsettled.Behind(now); late < time.Minute-time.Second {
		t.Errorf("%v late, and a key has waited for a minute", late)
	}
}

// TestPendingFor covers an idle host, whose watermark is a second old. A key that becomes unsettled now must not count as
// pending for that second.
func TestPendingFor(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	m.Settle(now, now, maptest.Wall)
	now += int64(time.Second)
	m.Unsettled.Add(maptest.Number(1), now)
	if doubt := m.Unsettled.PendingFor(now + 5); doubt != 5 {
		t.Errorf("in doubt for %v, want 5ns", doubt)
	}
	m.Settle(now+10, now+20, maptest.Wall)
	if doubt := m.Unsettled.PendingFor(now + 20); doubt != 10 {
		t.Errorf("in doubt for %v, want 10ns", doubt)
	}
}

// TestLookupOnce lets two programs write two keys concurrently, again and again. The kernel map must be read once for each key,
// not once for each write.
func TestLookupOnce(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	for i := range 1000 {
		now++
		m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(i % 2), Value: maptest.Number(i), Captured: now, Context: mapwatch.Context(1 + i/2%2)}, now, now)
	}
	r, _ := m.Ready(0)
	if len(r.Lookup) != 2 {
		t.Errorf("%d lookups of two keys", len(r.Lookup))
	}
}

// TestPendingForLateRecord delivers a record a minute late, from a hook that could not report the new value. The change must
// count as pending until its key is settled, whichever step the key has reached and whatever other keys wait.
func TestPendingForLateRecord(t *testing.T) {
	m := maptest.New(policy.Options{})
	written := int64(time.Hour)
	now := written + int64(time.Minute)
	wantOld := func(step string) {
		t.Helper()
		if doubt := m.Unsettled.PendingFor(now); doubt < time.Minute-time.Second {
			t.Errorf("%s: in doubt for %v, and the change is a minute old", step, doubt)
		}
	}
	m.Unsettled.Add(maptest.Number(2), now-1)
	m.Record(&mapwatch.Change{Kind: mapwatch.Touched, Key: maptest.Number(1), Captured: written}, written, now)
	m.Settle(now, now, maptest.Wall)
	wantOld("before the lookup")
	now += engine.LookupDelay
	m.DueLookups(2, now)
	maptest.LookedUp(m, string(maptest.Number(1)), now, engine.Element(maptest.Number(5)))
	m.Unsettled.Failed(m.Unsettled.Find(maptest.Number(2)), now)
	wantOld("after the lookup")
	now++
	m.Settle(now, now, maptest.Wall)
	if doubt := m.Unsettled.PendingFor(now); doubt > time.Second {
		t.Errorf("in doubt for %v although the old change is settled", doubt)
	}
}

// TestPendingForPostponedWrite receives a remote entry of a minute ago while the capture is stalled, so the entry's write must
// wait for a lookup. PendingFor must report the whole minute, although the key has only just become unsettled.
func TestPendingForPostponedWrite(t *testing.T) {
	m, now := maptest.New(policy.Options{}), maptest.Start+int64(time.Minute)
	m.Settle(maptest.Start, maptest.Start, nil)
	m.Scanned(m.BeginScan(now, nil, false), maptest.Number(1), maptest.Number(7), 1, false, now, now)
	if _, _, err := m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, now); err != nil {
		t.Fatal(err)
	}
	if got := m.Unsettled.PendingFor(now); got != time.Minute {
		t.Errorf("the doubt is %v old", got)
	}
}

// TestIdleWatermarkIsNoStall covers a host that captures by scan. It has no records, so its watermark is some seconds old
// although nothing stalls.
func TestIdleWatermarkIsNoStall(t *testing.T) {
	m, now := maptest.New(policy.Options{}), maptest.Start+int64(engine.IdleWatermark+time.Second)
	m.Settle(maptest.Start, maptest.Start, nil)
	m.Scanned(m.BeginScan(now, nil, false), maptest.Number(1), maptest.Number(7), 1, false, now, now)
	if _, _, err := m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, now); err != nil {
		t.Fatal(err)
	}
	if got := m.Unsettled.PendingFor(now); m.Unsettled.Len() != 1 || got != 0 {
		t.Errorf("%d keys are in doubt for %v, want one key whose doubt has just begun", m.Unsettled.Len(), got)
	}
}
