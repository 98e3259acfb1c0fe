package crdt_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"unsafe"

	"github.com/mapgossip/mapgossip/crdt"
)

// TestForgottenMembers: a peer that invents member IDs cannot fill the memory
// with them.
func TestForgottenMembers(t *testing.T) {
	s := crdt.NewStore(keyBytes, valueBytes)
	for i := range 1000 {
		mustMerge(t, s, with(sample, func(e *crdt.Entry) {
			e.Version = crdt.Version{Time: crdt.Timestamp{Wall: int64(i)}, Member: fmt.Sprintf("member-%d", i)}
			e.Deleted = i%2 == 0
			if e.Deleted {
				e.Value = nil
			}
		}))
	}
	if got := s.Members(); got != 1 {
		t.Errorf("%d members remembered for one entry", got)
	}
	e, _ := s.Get(sample.Key)
	if e.Version.Member != "member-999" {
		t.Errorf("the entry's member is %q", e.Version.Member)
	}
}

// TestMergeCopiesMember: a member ID that is part of a large frame does not
// keep the frame in memory.
func TestMergeCopiesMember(t *testing.T) {
	s := crdt.NewStore(keyBytes, valueBytes)
	frame := strings.Repeat("frame", 1000)
	mustMerge(t, s, with(sample, func(e *crdt.Entry) { e.Version.Member = frame[:5] }))
	if e, _ := s.Get(sample.Key); e.Version.Member != "frame" || unsafe.StringData(e.Version.Member) == unsafe.StringData(frame) {
		t.Errorf("the member's ID %q lies in the frame", e.Version.Member)
	}
}

// TestChurnIsBounded: a key that is inserted and deleted over and over needs
// the memory of one key.
func TestChurnIsBounded(t *testing.T) {
	s := crdt.NewStore(keyBytes, 16<<10)
	e := with(sample, func(e *crdt.Entry) { e.Value = nil })
	value := make([]byte, 16<<10)
	if n := testing.AllocsPerRun(100, func() {
		for range 2 {
			e.Version.Time = e.Version.Time.Next()
			if e.Deleted = !e.Deleted; e.Deleted {
				e.Value = nil
			} else {
				e.Value = value
			}
			mustMerge(t, s, e)
		}
	}); n != 0 {
		t.Errorf("%v allocations for each time that the key went and came back", n)
	}
}

// TestTombstonesReleaseValues checks the entries while connections come and go, and the memory afterwards.
func TestTombstonesReleaseValues(t *testing.T) {
	const live, keys = 2000, 8000
	s := crdt.NewStore(16, 64)
	want, wall := map[crdt.Slot]crdt.Entry{}, int64(0)
	write := func(key int, deleted bool) {
		wall++
		e := crdt.Entry{Key: fmt.Appendf(nil, "%16d", key), Deleted: deleted, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "a"}}
		if !deleted {
			e.Value = bytes.Repeat(fmt.Appendf(nil, "%8d", wall), 8)
		}
		s.Prefetch([][]byte{e.Key})
		slot, _, err := s.Merge(e)
		if err != nil {
			t.Fatal(err)
		}
		want[slot] = e
	}
	for key := range keys {
		if write(key, false); key >= live {
			write(key-live, true)
			write(key%100, key%3 == 0) // The oldest keys return.
		}
		if key%500 != 499 {
			continue
		}
		for slot, e := range want {
			if got, _ := s.At(slot); !sameEntry(got, e) {
				t.Fatalf("after key %d, slot %d has %+v, want %+v", key, slot, got, e)
			}
		}
	}
	if got, most := s.SlabBytes(), (keys*52+live*64)*11/10; got > most {
		t.Errorf("the store takes %d bytes, want at most %d", got, most)
	}
}

func TestMergeAllocations(t *testing.T) {
	s := crdt.NewStore(keyBytes, valueBytes)
	newer := with(sample, func(e *crdt.Entry) { e.Version.Time.Wall += 1 << 20 })
	older := with(sample, func(e *crdt.Entry) { e.Version.Time.Wall-- })
	mustMerge(t, s, newer)
	for name, f := range map[string]func(){
		"merge an older entry": func() { _, _, _ = s.Merge(older) },
		"merge the same entry": func() { _, _, _ = s.Merge(newer) },
		"replace a value":      func() { newer.Version.Time.Wall++; _, _, _ = s.Merge(newer) },
		"get":                  func() { _, _ = s.Get(sample.Key) },
		"digest":               func() { _ = s.Digest() },
	} {
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}
