package conn_test

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestDeleteOfWhatOthersUse ends a connection of this host, together with a dependent that another
// host has used since for a connection of its own. This agent did not know of that use, because of
// a partition or because it was not running. The dependent must stay.
func TestDeleteOfWhatOthersUse(t *testing.T) {
	options := policy.Options{Deletes: policy.FateOwn, OneHost: true, Kept: 10 * time.Second}
	for _, running := range []bool{true, false} {
		m := maptest.New(options)
		other := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8}, options, "other", crdt.NewClock(time.Hour), maphash.MakeSeed())
		e := maptest.RemoteEntry(1, maptest.Start)
		e.Version.Member = "self"
		if _, _, err := other.Receive(&e, "self", false, maptest.Start); err != nil {
			t.Fatal(err)
		}
		maptest.Apply(other, maptest.Start)
		used := maptest.Start + int64(time.Second)
		other.Conns.Keep(e.Key, crdt.Version{Time: crdt.Timestamp{Wall: used}, Member: "other"}, used, used)

		m = maptest.Restarted(t, m, e, restore.Standing{})
		now := maptest.Start + int64(time.Minute)
		if running {
			m.Imported()
			m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: e.Key, Captured: now}, now, now)
		} else {
			m.Unseen(m.BeginScan(now, nil, false), now)
			now += int64(time.Second)
			maptest.SettleAll(m, engine.Content{}, now)
		}
		deleted, _ := m.Store.Get(e.Key)
		if !deleted.Deleted {
			t.Fatalf("running %t: the delete does not count", running)
		}
		if _, won, _ := other.Receive(&deleted, "self", false, now); won {
			t.Errorf("running %t: it goes on a host that uses it", running)
		}
	}
}

// TestExpiredTooSoon covers a host whose clock is behind, so that an element which it has just
// written looks expired to another member.
func TestExpiredTooSoon(t *testing.T) {
	m := maptest.New(policy.Options{Deletes: policy.FateOwn, OneHost: true, Expire: time.Minute, Kept: 10 * time.Second})
	now := maptest.Start
	wall := now - int64(time.Minute)
	slot, _ := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: now}, wall, now)
	e, _ := m.Store.At(slot)
	now += int64(3 * time.Second)
	m.Receive(&crdt.Entry{Key: maptest.Number(1), Version: e.Version, Deleted: true}, "other", false, now)
	if e, _ = m.Store.At(slot); e.Deleted {
		t.Error("it has expired after 3 s")
	}
}

// TestOwnExpiry checks that an element which this member used last expires as soon as it is old enough.
func TestOwnExpiry(t *testing.T) {
	m := maptest.NewAging()
	m.SetOptions(policy.Options{Deletes: policy.FateOwn, OneHost: true, Refresh: 10 * time.Second, Expire: time.Minute, Kept: 20 * time.Second})
	m.Conns.Uses.SetWatermark(maptest.Start)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(0), Captured: maptest.Start, Context: 1}, maptest.Start, maptest.Start)
	now := maptest.Start + int64(20*time.Second)
	maptest.Scan(m, maptest.Number(1), maptest.Number(12), now, now)
	now = maptest.Start + int64((12*time.Second + time.Minute))
	m.Conns.Uses.SetWatermark(now)
	maptest.Scan(m, maptest.Number(1), maptest.Number(12), now, now)
	if e, _ := m.Store.Get(maptest.Number(1)); !e.Deleted {
		t.Errorf("it has not expired: %+v", e)
	}
}

// TestDropEvictedConnection lets an LRU map evict a connection of this host, and the member then
// remove the entry from the store to save memory (LRU.drop). Another host has used the connection
// meanwhile, and that use must win when it arrives.
func TestDropEvictedConnection(t *testing.T) {
	m := maptest.NewOf(mapwatch.TypeLRUHash, policy.Options{Deletes: policy.FateOwn, OneHost: true, Expire: 2 * time.Hour, Kept: 30 * time.Second})
	for _, kind := range []mapwatch.Kind{mapwatch.Updated, mapwatch.Evicted} {
		c := mapwatch.Change{Kind: kind, Key: maptest.Number(1), Context: 1, Captured: maptest.Start}
		if kind == mapwatch.Updated {
			c.Value = maptest.Number(1)
		}
		m.Record(&c, maptest.Start, maptest.Start)
		m.Settle(maptest.Start+1, maptest.Start+1, maptest.Wall)
	}
	m.Stamps.Promise(maptest.Start + int64(time.Minute))
	old, _ := m.Store.Get(maptest.Number(1))
	m.LRU.Drop(old, maptest.Start)
	if e, _ := m.Store.Get(maptest.Number(1)); !e.Deleted {
		t.Fatalf("it is still there: %+v", e)
	}
	if _, won, err := m.Receive(new(maptest.RemoteEntry(1, maptest.Start+int64(time.Second))), "other", false, maptest.Start); !won {
		t.Error("the use of the other host loses", err)
	}
}

// TestLateRecordOfUse lets a program change an element, and another CPU delete it a moment later.
// The kernel's reports of the two changes arrive in reverse order. The tombstone of a connection
// gets a time just after the stored entry's, so the tombstone is older than the change. The element
// must stay deleted nevertheless.
func TestLateRecordOfUse(t *testing.T) {
	m := maptest.New(policy.Options{Deletes: policy.FateOwn, OneHost: true, Expire: 2 * time.Hour, Kept: 30 * time.Second})
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: maptest.Start, Context: 1}, maptest.Start, maptest.Start)
	m.Settle(maptest.Start+1, maptest.Start+1, maptest.Wall)
	now := maptest.Start + int64(time.Second)
	m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now + 2, Context: 1}, now+2, now+3)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(2), Captured: now + 1, Context: 2}, now+1, now+3)
	maptest.Next(m, 0)
	maptest.SettleAll(m, engine.Content{}, now+int64(time.Second))
	if ops := maptest.Apply(m, now+int64(time.Second)); len(ops) > 0 {
		t.Errorf("it is written again: %v", ops)
	}
}
