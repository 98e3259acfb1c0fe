package conn_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestKeepLosesNoWrite lets another host change a dependent twice in a short time, while this
// member renews it knowing only the first change. The second change must win, even if this host's
// clock is ahead.
func TestKeepLosesNoWrite(t *testing.T) {
	for _, ahead := range []time.Duration{0, 4 * time.Second} {
		m := maptest.New(policy.Options{Deletes: policy.FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
		first, second := maptest.RemoteEntry(1, maptest.Start), maptest.RemoteEntry(1, maptest.Start+int64(100*time.Millisecond))
		second.Value = maptest.Number(2)
		if _, won, err := m.Receive(&first, "other", false, maptest.Start); !won || err != nil {
			t.Fatal(won, err)
		}
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(300*time.Millisecond)
		slot, there := m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now + int64(ahead)}, Member: "self"}, now+int64(ahead), now)
		if e, _ := m.Store.At(slot); !there || e.Version.Member != "self" {
			t.Fatalf("it is not this member's: %+v", e)
		}
		if _, won, err := m.Receive(&second, "other", false, now); !won || err != nil {
			t.Errorf("with a clock that is %v ahead, a later change is lost: %v", ahead, err)
		}
	}
}

// TestKeepAfterCut lets another host change a dependent during a partition, while this host goes on
// using the dependent's parent for a long time. The change must win when it arrives, and the
// dependent must not expire here before that.
func TestKeepAfterCut(t *testing.T) {
	m := maptest.New(policy.Options{Deletes: policy.FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
	if _, won, err := m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, maptest.Start); !won || err != nil {
		t.Fatal(won, err)
	}
	maptest.Apply(m, maptest.Start)
	cut := maptest.Start + int64(time.Hour)
	m.Store.Progress().Update("self", cut, cut, map[string]int64{"other": cut}, 24*time.Hour, false)
	m.Store.Progress().Learn(crdt.Report{Marks: []crdt.Mark{{Member: "other", Has: cut}}}, true, cut)
	now := cut
	for ; now < cut+int64(6*time.Hour); now += int64(time.Minute) {
		m.Store.Progress().Update("self", now, now, nil, 24*time.Hour, false)
		m.Conns.Uses.SetWatermark(now)
		m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		maptest.Scan(m, maptest.Number(1), maptest.Number(1), now, now)
		if e, _ := m.Store.Get(maptest.Number(1)); e.Deleted || e.Version.Member != "self" {
			t.Fatalf("%v after the cut: %+v", time.Duration(now-cut), e)
		}
	}
	if e, _ := m.Store.Get(maptest.Number(1)); e.Version.Time.Wall < maptest.Start+int64(30*time.Minute) {
		t.Errorf("its version is of %v after the start, and this member had all until an hour after it", time.Duration(e.Version.Time.Wall-maptest.Start))
	}
	late := maptest.RemoteEntry(1, cut+int64(time.Minute))
	late.Value = maptest.Number(2)
	if _, won, err := m.Receive(&late, "other", false, now); !won || err != nil {
		t.Errorf("a change from the cut is lost: %v", err)
	}
}

// TestKeepRefusesExpiry lets a dependent expire on another member while its parent is in use here.
// The dependent must stay, and get a newer version for the other members.
func TestKeepRefusesExpiry(t *testing.T) {
	for idle, want := range map[time.Duration]bool{time.Minute: true, 3 * time.Hour: false} {
		m := maptest.New(policy.Options{Expire: 2 * time.Hour, Kept: 30 * time.Second})
		e := maptest.RemoteEntry(1, maptest.Start)
		m.Receive(&e, "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(4*time.Hour)
		m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now - int64(idle)}, Member: "third"}, now, now)
		maptest.Next(m, 0)
		m.Receive(&crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "other", false, now)
		got, _ := m.Store.Get(maptest.Number(1))
		if spread := maptest.Next(m, 0).Spread; !got.Deleted != want || len(spread) != 1 || want && got.Version.Compare(e.Version) <= 0 {
			t.Errorf("used %v ago: %+v, %d spread", idle, got, len(spread))
		}
	}
}

// TestExpiredInOwnName stalls an agent while a program uses a connection. The other members renew
// the dependent in this member's name for a while, and then let it expire. The dependent must stay
// here if its parent is in use now.
func TestExpiredInOwnName(t *testing.T) {
	for _, used := range []bool{false, true} {
		m := maptest.New(policy.Options{Deletes: policy.FateOwn, Expire: 40 * time.Second, Kept: 10 * time.Second})
		e := maptest.RemoteEntry(1, maptest.Start)
		e.Version.Member = "self"
		m.Receive(&e, "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(time.Minute)
		e.Version.Time.Wall += int64(10 * time.Second)
		e.Deleted, e.Value = true, nil
		if _, won, err := m.Receive(&e, "other", false, now); !won || err != nil {
			t.Fatal(won, err)
		}
		if ops := maptest.Apply(m, now); len(ops) > 0 {
			t.Fatalf("used %t: deleted before its use can be known: %v", used, ops)
		}
		if used {
			m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		}
		now += int64(time.Second)
		m.Conns.Uses.SetWatermark(now)
		maptest.SettleAll(m, engine.Element(maptest.Number(1)), now)
		maptest.Apply(m, now)
		if got, _ := m.Store.Get(maptest.Number(1)); got.Deleted == used {
			t.Errorf("used %t: %+v", used, got)
		}
	}
}

// TestDeletedElsewhereWhileKept lets two hosts each use a parent of the same dependent. The other
// host does not know of this host's use, and deletes the dependent when its own use is over.
func TestDeletedElsewhereWhileKept(t *testing.T) {
	for _, used := range []bool{false, true} {
		m := maptest.New(policy.Options{Deletes: policy.FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
		m.Receive(new(maptest.RemoteEntry(1, maptest.Start)), "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		now := maptest.Start + int64(time.Minute)
		if used {
			m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		}
		now += int64(time.Second)
		m.Conns.Uses.SetWatermark(now)
		for _, deleted := range []bool{false, true} { // The other host's last use arrives first, and then its delete.
			e := maptest.RemoteEntry(1, now)
			if deleted {
				e = crdt.Entry{Key: e.Key, Deleted: true, Version: crdt.Version{Time: e.Version.Time.Next(), Member: "other"}}
			}
			if _, won, err := m.Receive(&e, "other", false, now); !won || err != nil {
				t.Fatal(won, err)
			}
		}
		if ops := maptest.Apply(m, now); len(ops) > 0 == used {
			t.Errorf("used %t: written at once: %v", used, ops)
		}
		now += int64(time.Second)
		if used {
			m.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
			m.Conns.Uses.SetWatermark(now)
			maptest.SettleAll(m, engine.Element(maptest.Number(1)), now)
		}
		if got, _ := m.Store.Get(maptest.Number(1)); got.Deleted == used {
			t.Errorf("used %t: %+v", used, got)
		}
	}
}

// TestEarlyExpiryAddsNoTime lets a dependent expire a little early on another member. The element
// must stay here for Options.Expire after its parent's last use, and no longer, unless a parent is
// used again.
func TestEarlyExpiryAddsNoTime(t *testing.T) {
	for _, keptAgain := range []bool{false, true} {
		m := maptest.New(policy.Options{Expire: time.Minute, Kept: 10 * time.Second})
		e := maptest.RemoteEntry(1, maptest.Start)
		m.Receive(&e, "other", false, maptest.Start)
		maptest.Apply(m, maptest.Start)
		at := func(second int) int64 { return maptest.Start + int64(second)*int64(time.Second) }
		keep := func(now int64) {
			m.Conns.Keep(e.Key, crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "other"}, now, now)
		}
		keep(at(10))
		m.Receive(&crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "other", false, at(60))
		for second := 61; second <= 72; second++ {
			if keptAgain && second == 65 {
				keep(at(second))
			}
			m.Conns.Uses.SetWatermark(at(second))
			maptest.SettleAll(m, engine.Element(e.Value), at(second))
			if ops := maptest.Apply(m, at(second)); len(ops) > 0 && (second < 70 || keptAgain) {
				t.Fatalf("kept again %t: written after %d s: %v", keptAgain, second, ops)
			}
		}
		if got, _ := m.Store.Get(e.Key); got.Deleted == keptAgain || m.Keys.Len() > 0 {
			t.Errorf("kept again %t: %+v, %d entries wait", keptAgain, got, m.Keys.Len())
		}
	}
}
