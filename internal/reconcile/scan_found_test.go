package reconcile_test

import (
	"fmt"
	"hash/maphash"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
	"github.com/mapgossip/mapgossip/test/seed"
)

// twinKeys is how many keys the twins have. With so few, most keys are unsettled at some time.
const twinKeys = 12

// twin is a plain Map with a kernel map. One twin confirms at once what a scan finds, and the other queues it.
type twin struct {
	*reconcile.Map
	atOnce bool
	kernel map[string]engine.Content
	log    strings.Builder // log has all that the Map has asked for.
}

func newTwin(atOnce bool, hashes maphash.Seed) *twin {
	m := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: 100}, policy.Options{}, "self", crdt.NewClock(time.Hour), hashes)
	if !atOnce {
		m.QueueAllFound()
	}
	m.Lags.Begin(0)
	return &twin{Map: m, atOnce: atOnce, kernel: make(map[string]engine.Content)}
}

func (w *twin) receive(entries []crdt.Entry, now int64) {
	for _, e := range entries {
		if w.Stamps.Clock.Observe(e.Version.Time, now) != nil {
			continue
		}
		if _, _, err := w.Receive(&e, "other", false, now); err != nil {
			fmt.Fprintln(&w.log, err)
		}
	}
}

// carryOut carries out all that the Map asks for. The kernel refuses the key refused. It merges the entries
// next during the first write, and then returns.
func (w *twin) carryOut(refused int, next []crdt.Entry, now int64) {
	for r, more := w.Ready(math.MaxInt); more; r, more = w.Ready(math.MaxInt) {
		if len(r.Found) > 0 {
			var lookups [][]engine.Content
			for _, key := range r.Found {
				lookups = append(lookups, []engine.Content{w.kernel[key]})
			}
			w.ConfirmFound(lookups, now, maptest.Wall)
			continue
		}
		for _, slot := range r.Lookup {
			e, _ := w.Store.At(slot)
			w.Confirm(slot, []engine.Content{w.kernel[string(e.Key)]}, now)
		}
		overlaps := len(r.Write) > 0 && len(next) > 0
		if overlaps {
			w.receive(next, now)
		}
		fmt.Fprintf(&w.log, "%v\n", r)
		for i := range r.Write {
			op := &r.Write[i]
			if string(op.Key) == string(maptest.Number(refused)) {
				op.Err = mapwatch.ErrFull
			} else {
				op.Missing = op.Delete && !w.kernel[string(op.Key)].Present
				w.kernel[string(op.Key)] = engine.Content{Present: !op.Delete, Value: op.Value}.Clone()
			}
		}
		if len(r.Write) > 0 {
			w.Written(now, now+1, now+1)
		}
		if overlaps {
			return
		}
	}
}

func (w *twin) lookUp(now int64) {
	keys := w.DueLookups(math.MaxInt, now)
	slices.Sort(keys)
	for _, key := range keys {
		maptest.LookedUp(w.Map, key, now, w.kernel[key])
	}
}

// state describes all that the Map knows.
func (w *twin) state() string {
	var b strings.Builder
	fmt.Fprintln(&b, w.Store.Digest(), w.Store.Refused(), w.Counters, w.Lags, w.Stamps.Clock.Last(), w.Conns.Uses.Latest())
	fmt.Fprintln(&b, w.Keys.Len(), w.Keys.CountClass(engine.Refused), w.Retrying(), w.Standby.HadActive)
	for i := range twinKeys {
		if slot, known := w.Store.Find(maptest.Number(i)); known {
			fmt.Fprintln(&b, i, w.Keys.History(slot), w.Keys.Base(slot), w.Keys.Reason(slot), w.Keys.IsFresh(slot), w.IsPostponed(slot))
		}
		if u := w.Unsettled.Find(maptest.Number(i)); u != nil {
			fmt.Fprintln(&b, i, u.Lookup, u.Read, u.ReadAt, u.Removed, u.Older)
		}
		fmt.Fprintln(&b, w.kernel[string(maptest.Number(i))])
	}
	return b.String() + w.log.String()
}

// twinStory makes random events, at times that grow.
type twinStory struct {
	*rand.Rand
	now int64
}

func (s *twinStory) content() engine.Content {
	if s.IntN(3) == 0 {
		return engine.Content{}
	}
	return engine.Element(maptest.Number(s.IntN(3)))
}

// soon returns a time near the present, on a grid so that times are often equal.
func (s *twinStory) soon() int64 { return s.now + int64(s.IntN(12)-8)*int64(time.Millisecond) }

// entries returns entries of other members: mostly ordinary ones, but also odd ones.
func (s *twinStory) entries(store *crdt.Store) (entries []crdt.Entry) {
	for range 1 + s.IntN(5) {
		c := s.content()
		e := crdt.Entry{Key: maptest.Number(s.IntN(twinKeys)), Value: c.Value, Deleted: !c.Present, Version: crdt.Version{Time: crdt.Timestamp{Wall: s.soon()}, Member: "other"}}
		switch cur, known := store.Get(e.Key); s.IntN(20) {
		case 0:
			e.Version.Member = "self"
		case 1:
			e.Version.Member = "third"
		case 2:
			e.Version.Time.Wall = 0
		case 9:
			e.Version.Time = crdt.PreexistingAt(e.Version.Time.Wall)
		case 3:
			e.Version.Time.Wall += int64(2 * time.Hour)
		case 4:
			e.Version.Time.Wall -= int64(time.Second)
		case 5:
			e.Value = append(e.Value, 0)
		case 6, 7:
			if known {
				e.Version = cur.Version
			}
		case 8:
			if known {
				e.Version = cur.Version.ByProxy()
			}
		}
		entries = append(entries, e)
	}
	return entries
}

// TestFoundKeysAgree scans a map without hooks, whose programs keep changing it. Confirming the
// differences at once must end as queueing them in Unsettled does, if the lookups read the same.
func TestFoundKeysAgree(t *testing.T) {
	for seed := range seed.Range(100) {
		s, hashes := twinStory{rand.New(rand.NewPCG(seed, 2)), int64(time.Hour)}, maphash.MakeSeed()
		short, long := newTwin(true, hashes), newTwin(false, hashes)
		both := func(f func(*twin)) { f(short); f(long) }
		both(func(w *twin) { w.NoRecords = true })
		write := func() {
			key, c := string(maptest.Number(s.IntN(twinKeys))), s.content()
			both(func(w *twin) { w.kernel[key] = c })
		}
		for step := range 40 {
			s.now += int64(20 * time.Millisecond)
			entries := s.entries(long.Store)
			both(func(w *twin) { w.receive(entries, s.now-2); w.carryOut(-1, nil, s.now-2) })
			for range s.IntN(6) {
				write()
			}
			var keys, values []byte
			for _, key := range slices.Sorted(maps.Keys(long.kernel)) {
				if c := long.kernel[key]; c.Present {
					keys, values = append(keys, key...), append(values, c.Value...)
				}
			}
			write() // The lookup of this key may disagree with the scan.
			var findings [2]reconcile.Findings
			for i, w := range []*twin{short, long} {
				scan := w.BeginScan(s.now, &findings[i], false)
				w.Scanned(scan, keys, values, len(keys)/8, false, s.now, s.now)
				for !w.Unseen(scan, s.now) {
				}
				queued := w.Unsettled.Len()
				w.carryOut(-1, nil, s.now)
				if w.atOnce && (queued > 0 || w.Unsettled.Len() > 1) {
					t.Fatalf("seed %d, step %d: %d and then %d keys were queued", seed, step, queued, w.Unsettled.Len())
				}
				w.lookUp(s.now + engine.LookupDelay)
				w.Settle(s.now+engine.LookupDelay+1, s.now, maptest.Wall)
				w.carryOut(-1, nil, s.now)
				w.log.Reset() // The keys are settled in another order.
			}
			if got, want := short.state()+fmt.Sprint(findings[0]), long.state()+fmt.Sprint(findings[1]); got != want {
				t.Fatalf("seed %d, step %d: at once\n%s\nqueued\n%s", seed, step, got, want)
			}
		}
	}
}

// TestRefusalIsSavedBeforeNextWrite covers a write that the kernel refuses while the next entry is
// merged. Saving that next entry also marks all saved entries as written. If the refusal were saved
// only later, a run after a kill would take the missing element for a program's delete.
func TestRefusalIsSavedBeforeNextWrite(t *testing.T) {
	w := newTwin(true, maphash.MakeSeed())
	w.receive([]crdt.Entry{maptest.RemoteEntry(1, 10)}, 10)
	w.carryOut(1, []crdt.Entry{maptest.RemoteEntry(2, 10)}, 10)
	refused, _ := w.Store.Find(maptest.Number(1))
	e, _ := w.Store.At(refused)
	if r, _ := w.Ready(math.MaxInt); len(r.Write) != 1 || !slices.Contains(r.Save, refused) || !w.Start.Standing(refused, e).Waiting {
		t.Errorf("the refused entry in slot %d is not saved as waiting: %+v", refused, r)
	}
}
