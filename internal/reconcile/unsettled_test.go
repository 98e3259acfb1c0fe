package reconcile

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestLookupAfterTrustedScan lets a scan's read replace the failed lookups of a key. If the key then changes before it is
// settled, it must be looked up again.
func TestLookupAfterTrustedScan(t *testing.T) {
	m := newMap(Options{})
	now, key := int64(time.Hour), string(number(1))
	m.Unsettled.add(number(1), now)
	for range trustScanAfter {
		now += int64(time.Second)
		if !slices.Contains(m.Unsettled.DueLookups(1, now), key) {
			t.Fatal("the key is not due")
		}
		m.Unsettled.Unreadable(key, now)
	}
	m.trustScan(number(1), Content{true, number(5)}, now)
	now += int64(time.Second)
	if m.Unsettled.DueLookups(1, now) != nil {
		t.Error("due although a scan has looked")
	}
	m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(6), Captured: now}, now, now)
	if !slices.Contains(m.Unsettled.DueLookups(1, now+int64(time.Second)), key) {
		t.Error("the key is never looked at again")
	}
}

// TestBehind checks that a key which is written all the time does not hide another key's late lookup from Unsettled.Behind.
func TestBehind(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	m.Unsettled.add(number(1), now)
	m.Unsettled.add(number(2), now+1)
	if late := m.Unsettled.Behind(now); late > 0 {
		t.Errorf("%v late although nothing is due", late)
	}
	now += int64(time.Minute)
	m.Unsettled.again(number(1), now)
	if late := m.Unsettled.Behind(now); late < time.Minute-time.Second {
		t.Errorf("%v late, and a key has waited for a minute", late)
	}
}

// TestPendingFor covers an idle host, whose watermark is a second old. A key that becomes unsettled now must not count as
// pending for that second.
func TestPendingFor(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	m.Settle(now, now, asItIs)
	now += int64(time.Second)
	m.Unsettled.add(number(1), now)
	if doubt := m.Unsettled.PendingFor(now + 5); doubt != 5 {
		t.Errorf("in doubt for %v, want 5ns", doubt)
	}
	m.Settle(now+10, now+20, asItIs)
	if doubt := m.Unsettled.PendingFor(now + 20); doubt != 10 {
		t.Errorf("in doubt for %v, want 10ns", doubt)
	}
}

// TestLookupOnce lets two programs write two keys concurrently, again and again. The kernel map must be read once for each key,
// not once for each write.
func TestLookupOnce(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	for i := range 1000 {
		now++
		m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(i % 2), Value: number(i), Captured: now, Context: mapwatch.Context(1 + i/2%2)}, now, now)
	}
	r, _ := m.Ready(0)
	if len(r.Lookup) != 2 {
		t.Errorf("%d lookups of two keys", len(r.Lookup))
	}
}

// TestPendingForLateRecord delivers a record a minute late, from a hook that could not report the new value. The change must
// count as pending until its key is settled, whichever step the key has reached and whatever other keys wait.
func TestPendingForLateRecord(t *testing.T) {
	m := newMap(Options{})
	written := int64(time.Hour)
	now := written + int64(time.Minute)
	wantOld := func(step string) {
		t.Helper()
		if doubt := m.Unsettled.PendingFor(now); doubt < time.Minute-time.Second {
			t.Errorf("%s: in doubt for %v, and the change is a minute old", step, doubt)
		}
	}
	m.Unsettled.add(number(2), now-1)
	m.Record(mapwatch.Change{Kind: mapwatch.Touched, Key: number(1), Captured: written}, written, now)
	m.Settle(now, now, asItIs)
	wantOld("before the lookup")
	now += lookupDelay
	m.Unsettled.DueLookups(2, now)
	m.Unsettled.LookedUp(string(number(1)), Content{true, number(5)}, now)
	m.Unsettled.Unreadable(string(number(2)), now)
	wantOld("after the lookup")
	now++
	m.Settle(now, now, asItIs)
	if doubt := m.Unsettled.PendingFor(now); doubt > time.Second {
		t.Errorf("in doubt for %v although the old change is settled", doubt)
	}
}

// TestPendingForPostponedWrite receives a remote entry of a minute ago while the capture is stalled, so the entry's write must
// wait for a lookup. PendingFor must report the whole minute, although the key has only just become unsettled.
func TestPendingForPostponedWrite(t *testing.T) {
	m, now := newMap(Options{}), agingStart+int64(time.Minute)
	m.Settle(agingStart, agingStart, nil)
	m.Scanned(m.BeginScan(now, nil, false), number(1), number(7), 1, false, now, now)
	if _, _, err := m.Receive(remoteEntry(1, agingStart), "other", false, now); err != nil {
		t.Fatal(err)
	}
	if got := m.Unsettled.PendingFor(now); got != time.Minute {
		t.Errorf("the doubt is %v old", got)
	}
}

// TestIdleWatermarkIsNoStall covers a host that captures by scan. It has no records, so its watermark is some seconds old
// although nothing stalls.
func TestIdleWatermarkIsNoStall(t *testing.T) {
	m, now := newMap(Options{}), agingStart+int64(IdleWatermark+time.Second)
	m.Settle(agingStart, agingStart, nil)
	m.Scanned(m.BeginScan(now, nil, false), number(1), number(7), 1, false, now, now)
	if _, _, err := m.Receive(remoteEntry(1, agingStart), "other", false, now); err != nil {
		t.Fatal(err)
	}
	if got := m.Unsettled.PendingFor(now); m.Unsettled.Len() != 1 || got != 0 {
		t.Errorf("%d keys are in doubt for %v, want one key whose doubt has just begun", m.Unsettled.Len(), got)
	}
}
