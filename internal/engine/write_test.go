package engine_test

import (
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

// TestWritesOfOneKindTogether checks that a batch groups updates and deletes, because one system
// call takes only one kind. An element, such as a firewall rule, must not be deleted before its
// replacement is there, unless the map would overflow. In a map of connections, deletes go first.
func TestWritesOfOneKindTogether(t *testing.T) {
	for want, test := range map[string]struct {
		options  policy.Options
		capacity int
	}{
		"++--": {policy.Options{}, 100},
		"-+-+": {policy.Options{}, 2},
		"--++": {policy.Options{OneHost: true, IdleTimeout: time.Hour}, 100},
	} {
		m := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 1, ValueBytes: 1, MaxEntries: test.capacity}, test.options, "self", nil, maphash.MakeSeed())
		receive := func(key byte, wall int64, value ...byte) {
			e := crdt.Entry{Key: []byte{key}, Value: value, Deleted: value == nil, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
			if _, _, err := m.Receive(&e, "other", false, wall); err != nil {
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
				m.Conns.LastLookups.LookedUp(key, []engine.Content{{Present: true, Value: []byte{1}}}, 2)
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
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	refuse := func() {
		ops := maptest.Next(m, 1000).Write
		for i := range ops {
			ops[i].Err = refusal
		}
		m.Written(now, now, now)
	}
	for i := range 100 {
		if _, _, err := m.Receive(new(maptest.RemoteEntry(i, now)), "other", false, now); err != nil {
			t.Fatal(err)
		}
	}
	refuse()
	lookups := map[string]int{}
	for range 30 {
		now += int64(time.Second)
		m.Retry(10, now)
		for _, slot := range m.TakeChecks() {
			e, _ := m.Store.At(slot)
			lookups[string(e.Key)]++
			m.Confirm(slot, []engine.Content{{}}, now)
		}
		for _, key := range m.DueLookups(1000, now+engine.LookupDelay) {
			lookups[key]++
			maptest.LookedUp(m, key, now, engine.Content{})
		}
		m.Settle(now+1, now+1, maptest.Wall)
		refuse()
	}
	for i := range 100 {
		if n := lookups[string(maptest.Number(i))]; n != 3 {
			t.Errorf("key %d was looked at %d times, want 3", i, n)
		}
	}
}

// TestRetryAtOnce checks that a new element for a full map is written after a single lookup, unless
// a program has inserted the key.
func TestRetryAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		options policy.Options
		refusal error
		kernel  engine.Content
		atOnce  bool
	}{
		"full":                 {refusal: mapwatch.ErrFull, atOnce: true},
		"inserted":             {refusal: mapwatch.ErrFull, kernel: engine.ContentOf(maptest.RemoteEntry(2, 1))},
		"another reason":       {refusal: mapwatch.ErrBusy},
		"a value for each CPU": {options: policy.Options{PerCPU: true}, refusal: mapwatch.ErrFull},
		"copies":               {options: policy.Options{Copies: true}, refusal: mapwatch.ErrFull},
	} {
		m := maptest.New(c.options)
		now := int64(time.Hour)
		if _, _, err := m.Receive(new(maptest.RemoteEntry(1, now)), "other", false, now); err != nil {
			t.Fatal(err)
		}
		maptest.Next(m, 1).Write[0].Err = c.refusal
		m.Written(now, now, now)
		m.Retry(1, now)
		for _, slot := range m.TakeChecks() {
			m.Confirm(slot, []engine.Content{c.kernel}, now)
		}
		if writes, unsettled := m.Queued(), m.Unsettled.Len(); writes+unsettled != 1 || (writes == 1) != c.atOnce {
			t.Errorf("%s: %d writes and %d unsettled keys; want a write at once: %v", name, writes, unsettled, c.atOnce)
		}
	}
}
