package reconcile

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// TestKeepLosesNoWrite lets another host change a dependent twice in a short time, while this
// member renews it knowing only the first change. The second change must win, even if this host's
// clock is ahead.
func TestKeepLosesNoWrite(t *testing.T) {
	for _, ahead := range []time.Duration{0, 4 * time.Second} {
		m := newMap(Options{Deletes: FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
		first, second := remoteEntry(1, agingStart), remoteEntry(1, agingStart+int64(100*time.Millisecond))
		second.Value = number(2)
		if _, won, err := m.Receive(first, "other", false, agingStart); !won || err != nil {
			t.Fatal(won, err)
		}
		m.apply(agingStart)
		now := agingStart + int64(300*time.Millisecond)
		slot, there := m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now + int64(ahead)}, Member: "self"}, now+int64(ahead), now)
		if e, _ := m.Store.At(slot); !there || e.Version.Member != "self" {
			t.Fatalf("it is not this member's: %+v", e)
		}
		if _, won, err := m.Receive(second, "other", false, now); !won || err != nil {
			t.Errorf("with a clock that is %v ahead, a later change is lost: %v", ahead, err)
		}
	}
}

// TestKeepAfterCut lets another host change a dependent during a partition, while this host goes on
// using the dependent's parent for a long time. The change must win when it arrives, and the
// dependent must not expire here before that.
func TestKeepAfterCut(t *testing.T) {
	m := newMap(Options{Deletes: FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
	if _, won, err := m.Receive(remoteEntry(1, agingStart), "other", false, agingStart); !won || err != nil {
		t.Fatal(won, err)
	}
	m.apply(agingStart)
	cut := agingStart + int64(time.Hour)
	m.Store.Progress().Update("self", cut, cut, map[string]int64{"other": cut}, 24*time.Hour, false)
	m.Store.Progress().Learn(crdt.Report{Marks: []crdt.Mark{{Member: "other", Has: cut}}}, true, cut)
	now := cut
	for ; now < cut+int64(6*time.Hour); now += int64(time.Minute) {
		m.Store.Progress().Update("self", now, now, nil, 24*time.Hour, false)
		m.Conns.Uses.SetWatermark(now)
		m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		m.scan(number(1), number(1), now, now)
		if e, _ := m.Store.Get(number(1)); e.Deleted || e.Version.Member != "self" {
			t.Fatalf("%v after the cut: %+v", time.Duration(now-cut), e)
		}
	}
	if e, _ := m.Store.Get(number(1)); e.Version.Time.Wall < agingStart+int64(30*time.Minute) {
		t.Errorf("its version is of %v after the start, and this member had all until an hour after it", time.Duration(e.Version.Time.Wall-agingStart))
	}
	late := remoteEntry(1, cut+int64(time.Minute))
	late.Value = number(2)
	if _, won, err := m.Receive(late, "other", false, now); !won || err != nil {
		t.Errorf("a change from the cut is lost: %v", err)
	}
}

// TestKeepRefusesExpiry lets a dependent expire on another member while its parent is in use here.
// The dependent must stay, and get a newer version for the other members.
func TestKeepRefusesExpiry(t *testing.T) {
	for idle, want := range map[time.Duration]bool{time.Minute: true, 3 * time.Hour: false} {
		m := newMap(Options{Expire: 2 * time.Hour, Kept: 30 * time.Second})
		e := remoteEntry(1, agingStart)
		m.Receive(e, "other", false, agingStart)
		m.apply(agingStart)
		now := agingStart + int64(4*time.Hour)
		m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now - int64(idle)}, Member: "third"}, now, now)
		m.spread()
		m.Receive(crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "other", false, now)
		got, _ := m.Store.Get(number(1))
		if spread := m.spread(); !got.Deleted != want || len(spread) != 1 || want && got.Version.Compare(e.Version) <= 0 {
			t.Errorf("used %v ago: %+v, %d spread", idle, got, len(spread))
		}
	}
}

// TestExpiredInOwnName stalls an agent while a program uses a connection. The other members renew
// the dependent in this member's name for a while, and then let it expire. The dependent must stay
// here if its parent is in use now.
func TestExpiredInOwnName(t *testing.T) {
	for _, used := range []bool{false, true} {
		m := newMap(Options{Deletes: FateOwn, Expire: 40 * time.Second, Kept: 10 * time.Second})
		e := remoteEntry(1, agingStart)
		e.Version.Member = "self"
		m.Receive(e, "other", false, agingStart)
		m.apply(agingStart)
		now := agingStart + int64(time.Minute)
		e.Version.Time.Wall += int64(10 * time.Second)
		e.Deleted, e.Value = true, nil
		if _, won, err := m.Receive(e, "other", false, now); !won || err != nil {
			t.Fatal(won, err)
		}
		if ops := m.apply(now); len(ops) > 0 {
			t.Fatalf("used %t: deleted before its use can be known: %v", used, ops)
		}
		if used {
			m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		}
		now += int64(time.Second)
		m.Conns.Uses.SetWatermark(now)
		m.settleAll(Content{true, number(1)}, now)
		m.apply(now)
		if got, _ := m.Store.Get(number(1)); got.Deleted == used {
			t.Errorf("used %t: %+v", used, got)
		}
	}
}

// TestDeletedElsewhereWhileKept lets two hosts each use a parent of the same dependent. The other
// host does not know of this host's use, and deletes the dependent when its own use is over.
func TestDeletedElsewhereWhileKept(t *testing.T) {
	for _, used := range []bool{false, true} {
		m := newMap(Options{Deletes: FateOwn, Expire: 2 * time.Hour, Kept: 30 * time.Second})
		m.Receive(remoteEntry(1, agingStart), "other", false, agingStart)
		m.apply(agingStart)
		now := agingStart + int64(time.Minute)
		if used {
			m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
		}
		now += int64(time.Second)
		m.Conns.Uses.SetWatermark(now)
		for _, deleted := range []bool{false, true} { // The other host's last use arrives first, and then its delete.
			e := remoteEntry(1, now)
			if deleted {
				e = crdt.Entry{Key: e.Key, Deleted: true, Version: crdt.Version{Time: e.Version.Time.Next(), Member: "other"}}
			}
			if _, won, err := m.Receive(e, "other", false, now); !won || err != nil {
				t.Fatal(won, err)
			}
		}
		if ops := m.apply(now); len(ops) > 0 == used {
			t.Errorf("used %t: written at once: %v", used, ops)
		}
		now += int64(time.Second)
		if used {
			m.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "self"}, now, now)
			m.Conns.Uses.SetWatermark(now)
			m.settleAll(Content{true, number(1)}, now)
		}
		if got, _ := m.Store.Get(number(1)); got.Deleted == used {
			t.Errorf("used %t: %+v", used, got)
		}
	}
}

// TestEarlyExpiryAddsNoTime lets a dependent expire a little early on another member. The element
// must stay here for Options.Expire after its parent's last use, and no longer, unless a parent is
// used again.
func TestEarlyExpiryAddsNoTime(t *testing.T) {
	for _, keptAgain := range []bool{false, true} {
		m := newMap(Options{Expire: time.Minute, Kept: 10 * time.Second})
		e := remoteEntry(1, agingStart)
		m.Receive(e, "other", false, agingStart)
		m.apply(agingStart)
		at := func(second int) int64 { return agingStart + int64(second)*int64(time.Second) }
		keep := func(now int64) {
			m.Conns.Keep(e.Key, crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "other"}, now, now)
		}
		keep(at(10))
		m.Receive(crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "other", false, at(60))
		for second := 61; second <= 72; second++ {
			if keptAgain && second == 65 {
				keep(at(second))
			}
			m.Conns.Uses.SetWatermark(at(second))
			m.settleAll(Content{true, e.Value}, at(second))
			if ops := m.apply(at(second)); len(ops) > 0 && (second < 70 || keptAgain) {
				t.Fatalf("kept again %t: written after %d s: %v", keptAgain, second, ops)
			}
		}
		if got, _ := m.Store.Get(e.Key); got.Deleted == keptAgain || m.keys.waiting > 0 {
			t.Errorf("kept again %t: %+v, %d entries wait", keptAgain, got, m.keys.waiting)
		}
	}
}
