package policy_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// later appends value to dst, with the simulated time in its last byte advanced by 100. It serves as the argument reread of
// Map.ClocksMoved.
func later(dst, value []byte) []byte {
	value = append(dst, value...)
	value[len(value)-1] += 100
	return value
}

// TestClocksMoved checks both kinds of entries after a clock change. This member's entries get the times that their elements
// mean now, and lose to whatever another member has written since. Other members' entries are written again, but not at once,
// and their outdated elements count as no change meanwhile.
func TestClocksMoved(t *testing.T) {
	// The clock change leaves the kernel map as it is, but a time n in an element is read as n+100 afterwards.
	m, moved := maptest.New(policy.Options{}), false
	m.SetFields(policy.Fields{Normal: func(dst, value []byte) []byte {
		value = append(dst, value...)
		if moved {
			value[len(value)-1] -= 100
		}
		return value
	}})
	own, _ := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: 10}, 10, 10)
	theirs, _, err := m.Receive(new(maptest.RemoteEntry(2, 20)), "other", false, 20)
	if err != nil {
		t.Fatal(err)
	}
	for r, more := m.Ready(10); more; r, more = m.Ready(10) {
		if len(r.Write) > 0 {
			m.Written(21, 22, 22)
		}
	}
	m.Settle(50, 50, maptest.Wall)

	moved = true
	m.ClocksMoved(later, 60)
	if e, _ := m.Store.At(own); !bytes.Equal(e.Value, later(nil, maptest.Number(1))) || e.Version.Time != (crdt.Timestamp{Wall: 10}) {
		t.Errorf("this member's entry is %x of %v", e.Value, e.Version.Time)
	}
	if e, _ := m.Store.At(theirs); !bytes.Equal(e.Value, maptest.Number(2)) {
		t.Errorf("the other member's entry is %x", e.Value)
	}
	if spread := maptest.Next(m, 0).Spread; len(spread) != 1 || spread[0] != own {
		t.Errorf("spreads %v, want %v", spread, own)
	}

	s := m.BeginScan(70, nil, false)
	m.Scanned(s, append(maptest.Number(1), maptest.Number(2)...), append(later(nil, maptest.Number(1)), later(nil, maptest.Number(2))...), 2, false, 70, 70)
	if n := m.Unsettled.Len(); n != 0 {
		t.Errorf("a scan takes %d elements for changed", n)
	}
	if r, _ := m.Ready(10); len(r.Write) != 0 {
		t.Errorf("%d entries are written at once", len(r.Write))
	}
	if n := m.WriteMoved(10, 70); n != 1 {
		t.Errorf("%d entries are written again, want 1", n)
	}
	if r, _ := m.Ready(10); len(r.Write) != 0 {
		t.Errorf("writes %v, and a program may have written there", r.Write)
	}
	now := int64(time.Second)
	for _, key := range m.DueLookups(10, now) {
		maptest.LookedUp(m, key, now, engine.Element(later(nil, maptest.Number(2))))
	}
	m.Settle(now+1, now+1, maptest.Wall)
	if r, _ := m.Ready(10); len(r.Write) != 1 || !bytes.Equal(r.Write[0].Value, maptest.Number(2)) {
		t.Errorf("writes %v", r.Write)
	}
	m.Written(now+2, now+3, now+3)
	if pending, _ := m.Backlog.Pending(); pending != 0 || m.WriteMoved(10, now+4) != 0 {
		t.Errorf("%d entries still wait", pending)
	}
}

// TestClocksMovedLate lets this host write a key before it is suspended. Another member, whose clock is behind, deletes the
// key. The corrected times of this member's entry must not bring the key back.
func TestClocksMovedLate(t *testing.T) {
	for _, other := range []string{"a", "z"} {
		m := maptest.New(policy.Options{})
		slot, _ := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: 1000}, 1000, 1000)
		written, _ := m.Store.At(slot)
		deleted := crdt.Entry{Key: maptest.Number(1), Deleted: true, Version: crdt.Version{Time: written.Version.Time.Next(), Member: other}}
		m.ClocksMoved(later, 2000)
		if _, won, err := m.Receive(&deleted, other, false, 2001); !won || err != nil {
			t.Errorf("the delete of member %s loses: %v", other, err)
		}
	}
}

// TestClocksMovedExpired lets another member's entry expire while this host is suspended. The element's time reads differently
// afterwards, which must not count as a use.
func TestClocksMovedExpired(t *testing.T) {
	for _, used := range []bool{false, true} {
		m, moved := maptest.NewAging(), byte(0)
		m.SetFields(policy.Fields{Normal: func(dst, v []byte) []byte {
			dst = append(dst, v...)
			dst[len(dst)-1] -= moved
			return dst
		}, Steady: m.Values.Steady, Later: m.Values.Later})
		e := maptest.RemoteEntry(1, maptest.Start)
		e.Value = maptest.Number(0)
		m.Receive(&e, "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(time.Hour)
		m.Settle(now, now, maptest.Wall)
		moved = 100
		m.ClocksMoved(later, now)
		if _, won, err := m.Receive(&crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "third", false, now); err != nil || !won {
			t.Fatal(won, err)
		}
		if due := m.DueLookups(1, now+int64(time.Second)); len(due) > 0 {
			t.Error("programs had no time to use the element")
		}
		now += int64(20 * time.Second)
		kernel := engine.Element(later(nil, maptest.Number(0)))
		if used {
			kernel.Value[7] += 3
		}
		maptest.SettleAll(m, kernel, now)
		ops := maptest.Apply(m, now)
		if got, _ := m.Store.Get(maptest.Number(1)); got.Deleted == used || !used && (len(ops) != 1 || !ops[0].Delete) {
			t.Errorf("used %t: deleted %t of %v, written %v", used, got.Deleted, got.Version, ops)
		}
	}
}
