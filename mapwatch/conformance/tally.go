package conformance

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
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
		if s.evicts() || m.InPlace(layout.Layout{}) != nil { // a trie; before Linux 5.19, also a per-CPU map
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
