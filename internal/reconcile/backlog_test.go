package reconcile

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestWritesOfOneKindTogether checks that a batch groups updates and deletes, because one system
// call takes only one kind. An element, such as a firewall rule, must not be deleted before its
// replacement is there, unless the map would overflow. In a map of connections, deletes go first.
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
		for ; len(r.LastLookup) > 0; r, _ = m.Ready(10) {
			for _, key := range r.LastLookup {
				m.Conns.LastLookups.LookedUp(key, []Content{{true, []byte{1}}}, 2)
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

// TestRetryTurns checks that entries which the kernel keeps refusing are all looked up again in
// rotation, a limited number at a time.
func TestRetryTurns(t *testing.T) {
	for _, refusal := range []error{mapwatch.ErrFull, mapwatch.ErrBusy} {
		t.Run(refusal.Error(), func(t *testing.T) { retryTurns(t, refusal) })
	}
}

func retryTurns(t *testing.T, refusal error) {
	m := newMap(Options{})
	now := int64(time.Hour)
	refuse := func() {
		m.takeWrites(1000)
		for i := range m.out.Write {
			m.out.Write[i].Err = refusal
		}
		m.Written(now, now, now)
	}
	for i := range 100 {
		if _, _, err := m.Receive(remoteEntry(i, now), "other", false, now); err != nil {
			t.Fatal(err)
		}
	}
	refuse()
	lookups := map[string]int{}
	for range 30 {
		now += int64(time.Second)
		m.Backlog.Retry(10, now)
		for _, slot := range m.out.Lookup {
			e, _ := m.Store.At(slot)
			lookups[string(e.Key)]++
			m.Confirm(slot, Content{}, now)
		}
		m.out.Lookup = nil
		for _, key := range m.Unsettled.DueLookups(1000, now+lookupDelay) {
			lookups[key]++
			m.Unsettled.LookedUp(key, Content{}, now)
		}
		m.Settle(now+1, now+1, asItIs)
		refuse()
	}
	for i := range 100 {
		if n := lookups[string(number(i))]; n != 3 {
			t.Errorf("key %d was looked at %d times, want 3", i, n)
		}
	}
}

// TestRetryAtOnce checks that a new element for a full map is written after a single lookup, unless
// a program has inserted the key.
func TestRetryAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		options Options
		refusal error
		kernel  Content
		atOnce  bool
	}{
		"full":                 {refusal: mapwatch.ErrFull, atOnce: true},
		"inserted":             {refusal: mapwatch.ErrFull, kernel: contentOf(remoteEntry(2, 1))},
		"another reason":       {refusal: mapwatch.ErrBusy},
		"a value for each CPU": {options: Options{PerCPU: true}, refusal: mapwatch.ErrFull},
		"copies":               {options: Options{Copies: true}, refusal: mapwatch.ErrFull},
	} {
		m := newMap(c.options)
		now := int64(time.Hour)
		if _, _, err := m.Receive(remoteEntry(1, now), "other", false, now); err != nil {
			t.Fatal(err)
		}
		m.takeWrites(1)
		m.out.Write[0].Err = c.refusal
		m.Written(now, now, now)
		m.Backlog.Retry(1, now)
		for _, slot := range m.out.Lookup {
			m.Confirm(slot, c.kernel, now)
		}
		if writes, unsettled := m.Backlog.writes.Len(), m.Unsettled.Len(); writes+unsettled != 1 || (writes == 1) != c.atOnce {
			t.Errorf("%s: %d writes and %d unsettled keys; want a write at once: %v", name, writes, unsettled, c.atOnce)
		}
	}
}
