package restore_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

func TestObsoleteTombstones(t *testing.T) {
	for name, c := range map[string]struct {
		floor    int64
		member   string
		standing restore.Standing
		obsolete bool
	}{
		"obsolete":        {5, "other", restore.Standing{}, true},
		"above the floor": {4, "other", restore.Standing{}, false},
		"refused":         {5, "other", restore.Standing{Waiting: true}, false},
		"being written":   {5, "other", restore.Standing{Older: []engine.Content{{Present: true}}}, false},
		"a drop":          {5, crdt.Entry{}.Drop().Version.Member, restore.Standing{}, false},
	} {
		e := crdt.Entry{Key: make([]byte, 8), Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: 5}, Member: c.member}}
		if got := restore.IsObsolete(e, c.standing, c.floor); got != c.obsolete {
			t.Errorf("%s: obsolete is %t", name, got)
		}
	}
}

// TestStandingUntilWritten checks that the saved state records that the kernel may hold older
// content than the entry, until the entry is written. That includes the time between the lookup
// that calls for the write and the write itself.
func TestStandingUntilWritten(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	slot, _ := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: now, Context: 1}, now, now)
	m.Ready(10)
	m.Settle(now+1, now+1, maptest.Wall)

	// A scan read the key before the program's write. Another entry then arrives, and must wait for
	// a lookup.
	m.Scanned(m.BeginScan(now, nil, false), maptest.Number(1), maptest.Number(0), 1, false, now, now+2)
	newer := maptest.RemoteEntry(1, now+3)
	newer.Value = maptest.Number(9)
	if _, won, err := m.Receive(&newer, "other", false, now+3); err != nil || !won {
		t.Fatal(won, err)
	}
	e, _ := m.Store.At(slot)
	if s := m.Start.Standing(slot, e); !s.Outlived || len(s.Older) != 1 || !s.Older[0].Equal(engine.Element(maptest.Number(1))) {
		t.Errorf("the entry waits for the lookup, and its standing is %+v", s)
	}
	m.Ready(10)

	for _, key := range m.DueLookups(1, now+int64(time.Second)) {
		maptest.LookedUp(m, key, now+4, engine.Element(maptest.Number(1)))
	}
	m.Settle(now+5, now+5, maptest.Wall)
	r, _ := m.Ready(10)
	if len(r.Write) != 1 || len(r.Save) > 0 {
		t.Fatalf("%d writes, and %d entries are saved before", len(r.Write), len(r.Save))
	}
	m.Written(now+6, now+7, now+7)
	if r, _ := m.Ready(10); len(r.Save) != 1 {
		t.Errorf("%d entries are saved after the write", len(r.Save))
	}
}

// TestStandingAfterOverwrite checks that the Standing forgets the kernel's older content once the
// agent has overwritten that content, even if the key still waits for a lookup. Otherwise, if the
// agent stopped before it wrote a later entry, the next run would take the value that the agent
// wrote for a program's change.
func TestStandingAfterOverwrite(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	receive := func(value int, at int64) (crdt.Slot, crdt.Entry) {
		e := maptest.RemoteEntry(1, at)
		e.Value = maptest.Number(value)
		slot, won, err := m.Receive(&e, "other", false, at)
		if err != nil || !won {
			t.Fatal(won, err)
		}
		return slot, e
	}
	slot, _ := receive(1, now)
	m.Ready(10)
	m.Written(now+2, now+3, now+3)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(2), Captured: now + 1, Context: 1}, now+1, now+4)
	m.Ready(10)
	m.Confirm(slot, []engine.Content{engine.Element(maptest.Number(1))}, now+4) // the agent has overwritten the program's write
	m.Ready(10)

	_, e := receive(3, now+5)
	m.Ready(10)
	if s := m.Start.Standing(slot, e); !s.Outlived {
		t.Fatalf("before the write, the standing is %+v", s)
	}
	m.Written(now+6, now+7, now+7)
	if r, _ := m.Ready(10); len(r.Save) != 1 {
		t.Errorf("%d entries are saved after the write, want the one with its new standing", len(r.Save))
	}
	_, e = receive(4, now+8)
	if s := m.Start.Standing(slot, e); s.Outlived {
		t.Errorf("the kernel holds 3, and the standing is %+v", s)
	}
}
