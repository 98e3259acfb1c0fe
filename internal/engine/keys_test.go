package engine_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestKeyTable compares the table with Go maps under random operations.
func TestKeyTable(t *testing.T) {
	for seed := range seed.Range(20) {
		dice := rand.New(rand.NewPCG(seed, 1))
		values := maptest.New(policy.Options{}).Values
		table := engine.NewKeys()
		times, used, priors := map[crdt.Slot]int64{}, map[crdt.Slot]int64{}, map[crdt.Slot]engine.Fingerprint{}
		for now := int64(1); now < 5000; now++ {
			slot := crdt.Slot(dice.IntN(3 * slots.PageSize))
			switch dice.IntN(8) {
			case 0, 1, 2:
				table.SetSince(slot, now, now)
				times[slot], used[slot] = now, now
			case 3, 4:
				priors[slot] = values.Fingerprint(engine.Element(maptest.Number(dice.Int())))
				table.Wait(slot, priors[slot])
			case 5, 6:
				table.Synced(slot)
				delete(priors, slot)
			case 7:
				before := now - int64(dice.IntN(1000))
				if dice.IntN(100) == 0 {
					before = now + 1
				}
				table.Forget(before)
				for slot := range times {
					if table.History(slot) == (engine.History{}) {
						if used[slot] >= before {
							t.Fatalf("seed %d: slot %d was forgotten %d after its use", seed, slot, now-used[slot])
						}
						delete(times, slot)
					} else if before > now {
						t.Fatalf("seed %d: slot %d is remembered for ever", seed, slot)
					}
				}
			}
			if r := table.History(slot); r.Since != times[slot] {
				t.Fatalf("seed %d: slot %d has %d, want %d", seed, slot, r.Since, times[slot])
			}
			if table.Base(slot) != priors[slot] || table.Len() != len(priors) {
				t.Fatalf("seed %d: slot %d has %d, want %d; %d wait, want %d", seed, slot, table.Base(slot), priors[slot], table.Len(), len(priors))
			}
		}
	}
}

// recount compares the counters and queues that a Map maintains with a full count.
func recount(m *reconcile.Map) error {
	waiting, failed := 0, 0
	ready, stalled := m.Queues()
	for slot := range m.Store.Slots() {
		due, later := m.Keys.IsQueued(slot), m.IsPostponed(slot)
		if m.Keys.Is(slot, engine.Refused) {
			failed++
		}
		if m.Keys.Waits(slot) {
			waiting++
			if !m.Options.SendOnly && !due && !later {
				return fmt.Errorf("slot %d waits and nothing will write it", slot)
			}
		} else if due || m.Keys.Is(slot, engine.Refused) {
			return fmt.Errorf("slot %d has flags and does not wait", slot)
		}
		if due && ready[slot] == 0 || later != (stalled[slot] == 1) || stalled[slot] > 1 {
			return fmt.Errorf("slot %d is %d times ready and %d times stalled; its flags say %t and %t", slot, ready[slot], stalled[slot], due, later)
		}
	}
	if waiting != m.Keys.Len() || failed != m.Keys.CountClass(engine.Refused) {
		return fmt.Errorf("%d keys wait and %d failed; the counters say %d and %d", waiting, failed, m.Keys.Len(), m.Keys.CountClass(engine.Refused))
	}
	if n, reason := m.Backlog.Pending(); !m.Options.SendOnly && (n != waiting || (reason != nil) != (failed > 0)) || m.Options.SendOnly && n != 0 {
		return fmt.Errorf("%d of %d keys wait, because: %v", n, waiting, reason)
	}
	return nil
}

// TestMapCounters checks that the counters and queues match a full count after random records, remote entries, failed writes,
// lookups and retries.
func TestMapCounters(t *testing.T) {
	for seed := range seed.Range(24) {
		dice := rand.New(rand.NewPCG(seed, 2))
		options := policy.Options{SendOnly: seed%4 == 2}
		switch {
		case seed%4 == 3:
			options.Updates, options.Deletes = policy.FateUndo, policy.FateUndo
		case seed%3 == 1:
			options.Deletes = policy.FateStay
		case seed%3 == 2:
			options.Updates = policy.FateStay
		}
		m := maptest.New(options)
		const keys = 2 * slots.PageSize
		kernel := map[string][]byte{}
		now := int64(time.Hour)
		random := func() (key []byte, c engine.Content) {
			key = maptest.Number(dice.IntN(keys))
			if dice.IntN(3) > 0 {
				c = engine.Element(maptest.Number(dice.IntN(3)))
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
				m.Record(&mapwatch.Change{Kind: kind, Key: key, Value: c.Value, Captured: at, CPU: uint32(dice.IntN(2))}, at, now)
			case 3, 4, 5:
				e := crdt.Entry{Key: key, Value: c.Value, Deleted: !c.Present,
					Version: crdt.Version{Time: crdt.Timestamp{Wall: now + int64(dice.IntN(100)-50)*int64(time.Millisecond)}, Member: "other"}}
				if _, _, err := m.Receive(&e, "other", false, now); err != nil {
					t.Fatal(err)
				}
			case 6, 7:
				ops := maptest.Next(m, 1+dice.IntN(20)).Write
				for i := range ops {
					if op := &ops[i]; dice.IntN(3) == 0 {
						op.Err = mapwatch.ErrFull
					} else if op.Delete {
						delete(kernel, string(op.Key))
					} else {
						kernel[string(op.Key)] = slices.Clone(op.Value)
					}
				}
				if len(ops) > 0 {
					m.Written(now, now+1000, now)
				}
			case 8:
				for _, key := range m.DueLookups(50, now) {
					v, ok := kernel[key]
					maptest.LookedUp(m, key, now, engine.Content{Present: ok, Value: v}.Clone())
				}
				m.Settle(now+1, now+1, maptest.Wall)
			case 9:
				m.Retry(10, now)
				if dice.IntN(10) == 0 {
					m.Keys.Forget(now - int64(time.Second))
				}
			}
			if step%10 == 0 {
				if err := recount(m); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, step, err)
				}
			}
		}
	}
}
