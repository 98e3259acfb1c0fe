package conformance

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// tallyFollowsTwin compares random exchanges with plain sums, while a program adds, overwrites and
// deletes, and the Tally is opened again.
func tallyFollowsTwin(t *testing.T, s Subject) {
	const keys, rounds = 8, 1000
	random := rand.New(rand.NewPCG(s.Seed, 0))
	p, m := s.create(t, 4, 16, keys)
	m = unwrap(m)
	shape := m.Shape()
	cpus := max(shape.CPUs, 1) // each has a counter, and their sum counts
	open := func() mapwatch.Tally {
		tally, err := m.Tally([]mapwatch.Counter{{At: 0, Bytes: 8}, {At: 12, Bytes: 4}}, layout.Layout{})
		if m.InPlace(layout.Layout{}) != nil { // a trie; before Linux 5.19, also a per-CPU map
			wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
			return nil
		}
		must(t, err)
		t.Cleanup(func() { tally.Close() })
		return tally
	}
	tally := open()
	if tally == nil {
		return
	}
	author := tally.Author()
	type element struct {
		there bool // an array has all
		known bool
		sum   [2]uint64
		given [2]uint64 // by other hosts
	}
	var twin [keys]element
	for range rounds {
		i := random.IntN(keys)
		key, e := s.key(4, i), &twin[i]
		e.there = e.there || s.isArray()
		switch random.IntN(6) {
		case 0, 1: // a program adds or sets
			e.there = true
			each := [2]uint64{random.Uint64N(5), uint64(random.Uint32())}
			value := binary.NativeEndian.AppendUint64(nil, each[0])
			value = append(value, 7, 7, 7, 7)
			must(t, p.Update(key, binary.NativeEndian.AppendUint32(value, uint32(each[1]))))
			e.sum = [2]uint64{each[0] * uint64(cpus), each[1] * uint64(cpus)}
		case 2:
			if s.isHash() && e.there {
				must(t, p.Delete(key))
				must(t, tally.Forget(key))
				*e = element{}
			}
		case 3:
			tally = open()
			if tally.Author() != author {
				t.Fatal("it has forgotten its notes")
			}
		default:
			others, base := [2]uint64{random.Uint64(), random.Uint64()}, [2]uint64{random.Uint64N(3), random.Uint64N(3)}
			op := []mapwatch.TallyOp{{Key: key, Others: others[:], Own: base[:]}}
			before := base
			tally.Exchange(op)
			if !e.there {
				wantError(t, "for an element that is not there", op[0].Err, mapwatch.ErrNotFound)
				continue
			}
			must(t, op[0].Err)
			for c := range e.sum {
				e.sum[c] += others[c] - e.given[c]
				if !e.known {
					e.sum[c] += before[c]
				}
				e.given[c] = others[c]
			}
			e.known = true
			if own := op[0].Own; own[0] != e.sum[0]-others[0] || own[1] != uint64(uint32(e.sum[1]-others[1])) {
				t.Fatalf("element %d: programs have added %d, want %d and %d", i, own, e.sum[0]-others[0], uint32(e.sum[1]-others[1]))
			}
		}
	}
	for i, e := range twin {
		value, err := m.Lookup(s.key(4, i))
		if errors.Is(err, mapwatch.ErrNotFound) {
			value, err = make([]byte, shape.ElementBytes()), nil
		}
		must(t, err)
		var got [2]uint64
		for cpu := range cpus {
			got[0] += binary.NativeEndian.Uint64(shape.Slot(value, cpu))
			got[1] += uint64(binary.NativeEndian.Uint32(shape.Slot(value, cpu)[12:]))
		}
		if got[0] != e.sum[0] || uint32(got[1]) != uint32(e.sum[1]) {
			t.Errorf("element %d is %x, want %d and %d", i, value, e.sum[0], uint32(e.sum[1]))
		}
	}
	p.Freeze(t)
	op := []mapwatch.TallyOp{{Key: s.key(4, 1), Others: make([]uint64, 2), Own: make([]uint64, 2)}}
	tally.Exchange(op)
	wantError(t, "in a frozen map", op[0].Err, mapwatch.ErrFrozen)
}

// tallyChecks follows one element with a rising counter of each size through the mismatches of a
// TallyOp with a mark.
func tallyChecks(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 16, 8)
	m = unwrap(m)
	tally, err := m.Tally([]mapwatch.Counter{{At: 0, Bytes: 8}, {At: 12, Bytes: 4}}, layout.Layout{})
	if m.InPlace(layout.Layout{}) != nil {
		wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
		return
	}
	must(t, err)
	defer tally.Close()
	key, cpus := s.key(4, 1), uint64(max(m.Shape().CPUs, 1))
	write := func(each uint64) {
		value := binary.NativeEndian.AppendUint64(nil, each)
		must(t, p.Update(key, binary.NativeEndian.AppendUint32(append(value, 7, 7, 7, 7), uint32(each))))
	}
	both := func(n uint64) []uint64 { return []uint64{n, n} }
	exchange := func(what string, op mapwatch.TallyOp, own uint64, want *mapwatch.TallyMismatch) {
		t.Helper()
		op.Key, op.Rising = key, 0b11
		ops := []mapwatch.TallyOp{op}
		tally.Exchange(ops)
		got, _ := errors.AsType[*mapwatch.TallyMismatch](ops[0].Err)
		if !reflect.DeepEqual(got, want) || want == nil && (ops[0].Err != nil || !slices.Equal(ops[0].Own, both(own))) {
			t.Fatalf("%s: own is %d, the mismatch %#v, the error %v; want %d and %#v", what, ops[0].Own, got, ops[0].Err, own, want)
		}
	}
	holds := func(what string, mark uint32, others, found uint64) {
		t.Helper()
		exchange(what, mapwatch.TallyOp{Mark: 99, Others: both(1), Own: both(0)}, 0, &mapwatch.TallyMismatch{Mark: mark, Others: both(others), Found: both(found)})
	}

	write(5)
	holds("a new element", 0, 0, 5*cpus)
	write(6)
	exchange("a resolution", mapwatch.TallyOp{Mark: 2, Others: both(1000), Own: both(0), Found: both(5 * cpus)}, cpus, nil)
	holds("after the resolution", 2, 1000, 1000+cpus)
	exchange("the same mark", mapwatch.TallyOp{Mark: 2, Others: both(2000), Own: both(cpus)}, cpus, nil)
	write(1)
	exchange("a reset", mapwatch.TallyOp{Mark: 2, Others: both(3000), Own: both(cpus)}, 0, &mapwatch.TallyMismatch{Mark: 2, Others: both(2000), Found: both(cpus)})
	exchange("a reset since the mismatch", mapwatch.TallyOp{Mark: 3, Others: both(0), Own: both(0), Found: both(2000)}, 0, nil)
	holds("after both resets", 3, 0, 0)
	write(4)
	exchange("read only", mapwatch.TallyOp{Mark: 4, ReadOnly: true, Others: both(500), Own: both(0), Found: both(4 * cpus)}, 0, nil)
	holds("after the read", 4, 4*cpus, 4*cpus)
	exchange("no mark", mapwatch.TallyOp{Others: both(9), Own: both(0)}, 0, nil)
	holds("without a mark", 1, 9, 9)
}

// tallyChangesCounters adds, redeclares and removes counters of a map that has notes.
func tallyChangesCounters(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 16, 8)
	m = unwrap(m)
	first, second := mapwatch.Counter{At: 0, Bytes: 8}, mapwatch.Counter{At: 8, Bytes: 8}
	earlier, err := m.Tally([]mapwatch.Counter{second}, layout.Layout{})
	if m.InPlace(layout.Layout{}) != nil {
		wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
		return
	}
	must(t, err)
	defer earlier.Close()
	open := func(counters ...mapwatch.Counter) mapwatch.Tally {
		tally, err := m.Tally(counters, layout.Layout{})
		must(t, err)
		t.Cleanup(func() { tally.Close() })
		if tally.Author() != earlier.Author() {
			t.Error("the author has changed")
		}
		return tally
	}
	// exchange gives the element these counts of other hosts, and returns the mismatch that it had to resolve.
	exchange := func(tally mapwatch.Tally, others ...uint64) *mapwatch.TallyMismatch {
		ops := []mapwatch.TallyOp{{Key: s.key(4, 1), Mark: 7, Others: others, Own: make([]uint64, len(others))}}
		tally.Exchange(ops)
		found, is := errors.AsType[*mapwatch.TallyMismatch](ops[0].Err)
		if is {
			ops[0].Found = found.Found
			tally.Exchange(ops)
		}
		must(t, ops[0].Err)
		return found
	}
	want := func(when string, got, want *mapwatch.TallyMismatch) {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s, the mismatch is %#v, want %#v", when, got, want)
		}
	}
	wantNoted := func(when string, tally mapwatch.Tally, counters uint16, found bool) {
		if gotCounters, gotFound := tally.Noted(); gotCounters != counters || gotFound != found {
			t.Errorf("%s, Noted returns %b and %v, want %b and %v", when, gotCounters, gotFound, counters, found)
		}
	}
	wantNoted("before any exchange", open(second), 0, false)
	must(t, p.Update(s.key(4, 1), make([]byte, 16)))
	exchange(earlier, 100)
	wantNoted("after an exchange", open(second), 1, true)
	both := open(first, second)
	wantNoted("with a further counter", both, 2, true)
	want("beside a Tally that is only open", exchange(earlier, 110), nil)
	want("with a further counter", exchange(both, 5, 120), &mapwatch.TallyMismatch{Mark: 7, Others: []uint64{0, 110}, Found: []uint64{0, 110}, Unnoted: 1})
	want("in the next process", exchange(open(first, second), 5, 120), nil)
	both.Redeclare(2)
	want("after Redeclare", exchange(both, 6, 130), &mapwatch.TallyMismatch{Mark: 7, Others: []uint64{5, 0}, Found: []uint64{5, 120}, Unnoted: 2})
	want("with the first counter only", exchange(open(first), 6), nil)
	want("with the counter of the beginning", exchange(open(second), 130), &mapwatch.TallyMismatch{Mark: 7, Others: []uint64{0}, Found: []uint64{130}, Unnoted: 1})
	must(t, m.VoidNotes())
	must(t, m.VoidNotes())
	last := open(second)
	wantNoted("after VoidNotes", last, 0, true)
	want("after VoidNotes", exchange(last, 130), &mapwatch.TallyMismatch{Mark: 7, Others: []uint64{0}, Found: []uint64{130}, Unnoted: 1})
}

// tallyOfMostCounters has a real kernel verify the largest program.
func tallyOfMostCounters(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 8*mapwatch.CountersLimit, 8)
	m = unwrap(m)
	op := mapwatch.TallyOp{Key: s.key(4, 1), Own: make([]uint64, mapwatch.CountersLimit)}
	var counters []mapwatch.Counter
	for i := range mapwatch.CountersLimit {
		counters, op.Others = append(counters, mapwatch.Counter{At: 8 * i, Bytes: 4 << (i % 2)}), append(op.Others, uint64(i+1))
	}
	tally, err := m.Tally(counters, layout.Layout{})
	if m.InPlace(layout.Layout{}) != nil {
		wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
		return
	}
	must(t, err)
	defer tally.Close()
	must(t, p.Update(op.Key, make([]byte, 8*mapwatch.CountersLimit)))
	ops := []mapwatch.TallyOp{op, op}
	ops[1].Mark = 2
	tally.Exchange(ops[:1])
	tally.Exchange(ops[1:])
	if got, is := errors.AsType[*mapwatch.TallyMismatch](ops[1].Err); !is || !slices.Equal(got.Found, op.Others) {
		t.Errorf("the element has %#v (%v, %v), want %d", got, ops[0].Err, ops[1].Err, op.Others)
	}
}

// tallyOutlastsEvictions passes many more keys through an LRU map than there is space for notes, and
// never calls Forget. A busy element must keep its note, and the oldest notes must be gone.
func tallyOutlastsEvictions(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 8, 8)
	m = unwrap(m)
	capacity := m.Shape().MaxEntries
	tally, err := m.Tally([]mapwatch.Counter{{Bytes: 8}}, layout.Layout{})
	if m.InPlace(layout.Layout{}) != nil {
		wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
		return
	}
	must(t, err)
	defer tally.Close()
	// markOf inserts a key if necessary, and returns the mark of its note.
	markOf := func(i int) uint32 {
		_, err := m.Lookup(s.key(4, i))
		if err != nil {
			must(t, p.Update(s.key(4, i), make([]byte, 8)))
		}
		ops := []mapwatch.TallyOp{{Key: s.key(4, i), Mark: 99, Others: []uint64{0}, Own: []uint64{0}}}
		tally.Exchange(ops)
		mismatch, is := errors.AsType[*mapwatch.TallyMismatch](ops[0].Err)
		if !is {
			t.Fatalf("key %d: %v", i, ops[0].Err)
		}
		return mismatch.Mark
	}
	const busy, oldest = 0, 1
	for i := range 4 * capacity {
		must(t, p.Update(s.key(4, i), make([]byte, 8)))
		ops := []mapwatch.TallyOp{{Key: s.key(4, i), Others: []uint64{5}, Own: []uint64{0}}}
		tally.Exchange(ops)
		must(t, ops[0].Err)
		if markOf(busy) != 1 {
			t.Fatalf("after %d keys, the busy element has lost its note", i)
		}
	}
	// A few elements can stay in the list of a CPU that inserts no more.
	for i := oldest; markOf(i) != 0; i++ {
		if i == capacity {
			t.Fatal("the oldest keys still have their notes")
		}
	}
}
