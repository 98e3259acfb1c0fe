package reconcile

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
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/seed"
)

// twinKeys is how many keys the twins have. With so few, most keys are in doubt at some time.
const twinKeys = 12

// twin is a plain Map with a kernel map. One twin takes the shortcuts, and the other does not.
type twin struct {
	*Map
	shortcuts bool
	joining   bool // The sender of all entries is joining.
	kernel    map[string]Content
	log       strings.Builder // log has all that the Map has asked for.
	taken     int             // This many changes and entries have taken a shortcut.
}

func newTwin(shortcuts bool, hashes maphash.Seed) *twin {
	m := New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: 100}, Options{}, "self", crdt.NewClock(time.Hour), hashes)
	m.hasOptions = !shortcuts
	m.Lags.Begin(0)
	return &twin{Map: m, shortcuts: shortcuts, kernel: make(map[string]Content)}
}

func (w *twin) record(changes []mapwatch.Change, now int64) {
	for len(changes) > 0 {
		if w.shortcuts {
			w.Prefetch(len(changes), func(i int) []byte { return changes[i].Key })
			n := w.RecordPlain(changes, asItIs, now)
			if w.taken, changes = w.taken+n, changes[n:]; len(changes) == 0 {
				return
			}
		}
		w.Record(changes[0], changes[0].Captured, now)
		changes = changes[1:]
	}
}

// receivePlain returns the entries from the first one that is in doubt.
func (w *twin) receivePlain(entries []crdt.Entry, now int64) []crdt.Entry {
	w.Prefetch(len(entries), func(i int) []byte { return entries[i].Key })
	n := w.ReceivePlain(entries, "other", w.joining, now)
	w.taken += n
	return entries[n:]
}

func (w *twin) receive(entries []crdt.Entry, now int64) {
	for ; len(entries) > 0; entries = entries[1:] {
		if w.shortcuts {
			if entries = w.receivePlain(entries, now); len(entries) == 0 {
				return
			}
		}
		if w.Stamps.clock.Observe(entries[0].Version.Time, now) == nil {
			_, _, err := w.Receive(entries[0], "other", w.joining, now)
			if err != nil {
				fmt.Fprintln(&w.log, err)
			}
		}
	}
}

// carryOut carries out all that the Map asks for. The kernel refuses the key refused. The twin with
// shortcuts merges the first of the entries next during the first write, and carryOut returns the
// others.
func (w *twin) carryOut(refused int, next []crdt.Entry, now int64) (left []crdt.Entry) {
	for r, more := w.Ready(math.MaxInt); more; r, more = w.Ready(math.MaxInt) {
		if len(r.Found) > 0 {
			var lookups [][]Content
			for _, key := range r.Found {
				lookups = append(lookups, []Content{w.kernel[key]})
			}
			w.ConfirmFound(lookups, now, asItIs)
			continue
		}
		for _, slot := range r.Lookup {
			e, _ := w.Store.At(slot)
			w.Confirm(slot, w.kernel[string(e.Key)], now)
		}
		overlaps := len(r.Write) > 0 && len(next) > 0
		if overlaps && w.shortcuts {
			next = w.receivePlain(next, now)
		}
		fmt.Fprintf(&w.log, "%v\n", r)
		for i := range r.Write {
			op := &r.Write[i]
			if string(op.Key) == string(number(refused)) {
				op.Err = mapwatch.ErrFull
			} else {
				op.Missing = op.Delete && !w.kernel[string(op.Key)].Present
				w.kernel[string(op.Key)] = Content{!op.Delete, op.Value}.Clone()
			}
		}
		if len(r.Write) > 0 {
			w.Written(now, now+1, now+1)
		}
		if overlaps {
			break
		}
	}
	return next
}

func (w *twin) lookUp(now int64) {
	keys := w.Unsettled.DueLookups(math.MaxInt, now)
	slices.Sort(keys)
	for _, key := range keys {
		w.Unsettled.LookedUp(key, w.kernel[key], now)
	}
}

// state describes all that the Map knows.
func (w *twin) state() string {
	var b strings.Builder
	fmt.Fprintln(&b, w.Store.Digest(), w.Store.Refused(), w.Counters, w.Lags, w.Stamps.clock.Last(), w.Conns.latestUse())
	fmt.Fprintln(&b, w.keys.waiting, w.keys.failed, w.Backlog.tries, w.Standby.hadActive, w.Conns.Preexisting.othersWrite, w.Conns.Overrides.unreported)
	for i := range twinKeys {
		if slot, known := w.Store.Find(number(i)); known {
			fmt.Fprintln(&b, i, w.keys.recent(slot), w.keys.cell(slot), w.keys.alsoPreexisting(slot))
		}
		if u := w.Unsettled.find(number(i)); u != nil {
			fmt.Fprintln(&b, i, u.due, u.lookup, u.scanned, u.scan, u.removedBy, u.crossed, u.older)
		}
		fmt.Fprintln(&b, w.kernel[string(number(i))])
	}
	return b.String() + w.log.String()
}

// twinStory makes random events, at times that grow.
type twinStory struct {
	*rand.Rand
	now int64
}

func (s *twinStory) content() Content {
	if s.IntN(3) == 0 {
		return Content{}
	}
	return Content{true, number(s.IntN(3))}
}

// soon returns a time near the present, on a grid so that times are often equal.
func (s *twinStory) soon() int64 { return s.now + int64(s.IntN(12)-8)*int64(time.Millisecond) }

func (s *twinStory) changes() (changes []mapwatch.Change) {
	for range 1 + s.IntN(5) {
		c := s.content()
		change := mapwatch.Change{Kind: mapwatch.Updated, Key: number(s.IntN(twinKeys)), Value: c.Value, Captured: min(s.now, s.soon()), Context: mapwatch.Context(s.IntN(3))}
		if !c.Present {
			change.Kind = mapwatch.Deleted
		}
		if s.IntN(40) == 0 {
			change.Kind = mapwatch.Touched
		}
		changes = append(changes, change)
	}
	return changes
}

// entries returns entries of other members: mostly ordinary ones, but also those that only the
// general path may take.
func (s *twinStory) entries(store *crdt.Store) (entries []crdt.Entry) {
	for range 1 + s.IntN(5) {
		c := s.content()
		e := crdt.Entry{Key: number(s.IntN(twinKeys)), Value: c.Value, Deleted: !c.Present, Version: crdt.Version{Time: crdt.Timestamp{Wall: s.soon()}, Member: "other"}}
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

// TestShortcutsAgree passes the same random events to two Maps, of which one takes the shortcuts
// for plain maps. Both must ask for the same and know the same after each event. That includes
// merges during a write, for which the other twin waits until Written.
func TestShortcutsAgree(t *testing.T) {
	taken, events := 0, 0
	for seed := range seed.Range(150) {
		s, hashes := twinStory{rand.New(rand.NewPCG(seed, 1)), int64(time.Hour)}, maphash.MakeSeed()
		short, long := newTwin(true, hashes), newTwin(false, hashes)
		both := func(f func(*twin)) { f(short); f(long) }
		imported := s.IntN(4)
		both(func(w *twin) {
			w.joining = seed%3 == 0
			for i := range imported {
				w.kernel[string(number(i))] = Content{true, number(1)}
				w.Scanned(w.BeginScan(s.now, nil, false), number(i), number(1), 1, true, s.now, s.now)
			}
		})
		for step := range 150 {
			s.now += int64(s.IntN(8)) * int64(time.Millisecond)
			refused := s.IntN(8 * twinKeys)
			if seed%2 == 0 { // Some entries are late, and a program makes a write that no record reports.
				read, key, c := s.soon(), string(number(s.IntN(4*twinKeys))), s.content()
				both(func(w *twin) { w.SetLastRead(read); w.kernel[key] = c })
			}
			switch s.IntN(10) {
			case 0, 1, 2:
				changes := s.changes()
				both(func(w *twin) {
					for _, c := range changes {
						w.kernel[string(c.Key)] = Content{c.Value != nil, c.Value}
					}
					w.record(changes, s.now)
				})
				events += len(changes)
			case 3, 4, 5:
				first, next := s.entries(long.Store), s.entries(long.Store)
				both(func(w *twin) {
					w.receive(first, s.now)
					w.receive(w.carryOut(refused, next, s.now), s.now)
				})
				events += len(first) + len(next)
			case 6, 7, 8:
				watermark := max(long.Unsettled.watermark, s.now-int64(s.IntN(3))*int64(time.Millisecond))
				both(func(w *twin) {
					w.Backlog.Retry(1, s.now)
					w.lookUp(s.now)
					w.Settle(watermark, s.now, asItIs)
				})
			case 9:
				floor := s.now - int64(s.IntN(100))*int64(time.Millisecond)
				both(func(w *twin) {
					w.Forget(floor, s.now)
					w.Store.Progress().Learn(crdt.Report{Marks: []crdt.Mark{{Member: "other", Has: floor}}}, true, s.now)
					w.Store.RaiseFloor(floor, w.Busy)
				})
			}
			both(func(w *twin) { w.carryOut(refused, nil, s.now) })
			if got, want := short.state(), long.state(); got != want {
				t.Fatalf("seed %d, step %d: with the shortcuts\n%s\nwithout them\n%s", seed, step, got, want)
			}
			both(func(w *twin) { w.log.Reset() })
		}
		taken += short.taken
	}
	if taken < events/4 || taken > events*9/10 {
		t.Errorf("%d of %d changes and entries took a shortcut, so one of the two ways was hardly tested", taken, events)
	}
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
			key, c := string(number(s.IntN(twinKeys))), s.content()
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
			var findings [2]Findings
			for i, w := range []*twin{short, long} {
				scan := w.BeginScan(s.now, &findings[i], false)
				w.Scanned(scan, keys, values, len(keys)/8, false, s.now, s.now)
				for !w.Unseen(scan, s.now) {
				}
				queued := w.Unsettled.Len()
				w.carryOut(-1, nil, s.now)
				if w.shortcuts && (queued > 0 || w.Unsettled.Len() > 1) {
					t.Fatalf("seed %d, step %d: %d and then %d keys were queued", seed, step, queued, w.Unsettled.Len())
				}
				w.lookUp(s.now + lookupDelay)
				w.Settle(s.now+lookupDelay+1, s.now, asItIs)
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
	w.receive([]crdt.Entry{remoteEntry(1, 10)}, 10)
	if left := w.carryOut(1, []crdt.Entry{remoteEntry(2, 10)}, 10); len(left) > 0 {
		t.Fatal("the second entry was not merged during the write")
	}
	refused, _ := w.Store.Find(number(1))
	e, _ := w.Store.At(refused)
	if r, _ := w.Ready(math.MaxInt); len(r.Write) != 1 || !slices.Contains(r.Save, refused) || !w.Backlog.Standing(refused, e).Waiting {
		t.Errorf("the refused entry in slot %d is not saved as waiting: %+v", refused, r)
	}
}
