package conformance

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// windowFollowsTwin adds to random counters, while a program overwrites and deletes elements.
func windowFollowsTwin(t *testing.T, s Subject) {
	const keys, rounds = 8, 500
	random := rand.New(rand.NewPCG(s.Seed, 0))
	p, m := s.create(t, 4, 24, keys)
	w, err := unwrap(m).Window(mapwatch.Counter{At: 0, Bytes: 8}, []mapwatch.Counter{{At: 8, Bytes: 8}, {At: 20, Bytes: 4}}, layout.Layout{})
	if unwrap(m).InPlace(layout.Layout{}) != nil { // a trie; before Linux 5.19, also a per-CPU map
		wantError(t, "for this type of map", err, mapwatch.ErrUnsupported)
		return
	}
	must(t, err)
	defer w.Close()
	cpus := max(m.Shape().CPUs, 1)
	type value struct{ since, packets, bytes uint64 }
	twin := make([][]value, keys) // of each element, by CPU
	for i := range twin {
		if s.isArray() {
			twin[i] = make([]value, cpus)
		}
	}
	for range rounds {
		i := random.IntN(keys / 2) // so that an LRU map evicts nothing
		key := s.key(4, i)
		switch random.IntN(4) {
		case 0:
			v := value{random.Uint64(), random.Uint64N(5), uint64(random.Uint32())}
			bytes := binary.NativeEndian.AppendUint64(nil, v.since)
			bytes = append(binary.NativeEndian.AppendUint64(bytes, v.packets), 7, 7, 7, 7)
			must(t, p.Update(key, binary.NativeEndian.AppendUint32(bytes, uint32(v.bytes))))
			twin[i] = slices.Repeat([]value{v}, cpus)
		case 1:
			if !s.isArray() && twin[i] != nil {
				must(t, p.Delete(key))
				twin[i] = nil
			}
		default:
			cpu := random.IntN(cpus)
			add := []uint64{random.Uint64N(3), uint64(random.Uint32())}
			if random.IntN(2) == 0 { // In an LRU map, an operation that adds nothing takes another path.
				clear(add)
			}
			op := []mapwatch.WindowOp{{Key: key, CPU: cpu, Add: add, Counts: make([]uint64, 2)}}
			if twin[i] != nil { // any window, the running one, or another
				op[0].Only = []uint64{0, twin[i][cpu].since, twin[i][cpu].since + 1}[random.IntN(3)]
			}
			w.Add(op)
			if twin[i] == nil {
				wantError(t, "for an element that is not there", op[0].Err, mapwatch.ErrNotFound)
				continue
			}
			must(t, op[0].Err)
			v := &twin[i][cpu]
			if got := (value{op[0].Since, op[0].Counts[0], op[0].Counts[1]}); got != *v {
				t.Fatalf("element %d of CPU %d had %d, want %d", i, cpu, got, *v)
			}
			if op[0].Only == 0 || op[0].Only == v.since {
				v.packets += add[0]
				v.bytes = uint64(uint32(v.bytes + add[1]))
			}
		}
	}

	// A number that only grows is its own beginning.
	number := mapwatch.Counter{At: 20, Bytes: 4}
	grows, err := unwrap(m).Window(number, []mapwatch.Counter{number}, layout.Layout{})
	must(t, err)
	defer grows.Close()
	must(t, p.Update(s.key(4, 1), make([]byte, 24)))
	for _, was := range []uint64{0, 5} {
		op := []mapwatch.WindowOp{{Key: s.key(4, 1), Add: []uint64{5}, Counts: make([]uint64, 1)}}
		grows.Add(op)
		must(t, op[0].Err)
		if op[0].Counts[0] != was || op[0].Since != was {
			t.Fatalf("the number was %d since %d, want %d", op[0].Counts[0], op[0].Since, was)
		}
	}

	p.Freeze(t)
	op := []mapwatch.WindowOp{{Key: s.key(4, 1), Add: make([]uint64, 2), Counts: make([]uint64, 2)}}
	w.Add(op)
	wantError(t, "in a frozen map", op[0].Err, mapwatch.ErrFrozen)
}
