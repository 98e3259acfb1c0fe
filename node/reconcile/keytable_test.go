package reconcile

import (
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestKeyTable compares the table with Go maps under random operations.
func TestKeyTable(t *testing.T) {
	for seed := range seed.Range(20) {
		dice := rand.New(rand.NewPCG(seed, 1))
		var table keyTable
		times, used, priors := map[crdt.Slot]int64{}, map[crdt.Slot]int64{}, map[crdt.Slot]fingerprint{}
		for now := int64(1); now < 5000; now++ {
			slot := crdt.Slot(dice.IntN(3 * pageKeys))
			switch dice.IntN(8) {
			case 0, 1, 2:
				table.setSince(slot, now, now)
				times[slot], used[slot] = now, now
			case 3, 4:
				priors[slot] = Content{true, number(dice.Int())}.fingerprint(maphash.MakeSeed())
				table.wait(slot, priors[slot])
			case 5, 6:
				table.synced(slot)
				delete(priors, slot)
			case 7:
				before := now - int64(dice.IntN(1000))
				if dice.IntN(100) == 0 {
					before = now + 1
				}
				table.forget(before)
				for slot := range times {
					if table.recent(slot) == (recent{}) {
						if used[slot] >= before {
							t.Fatalf("seed %d: slot %d was forgotten %d after its use", seed, slot, now-used[slot])
						}
						delete(times, slot)
					} else if before > now {
						t.Fatalf("seed %d: slot %d is remembered for ever", seed, slot)
					}
				}
			}
			if r := table.recent(slot); r.since != times[slot] {
				t.Fatalf("seed %d: slot %d has %d, want %d", seed, slot, r.since, times[slot])
			}
			if table.prior(slot) != priors[slot] || table.waiting != len(priors) {
				t.Fatalf("seed %d: slot %d has %d, want %d; %d wait, want %d", seed, slot, table.prior(slot), priors[slot], table.waiting, len(priors))
			}
		}
	}
}

// recount holds what a Map keeps up to date against a count of everything.
func (m *Map) recount() error {
	waiting, failed := 0, 0
	ready, stalled := map[crdt.Slot]int{}, map[crdt.Slot]int{}
	for q := m.Backlog.writes; q.Len() > 0; { // a copy
		ready[q.Pop()]++
	}
	for q := m.Backlog.retries; q.Len() > 0; {
		stalled[q.Pop()]++
	}
	for slot := range m.Store.Slots() {
		due, later := m.keys.is(slot, flagWrite), m.keys.is(slot, flagRetry)
		if m.keys.is(slot, flagFailed) {
			failed++
		}
		if m.keys.waits(slot) {
			waiting++
			if !m.options.SendOnly && !due && !later {
				return fmt.Errorf("slot %d waits and nothing will write it", slot)
			}
		} else if due || m.keys.is(slot, flagFailed) {
			return fmt.Errorf("slot %d has flags and does not wait", slot)
		}
		if due && ready[slot] == 0 || later != (stalled[slot] == 1) || stalled[slot] > 1 {
			return fmt.Errorf("slot %d is %d times ready and %d times stalled; its flags say %t and %t", slot, ready[slot], stalled[slot], due, later)
		}
	}
	if waiting != m.keys.waiting || failed != m.keys.failed {
		return fmt.Errorf("%d keys wait and %d failed; the counters say %d and %d", waiting, failed, m.keys.waiting, m.keys.failed)
	}
	if n, reason := m.Backlog.Pending(); !m.options.SendOnly && (n != waiting || (reason != nil) != (failed > 0)) || m.options.SendOnly && n != 0 {
		return fmt.Errorf("%d of %d keys wait, because: %v", n, waiting, reason)
	}
	return nil
}

// TestMapCounters: after random records, remote entries, applies that fail,
// lookups and retries the counters and queues are what a recount finds.
func TestMapCounters(t *testing.T) {
	for seed := range seed.Range(24) {
		dice := rand.New(rand.NewPCG(seed, 2))
		options := Options{SendOnly: seed%4 == 2}
		switch {
		case seed%4 == 3:
			options.Updates, options.Deletes = FateUndo, FateUndo
		case seed%3 == 1:
			options.Deletes = FateStay
		case seed%3 == 2:
			options.Updates = FateStay
		}
		m := newMap(options)
		const keys = 2 * pageKeys
		kernel := map[string][]byte{}
		now := int64(time.Hour)
		random := func() (key []byte, c Content) {
			key = number(dice.IntN(keys))
			if dice.IntN(3) > 0 {
				c = Content{true, number(dice.IntN(3))}
			}
			return key, c
		}
		for step := range 6000 {
			now += int64(dice.IntN(10)) * int64(time.Millisecond)
			switch key, c := random(); dice.IntN(10) {
			case 0, 1, 2:
				kind := mapwatch.Updated
				delete(kernel, string(key))
				if !c.Present {
					kind = mapwatch.Deleted
				} else {
					kernel[string(key)] = c.Value
				}
				if dice.IntN(8) == 0 {
					kind, c.Value = mapwatch.Touched, nil
				}
				at := now - int64(dice.IntN(30))*int64(time.Millisecond)
				m.Record(mapwatch.Change{Kind: kind, Key: key, Value: c.Value, Captured: at, CPU: uint32(dice.IntN(2))}, at, now)
			case 3, 4, 5:
				e := crdt.Entry{Key: key, Value: c.Value, Deleted: !c.Present,
					Version: crdt.Version{Time: crdt.Timestamp{Wall: now + int64(dice.IntN(100)-50)*int64(time.Millisecond)}, Member: "other"}}
				if _, _, err := m.Receive(e, "other", false, now); err != nil {
					t.Fatal(err)
				}
			case 6, 7:
				m.takeWrites(1 + dice.IntN(20))
				for i := range m.out.Write {
					if op := &m.out.Write[i]; dice.IntN(3) == 0 {
						op.Err = mapwatch.ErrFull
					} else if op.Delete {
						delete(kernel, string(op.Key))
					} else {
						kernel[string(op.Key)] = slices.Clone(op.Value)
					}
				}
				m.Written(now, now+1000, now)
			case 8:
				for _, key := range m.Unsettled.DueLookups(50, now) {
					v, ok := kernel[key]
					m.Unsettled.LookedUp(key, Content{ok, v}.Clone(), now)
				}
				m.Settle(now+1, now+1, asItIs)
			case 9:
				m.Backlog.Retry(10, now)
				if dice.IntN(10) == 0 {
					m.keys.forget(now - int64(time.Second))
				}
			}
			if step%10 == 0 {
				if err := m.recount(); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, step, err)
				}
			}
		}
	}
}

// TestRetryTurns: entries that the kernel goes on refusing are all looked at
// again in turn, a limited number at a time.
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

// TestRetryAtOnce: a new element for a full map is written after one lookup, unless a program has inserted
// the key.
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

// TestNoAllocations: in the steady state a record, and a remote entry with its
// write, allocate nothing.
func TestNoAllocations(t *testing.T) {
	const entries = 1024
	m, keys, values := filledMap(entries)
	now := int64(2 * time.Hour)
	all := func(each func(key, value []byte)) func() {
		return func() {
			now += int64(time.Second)
			for i := range entries {
				each(keys[i*benchKey:][:benchKey], values[i*benchValue:][:benchValue])
			}
			m.Ready(0)
		}
	}
	records := all(func(key, value []byte) {
		if _, won := m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: key, Value: value, Captured: now, Context: 1}, now, now); !won {
			t.Fatal("the record lost")
		}
	})
	remotes := all(func(key, value []byte) {
		value[20]++
		m.merge(key, value, now, now)
	})
	for what, run := range map[string]func(){"records": records, "remote entries": func() { remotes(); m.write(now, now) }} {
		m, keys, values = filledMap(entries)
		if n := testing.AllocsPerRun(5, run); n > 0 { // it runs once before it counts
			t.Errorf("%s: %v allocations for %d entries", what, n, entries)
		}
	}
}
