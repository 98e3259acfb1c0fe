package reconcile

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestWritesOfOneKindTogether: a batch call takes either updates or deletes. A rule must not be deleted before its successor
// is there, nor a map overflow.
func TestWritesOfOneKindTogether(t *testing.T) {
	for want, test := range map[string]struct {
		options  Options
		capacity int
	}{
		"++--": {Options{}, 100},
		"-+-+": {Options{}, 2},
		"--++": {Options{OneHost: true, IdleTimeout: time.Hour}, 100},
	} {
		m := New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 1, ValueBytes: 1, MaxEntries: test.capacity}, test.options, "self", nil, maphash.MakeSeed())
		receive := func(key byte, wall int64, value ...byte) {
			e := crdt.Entry{Key: []byte{key}, Value: value, Deleted: value == nil, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
			if _, _, err := m.Receive(e, "other", false, wall); err != nil {
				t.Fatal(err)
			}
		}
		receive(0, 1, 1)
		receive(1, 1, 1)
		m.Ready(10)
		m.Written(1, 1, 1)
		for key := range byte(2) {
			receive(key, 2)
			receive(2+key, 2, 1)
		}
		r, _ := m.Ready(10)
		for ; len(r.Ending) > 0; r, _ = m.Ready(10) {
			for _, key := range r.Ending {
				m.Endings.LookedUp(key, []Content{{true, []byte{1}}}, 2)
			}
		}
		got := ""
		for _, op := range r.Write {
			got += map[bool]string{false: "+", true: "-"}[op.Delete]
		}
		if got != want {
			t.Errorf("the writes are %s, want %s", got, want)
		}
	}
}
