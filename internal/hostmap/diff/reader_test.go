package diff

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/seed"
)

func word(n uint64) []byte { return binary.LittleEndian.AppendUint64(nil, n) }

// lowHalf is the state in a value. The other half stands for a time.
func lowHalf(value []byte) []byte { return value[:4] }

// table imitates a preallocated hash map: an update takes a free element, and a freed element keeps
// its key and value.
type table struct {
	elements     []element
	at           map[uint64]int
	free         []int
	hasMemory    bool
	memoryErr    error
	beforePage   func()
	beforeLookup func()
	lookups      int
}

type element struct{ Link, Key, Value uint64 }

func newTable(size int, hasMemory bool) *table {
	m := &table{elements: make([]element, size), at: make(map[uint64]int), hasMemory: hasMemory, beforePage: func() {}, beforeLookup: func() {}}
	for i := range size {
		m.free = append(m.free, i)
	}
	return m
}

func (m *table) update(key, value uint64) {
	i := m.free[len(m.free)-1]
	m.free = m.free[:len(m.free)-1]
	m.delete(key)
	m.elements[i], m.at[key] = element{1, key, value}, i
}

func (m *table) delete(key uint64) {
	if i, has := m.at[key]; has {
		m.elements[i].Link, m.free = 0, append(m.free, i)
		delete(m.at, key)
	}
}

func (m *table) poke(key, value uint64) {
	if i, has := m.at[key]; has {
		m.elements[i].Value = value
	}
}

func (m *table) Shape() mapwatch.Shape { return mapwatch.Shape{KeyBytes: 8, ValueBytes: 8} }
func (m *table) ScansMemory() bool     { return m.hasMemory }

// Scan orders the four keys of a bucket by their elements, so that an update can reorder them.
func (m *table) Scan(_ context.Context, fn func(keys, values []byte, n int) error) error {
	rank := func(key uint64) int { return int(key/4)*len(m.elements) + m.at[key] }
	for _, key := range slices.SortedFunc(maps.Keys(m.at), func(a, b uint64) int { return rank(a) - rank(b) }) {
		if err := fn(word(key), word(m.elements[m.at[key]].Value), 1); err != nil {
			return err
		}
	}
	return nil
}

func (m *table) ScanMemory(_ context.Context, fn func(mapwatch.Page) error) error {
	for first := 0; first < len(m.elements); first += 20 {
		m.beforePage()
		memory, _ := binary.Append(nil, binary.LittleEndian, m.elements[first:][:20])
		if err := fn(mapwatch.Page{Bytes: memory, First: first, ElementBytes: 24, KeyAt: 8, ValueAt: 16}); err != nil {
			return err
		}
	}
	return m.memoryErr
}

func (m *table) InUse(index int) (bool, error) { return m.elements[index].Link != 0, nil }

func (m *table) Lookup(key []byte) ([]byte, error) {
	m.lookups++
	m.beforeLookup()
	if i, has := m.at[binary.LittleEndian.Uint64(key)]; has {
		return word(m.elements[i].Value), nil
	}
	return nil, mapwatch.ErrNotFound
}

// LookupAll refuses a few keys, as a kernel map does.
func (m *table) LookupAll(n int, key func(i int) []byte) (values [][]byte) {
	if n < 4 {
		return nil
	}
	for i := range n {
		value, _ := m.Lookup(key(i))
		values = append(values, value)
	}
	return values
}

// contents maps keys to values.
type contents map[string][]byte

func (c contents) add(keys, values []byte, n int) error {
	for i := range n {
		c[string(keys[i*len(keys)/n:][:len(keys)/n])] = bytes.Clone(values[i*len(values)/n:][:len(values)/n])
	}
	return nil
}

// mirror follows a map by nothing but the reads of a Reader.
type mirror struct {
	*Reader
	t     *testing.T
	known contents
}

func newMirror(t *testing.T, m mapwatch.Scanner) *mirror {
	return &mirror{NewReader(m, Parts{State: lowHalf}), t, contents{}}
}

// follow applies one read, and returns how many elements it has passed.
func (m *mirror) follow(stateOnly bool) int {
	passed := contents{}
	result, err := m.Read(m.t.Context(), stateOnly, passed.add)
	if err != nil {
		m.t.Fatal(err)
	}
	if result.All {
		clear(m.known)
	}
	for key := range slices.Chunk(result.Gone, m.shape.KeyBytes) {
		delete(m.known, string(key))
	}
	maps.Copy(m.known, passed)
	return len(passed)
}

// check is follow, and demands that the mirror then equals the map.
func (m *mirror) check(stateOnly bool) int {
	m.t.Helper()
	passed, all := m.follow(stateOnly), contents{}
	if err := m.kernel.Scan(m.t.Context(), all.add); err != nil {
		m.t.Fatal(err)
	}
	if !maps.EqualFunc(all, m.known, func(a, b []byte) bool { return bytes.Equal(a, b) || stateOnly && bytes.Equal(lowHalf(a), lowHalf(b)) }) {
		m.t.Fatalf("seed %d: after a read by %T, the mirror's %d elements differ from the map's %d", seed.Base(), m.previous, len(m.known), len(all))
	}
	return passed
}

func bothSources(t *testing.T, test func(*testing.T, *table, *mirror)) {
	for name, hasMemory := range map[string]bool{"batches": false, "pages": true} {
		t.Run(name, func(t *testing.T) {
			m := newTable(1000, hasMemory)
			for key := range uint64(500) {
				m.update(key, 1)
			}
			r := newMirror(t, m)
			r.check(false)
			test(t, m, r)
		})
	}
}

// TestReadsFollowTheMap uses so few values that elements often return to an earlier one.
func TestReadsFollowTheMap(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		random := rand.New(rand.NewPCG(seed.Base(), 0))
		last := maps.Clone(r.known) // last is the map as it was at the latest read.
		for range 500 {
			for range 1 << random.IntN(9) {
				switch key, value, kind := random.Uint64N(600), random.Uint64N(2)<<32+random.Uint64N(2), random.IntN(2000); {
				case kind == 0:
					for next := range uint64(3 * lookAhead) {
						m.delete(key + next)
					}
				case kind < 200:
					m.delete(key)
				case kind < 400:
					delete(r.known, string(word(key)))
					r.Forget(word(key))
				case kind < 1200:
					m.update(key, value)
				default:
					m.poke(key, value)
				}
			}
			if random.IntN(10) == 0 { // The caller compares the whole map.
				r.DropHidden()
				clear(r.known)
				_ = m.Scan(t.Context(), r.known.add)
				for key := range 600 { // Like the store, it has the keys rechecked at which it has learned something.
					if i, has := m.at[uint64(key)]; !has || !bytes.Equal(last[string(word(uint64(key)))], word(m.elements[i].Value)) {
						r.Forget(word(uint64(key)))
					}
				}
			}
			r.check(random.IntN(2) == 0)
			clear(last)
			_ = m.Scan(t.Context(), last.add)
		}
	})
}

func TestOnlyChangesArePassed(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		m.poke(7, 2)
		m.poke(8, 1<<32+1)
		if got := []int{r.check(true), r.check(true), r.check(false), r.check(false)}; !slices.Equal(got, []int{1, 0, 1, 0}) {
			t.Errorf("the reads have passed %v elements, want the state in the first and the time in the third", got)
		}
	})
}

func TestValueReturnsAfterItsLookup(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		m.poke(7, 2)
		m.beforeLookup = func() { m.poke(7, 1) }
		r.follow(false)
		m.beforeLookup = func() {}
		m.poke(7, 2)
		r.check(false)
	})
}

// TestDeleteOfMovingKeys rewrites some keys all the time, so that they can dodge a read.
func TestDeleteOfMovingKeys(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		random := rand.New(rand.NewPCG(seed.Base(), 0))
		m.beforePage = func() { m.update(25*random.Uint64N(20), 1) }
		for range 3 {
			r.follow(false)
		}
		m.beforePage = func() {}
		for i := range uint64(20) {
			m.delete(25 * i)
		}
		for key := range uint64(25) {
			m.update(1000+key, 1)
		}
		r.check(false)
	})
}

// TestBusyMapNeedsNoLookups allows lookups in the two reads that show that the map stays busy.
func TestBusyMapNeedsNoLookups(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		for round := range uint64(5) {
			for key := range m.at {
				m.poke(key, 2+round)
			}
			m.lookups = 0
			if r.check(false); round > 1 && m.lookups > 0 {
				t.Errorf("read %d of a busy map has made %d lookups", round, m.lookups)
			}
		}
		r.check(false)
		r.check(false)
		if _, hasPages := r.previous.(*pages); hasPages != m.hasMemory {
			t.Errorf("the quiet map is read by %T", r.previous)
		}
	})
}

// TestBusyTimesKeepTheSource changes all times before each read. Neither those changes, nor a single
// read that passes them, nor a single burst of forgotten keys starts the Reader anew.
func TestBusyTimesKeepTheSource(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		source := r.previous
		for round := range uint64(12) {
			for key := range m.at {
				m.poke(key, (round+1)<<32+1)
				if round == 8 {
					r.Forget(word(key))
				}
			}
			m.lookups = 0
			passed := r.check(round != 4)
			if passesAll := round == 4 || round == 8; !passesAll && passed+m.lookups > 0 {
				t.Errorf("read %d has passed %d elements after %d lookups", round, passed, m.lookups)
			}
			if r.previous != source {
				t.Fatalf("read %d has turned to %T", round, r.previous)
			}
		}
	})
}

func TestDropHidden(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		for key := range m.at {
			m.poke(key, 1<<32+1)
		}
		r.follow(true)
		r.follow(true)
		if !r.HidesMany() {
			t.Error("the Reader does not know that it hides a change of each element")
		}
		r.DropHidden()
		m.poke(7, 2<<32+1)
		r.follow(true)
		if r.HidesMany() {
			t.Error("the Reader still counts the dropped changes")
		}
		if passed := r.follow(false); passed != 1 {
			t.Errorf("the read has passed %d elements, want only the later change", passed)
		}
	})
}

func TestUnreadableMemory(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		m.memoryErr = mapwatch.ErrUnsupported
		m.delete(7)
		r.check(false)
	})
}

// withParts replaces the mirror's Reader, and brings the new one up to date.
func (m *mirror) withParts(parts Parts) {
	m.Reader = NewReader(m.kernel, parts)
	m.follow(false)
}

func TestBlankedBitsCostNothing(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		r.withParts(Parts{Blank: func(value []byte) { clear(value[4:]) }})
		for round := range uint64(5) {
			for key := range m.at {
				m.poke(key, round<<32+1)
			}
			m.poke(round, 7<<32+2)
			m.lookups = 0
			// The element that the previous round has changed returns to its former state.
			if passed, want := r.follow(false), min(int(round)+1, 2); passed != want || m.lookups > want {
				t.Errorf("read %d has passed %d elements after %d lookups, want %d", round, passed, m.lookups, want)
			}
			if got := r.known[string(word(round))]; !bytes.Equal(got, word(7<<32+2)) {
				t.Errorf("the read has passed the value %x, without its blanked bits", got)
			}
		}
		if _, hasPages := r.previous.(*pages); hasPages != m.hasMemory {
			t.Errorf("the map is read by %T", r.previous)
		}
	})
}

// TestCountedFollowsTheMap checks that Parts.Counted gets each change and each doubted element, in
// the first read that takes its key.
func TestCountedFollowsTheMap(t *testing.T) {
	for _, always := range []bool{false, true} {
		bothSources(t, func(t *testing.T, m *table, r *mirror) {
			random := rand.New(rand.NewPCG(seed.Base(), 0))
			counted := contents{}
			turn := byte(0xff) // turn has a bit for each eighth of the keys.
			takes := func(key []byte) bool { return turn>>(key[0]%8)&1 != 0 }
			r.withParts(Parts{State: lowHalf, StateOnly: always, Takes: takes, Counted: func(key, value []byte) { _ = counted.add(key, value, 1) }})
			for range 200 {
				for range 1 << random.IntN(7) {
					key := random.Uint64N(600)
					value := random.Uint64N(3)<<32 + random.Uint64N(2)
					switch kind := random.IntN(10); {
					case kind == 0:
						m.delete(key)
					case kind == 1:
						m.update(key, value)
					case kind < 4:
						delete(counted, string(word(key)))
						r.Doubt(word(key))
					default:
						m.poke(key, value)
					}
				}
				turn = byte(random.Uint32() | random.Uint32())
				r.check(always || random.IntN(4) > 0)
				for key, i := range m.at {
					if got := counted[string(word(key))]; takes(word(key)) && !bytes.Equal(got, word(m.elements[i].Value)) {
						t.Fatalf("seed %d: key %d has the value %x, but the reads show %x", seed.Base(), key, m.elements[i].Value, got)
					}
				}
			}
		})
	}
}

func TestHiddenChangesNeedNoLookups(t *testing.T) {
	bothSources(t, func(t *testing.T, m *table, r *mirror) {
		hidden := 0
		r.withParts(Parts{State: lowHalf, StateOnly: true, Takes: func([]byte) bool { return true }, Counted: func(_, _ []byte) { hidden++ }})
		m.lookups, hidden = 0, 0
		for key := range m.at {
			m.poke(key, 1<<32+1)
		}
		passed := r.follow(false) + r.follow(false)
		if passed > 0 || m.lookups > 0 || hidden != len(m.at) {
			t.Errorf("%d changes: %d passed, %d hidden, %d lookups", len(m.at), passed, hidden, m.lookups)
		}
	})
}
