package crdt_test

import (
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// TestOrigin: a member that lost its state does not take the entries of its earlier run for
// deleted, until it has had all entries of a store that is older than they are.
func TestOrigin(t *testing.T) {
	const hour = int64(time.Hour)
	idle := func(crdt.Slot) bool { return false }
	s := crdt.NewStore(1, 1)
	key := byte(0)
	refuses := func(stamped int64) bool {
		key++
		_, _, err := s.Merge(crdt.Entry{Key: []byte{key}, Value: []byte{1}, Version: crdt.Version{Time: crdt.Timestamp{Wall: stamped}, Member: "a"}})
		return errors.Is(err, crdt.ErrDeleted)
	}
	want := func(when string, earlier bool) {
		t.Helper()
		if before, since := refuses(5*hour), refuses(11*hour); before != earlier || !since {
			t.Errorf("%s: refuses an entry of the earlier run: %t, want %t; one of this run: %t, want true", when, before, earlier, since)
		}
	}
	s.Progress().Begin(10 * hour)
	s.Progress().Update("a", 13*hour, 13*hour, nil, time.Hour, false)
	s.RaiseFloor(12*hour, idle)
	want("alone", false)
	s.Resume(s.Progress().Report(), idle)
	want("after a restart", false)
	s.Learn(crdt.Report{Origin: hour}, false, 13*hour, idle)
	want("before the exchange with an older store", false)
	s.Learn(crdt.Report{Origin: 9 * hour}, true, 13*hour, idle)
	want("after an exchange with a store that is younger than the entry", false)
	s.Learn(crdt.Report{Origin: hour}.Since(13*hour), true, 13*hour, idle)
	want("after the exchange with an older store", true)
}

// TestOriginCoversOutbidElement: the version that outbids a found one reads as an earlier start.
// Its delete is remembered all the same.
func TestOriginCoversOutbidElement(t *testing.T) {
	const start = int64(10 * time.Hour)
	idle := func(crdt.Slot) bool { return false }
	s := crdt.NewStore(1, 1)
	s.Progress().Begin(start)
	found := crdt.Entry{Key: []byte{1}, Value: []byte{1}, Version: crdt.Version{Time: crdt.Found(start), Member: "a"}}
	for range 3 {
		if _, won, err := s.Merge(found); !won {
			t.Fatalf("merge %v: lost, %v", found, err)
		}
		found.Version.Time = found.Version.Time.Next()
	}
	found.Version = s.VersionAt(0)
	if _, won, err := s.Merge(crdt.Entry{Key: found.Key, Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: start + 1}, Member: "a"}}); !won {
		t.Fatalf("delete: lost, %v", err)
	}
	s.Progress().Update("a", 2*start, 2*start, nil, time.Hour, false)
	s.RaiseFloor(start+2, idle)
	if _, _, err := s.Merge(found); !errors.Is(err, crdt.ErrDeleted) {
		t.Errorf("merge after the tombstone is obsolete: %v, want ErrDeleted", err)
	}
	earlier := crdt.Entry{Key: []byte{2}, Value: []byte{1}, Version: crdt.Version{Time: found.Version.Time.Next(), Member: "a"}}
	if _, won, err := s.Merge(earlier); !won {
		t.Errorf("merge what an earlier run has found: lost, %v", err)
	}
}
