package crdt_test

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestFloorKeepingIsTheLowestThatFits(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := crdt.NewStore(8, 0)
		var walls []int64
		for i := range random.IntN(200) {
			e := crdt.Entry{Key: binary.BigEndian.AppendUint64(nil, uint64(i)), Deleted: random.IntN(4) > 0,
				Version: crdt.Version{Time: crdt.Timestamp{Wall: random.Int64N(100)}, Member: "m"}}
			mustMerge(t, s, e)
			if e.Deleted {
				walls = append(walls, e.Version.Time.Wall)
			}
		}
		left := func(floor int64) (n int) {
			for _, wall := range walls {
				if wall > floor || floor == 0 {
					n++
				}
			}
			return n
		}
		want := random.Int64N(3) * 20
		s.RaiseFloor(want, func(slot crdt.Slot) bool { return slot%2 == 0 })
		n := random.IntN(100)
		for left(want) > n {
			want++
		}
		if got := s.FloorKeeping(n); got != want {
			t.Fatalf("seed %d: the floor for %d tombstones is %d, want %d", seed, n, got, want)
		}
	}
}

// BenchmarkFloorKeeping follows the delete of a million entries, whose times are in no order.
func BenchmarkFloorKeeping(b *testing.B) {
	s := crdt.NewStore(8, 8)
	for i, wall := range rand.New(rand.NewPCG(1, 0)).Perm(1_000_000) {
		version := crdt.Version{Time: crdt.Timestamp{Wall: int64(wall)}, Member: "m"}
		if _, _, err := s.Merge(crdt.Entry{Key: binary.BigEndian.AppendUint64(nil, uint64(i)), Deleted: true, Version: version}); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		s.FloorKeeping(64 << 10)
	}
}

// TestCollectTakesTurns: a large number of tombstones is removed in parts, and
// busy ones stay.
func TestCollectTakesTurns(t *testing.T) {
	const tombstones, atOnce = 100_000, 64 << 10
	s := crdt.NewStore(8, 8)
	for i := range tombstones {
		mustMerge(t, s, crdt.Entry{Key: binary.BigEndian.AppendUint64(nil, uint64(i)), Deleted: true,
			Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "m"}})
	}
	held := func(slot crdt.Slot) bool { return slot == 7 }
	s.RaiseFloor(1, held)
	if removed, left := s.Collected(), s.Uncollected(); removed != atOnce || left != tombstones-atOnce {
		t.Errorf("%d removed and %d left at first, want %d and the rest", removed, left, atOnce)
	}
	if s.Digest() != crdt.NewStore(8, 8).Digest() {
		t.Error("tombstones that wait to be removed count")
	}
	s.Collect(held)
	if removed, left := s.Collected(), s.Uncollected(); removed != tombstones-1 || left != 1 {
		t.Errorf("%d removed and %d left, want all but the one that is held", removed, left)
	}
	s.Collect(idle)
	if entries, left := s.Len(); entries+left != 0 || s.Uncollected() != 0 {
		t.Errorf("%d entries and %d tombstones are left", entries, left)
	}
}

// TestCollectKeepsUp: a fixed number of tombstones for each call would be a rate of deletes above which memory grows without end.
func TestCollectKeepsUp(t *testing.T) {
	need.Long(t)
	const each = 100_000
	s := crdt.NewStore(8, 8)
	var removed uint64
	for second := range int64(12) {
		for i := range int64(each) {
			mustMerge(t, s, crdt.Entry{Key: binary.BigEndian.AppendUint64(nil, uint64(second*each+i)), Deleted: true,
				Version: crdt.Version{Time: crdt.Timestamp{Wall: 1 + second}, Member: "m"}})
		}
		before := s.Collected()
		s.RaiseFloor(1+second, func(crdt.Slot) bool { return false })
		removed = s.Collected() - before
	}
	if removed < each*9/10 {
		t.Errorf("the last call removed %d of %d new tombstones", removed, each)
	}
}

// TestUncollectedTombstone: no exchange sends an obsolete tombstone, so the sender of an older value learns of
// the delete only by ErrDeleted. That must not wait for Collect.
func TestUncollectedTombstone(t *testing.T) {
	const hour = int64(time.Hour)
	for _, busy := range []bool{false, true} {
		s := crdt.NewStore(1, 1)
		value := crdt.Entry{Key: []byte{1}, Value: []byte{1}, Version: crdt.Version{Time: crdt.Timestamp{Wall: hour}, Member: "a"}}
		tombstone := crdt.Entry{Key: value.Key, Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: 2 * hour}, Member: "a"}}
		want := func(when string, e crdt.Entry, want error) {
			t.Helper()
			if _, _, err := s.Merge(e); !errors.Is(err, want) {
				t.Errorf("busy %t, %s: %v, want %v", busy, when, err, want)
			}
		}
		want("the delete", tombstone, nil)
		want("above the floor", value, nil)
		s.Progress().Update("a", 4*hour, 4*hour, nil, time.Hour, false)
		s.RaiseFloor(3*hour, func(crdt.Slot) bool { return busy })
		want("below the floor", value, crdt.ErrDeleted)
		want("the delete again", tombstone, nil)
	}
}
