package reconcile

import (
	"errors"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestMissedEnd covers an element that has been idle for longer than members keep tombstones. One
// member deletes it, and the other member misses the delete and sends the element again. The
// members must agree at once. If a program deleted the element, both must delete it. If it expired
// on a member that did not know its last use, both must have it again.
func TestMissedEnd(t *testing.T) {
	const remembered, idle, expire = time.Hour, 90 * time.Minute, 3 * time.Hour
	for _, expired := range []bool{false, true} {
		options := Options{Deletes: FateOwn, OneHost: true, Expire: expire, Kept: 30 * time.Second}
		a, b := newMap(options), New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8}, options, "other", crdt.NewClock(time.Hour), maphash.MakeSeed())
		slot, _ := a.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(1), Captured: agingStart, Context: 1}, agingStart, agingStart)
		e, _ := a.Store.At(slot)
		a.Conns.Keep(number(1), e.Version, agingStart, agingStart)
		if _, won, err := b.Receive(e, a.member, false, agingStart); !won {
			t.Fatal(err)
		}
		b.apply(agingStart)

		now := agingStart + int64(idle)
		if expired {
			now = agingStart + int64(expire)
		}
		b.Conns.Keep(number(1), crdt.Version{Time: crdt.Timestamp{Wall: now - int64(idle)}, Member: a.member}, now-int64(idle), now-int64(idle))
		e, _ = b.Store.Get(number(1))
		promise := now - int64(10*time.Second)
		for _, m := range []*Map{a, b} {
			m.Settle(now, now, asItIs)
			m.Stamps.SetWatermark(promise)
			for _, member := range []string{a.member, b.member} {
				m.Store.Progress().Update(member, now, promise, nil, 24*time.Hour, false)
			}
			m.Store.RaiseFloor(now-int64(remembered), m.Busy)
		}
		if expired {
			a.Conns.expire(e, now)
		} else {
			a.Record(mapwatch.Change{Kind: mapwatch.Deleted, Key: number(1), Captured: now, Context: 1}, now, now)
		}
		for _, present := range []bool{expired, false} {
			now += int64(time.Second)
			a.Conns.Uses.SetWatermark(now)
			a.settleAll(Content{present, number(1)}, now)
			a.apply(now)
		}
		for range 2 {
			a.Conns.DeletedDependents.Forget(now + 1)
		}
		a.Store.Collect(a.Busy)
		if _, known := a.Store.Get(number(1)); known {
			t.Fatal("the delete is not forgotten")
		}

		for rounds := 0; a.Store.Digest() != b.Store.Digest(); rounds++ {
			e, _ := b.Store.Get(number(1))
			if rounds == 2 {
				t.Errorf("expired %t: they send versions to each other without end: %+v", expired, e)
				break
			}
			if _, _, err := a.Receive(e, b.member, false, now); errors.Is(err, crdt.ErrDeleted) {
				_, _, _ = b.Receive(a.Stamps.TombstoneFor(e, now), a.member, false, now)
			}
		}
		if e, _ := b.Store.Get(number(1)); e.Deleted == expired {
			t.Errorf("expired %t: %+v", expired, e)
		}
	}
}
