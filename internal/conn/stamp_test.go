package conn_test

import (
	"errors"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestMissedEnd covers an element that has been idle for longer than members keep tombstones. One
// member deletes it, and the other member misses the delete and sends the element again. The
// members must agree at once. If a program deleted the element, both must delete it. If it expired
// on a member that did not know its last use, both must have it again.
func TestMissedEnd(t *testing.T) {
	const remembered, idle, expire = time.Hour, 90 * time.Minute, 3 * time.Hour
	for _, expired := range []bool{false, true} {
		options := policy.Options{Deletes: policy.FateOwn, OneHost: true, Expire: expire, Kept: 30 * time.Second}
		a, b := maptest.New(options), reconcile.New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8}, options, "other", crdt.NewClock(time.Hour), maphash.MakeSeed())
		slot, _ := a.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: maptest.Start, Context: 1}, maptest.Start, maptest.Start)
		e, _ := a.Store.At(slot)
		a.Conns.Keep(maptest.Number(1), e.Version, maptest.Start, maptest.Start)
		if _, won, err := b.Receive(&e, a.Member, false, maptest.Start); !won {
			t.Fatal(err)
		}
		maptest.Apply(b, maptest.Start)

		now := maptest.Start + int64(idle)
		if expired {
			now = maptest.Start + int64(expire)
		}
		b.Conns.Keep(maptest.Number(1), crdt.Version{Time: crdt.Timestamp{Wall: now - int64(idle)}, Member: a.Member}, now-int64(idle), now-int64(idle))
		e, _ = b.Store.Get(maptest.Number(1))
		promise := now - int64(10*time.Second)
		for _, m := range []*reconcile.Map{a, b} {
			m.Settle(now, now, maptest.Wall)
			m.Stamps.Promise(promise)
			for _, member := range []string{a.Member, b.Member} {
				m.Store.Progress().Update(member, now, promise, nil, 24*time.Hour, false)
			}
			m.Store.RaiseFloor(now-int64(remembered), m.Busy)
		}
		if expired {
			a.Conns.Expire(e, now)
		} else {
			a.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(1), Captured: now, Context: 1}, now, now)
		}
		for _, present := range []bool{expired, false} {
			now += int64(time.Second)
			a.Conns.Uses.SetWatermark(now)
			maptest.SettleAll(a, engine.Content{Present: present, Value: maptest.Number(1)}, now)
			maptest.Apply(a, now)
		}
		for range 2 {
			a.Conns.DeletedDependents.Forget(now + 1)
		}
		a.Store.Collect(a.Busy)
		if _, known := a.Store.Get(maptest.Number(1)); known {
			t.Fatal("the delete is not forgotten")
		}

		for rounds := 0; a.Store.Digest() != b.Store.Digest(); rounds++ {
			e, _ := b.Store.Get(maptest.Number(1))
			if rounds == 2 {
				t.Errorf("expired %t: they send versions to each other without end: %+v", expired, e)
				break
			}
			if _, _, err := a.Receive(&e, b.Member, false, now); errors.Is(err, crdt.ErrDeleted) {
				_, _, _ = b.Receive(new(a.Conns.TombstoneFor(e, now)), a.Member, false, now)
			}
		}
		if e, _ := b.Store.Get(maptest.Number(1)); e.Deleted == expired {
			t.Errorf("expired %t: %+v", expired, e)
		}
	}
}

// TestRefusalIsNoUse lets this member reject the expiry of an entry, by giving the entry a new
// version. That version lies just after the watermark, so it looks recent, but it must not count as
// a use by packets.
func TestRefusalIsNoUse(t *testing.T) {
	const second = int64(time.Second)
	m := maptest.New(policy.Options{Expire: time.Minute, Connections: true, Refresh: 15 * time.Second, Static: true})
	e := maptest.RemoteEntry(1, 100*second)
	if _, won, err := m.Receive(&e, "other", false, 100*second); !won {
		t.Fatal(err)
	}
	m.Stamps.Promise(160 * second)
	if _, won, err := m.Receive(&crdt.Entry{Key: e.Key, Deleted: true, Version: e.Version}, "other", false, 165*second); won || err != nil {
		t.Fatalf("the expiry is not refused: %v", err)
	}
	if !m.Conns.Uses.Hidden() {
		t.Error("the refusal counts as a use, so the next expiry can delete a live connection")
	}
}
