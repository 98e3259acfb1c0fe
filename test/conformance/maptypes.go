package conformance

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/bits"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// mapTypes returns the types that can be replicated. A test with several types
// runs on each of them, with a new kernel each time.
func mapTypes() []string {
	return append([]string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypeLPMTrie, mapwatch.TypeRHash}, perCPUTypes()...)
}

func (s Subject) isArray() bool { return mapwatch.Shape{Type: s.mapType}.IsArray() }
func (s Subject) evicts() bool  { return mapwatch.Shape{Type: s.mapType}.Evicts() }

// isHash reports whether the map has a fixed number of places for any keys.
func (s Subject) isHash() bool {
	return s.mapType == mapwatch.TypeHash || s.mapType == mapwatch.TypeRHash || s.mapType == mapwatch.TypePerCPUHash
}

// create makes a map of the type under test and opens it. See key for the
// meaning of keyBytes. An LRU hash map gets more room than entries, so that it
// does not evict: each CPU keeps elements in reserve.
func (s Subject) create(t *testing.T, keyBytes, valueBytes, entries int) (Program, mapwatch.Map) {
	t.Helper()
	p := s.Create(t, s.shape(keyBytes, valueBytes, entries))
	return p, s.open(t, p.Target())
}

func (s Subject) shape(keyBytes, valueBytes, entries int) mapwatch.Shape {
	shape := mapwatch.Shape{Type: s.mapType, KeyBytes: keyBytes, ValueBytes: valueBytes, MaxEntries: entries}
	switch s.mapType {
	case mapwatch.TypeLRUHash, mapwatch.TypeLRUPerCPUHash:
		shape.MaxEntries = 2*entries + 512*runtime.NumCPU()
	case mapwatch.TypeArray, mapwatch.TypePerCPUArray:
		shape.KeyBytes = 4
	case mapwatch.TypeLPMTrie:
		shape.KeyBytes = 4 + keyBytes
	}
	return shape
}

// keyBytes returns the keyBytes that was passed to create.
func (s Subject) keyBytes(m mapwatch.Map) int {
	if s.mapType == mapwatch.TypeLPMTrie {
		return m.Shape().KeyBytes - 4
	}
	return m.Shape().KeyBytes
}

// key returns a different key for each n that fits. In a hash map it has
// keyBytes bytes. In an array it is an index. In a trie, the keys are all
// prefixes of keyBytes bytes, the shortest first: the binary digits of n+1
// after the leading 1 are the prefix. So every key that a trie lacks is covered
// by others that it has.
func (s Subject) key(keyBytes, n int) []byte {
	switch s.mapType {
	case mapwatch.TypeArray, mapwatch.TypePerCPUArray:
		return binary.NativeEndian.AppendUint32(nil, uint32(n))
	case mapwatch.TypeLPMTrie:
		length := bits.Len(uint(n+1)) - 1
		return prefix(keyBytes, length, uint64(n+1)<<(64-length))
	}
	return numbered(keyBytes, n)
}

// prefix returns a key of a trie: the first length bits of data.
func prefix(keyBytes, length int, data uint64) []byte {
	key := binary.NativeEndian.AppendUint32(nil, uint32(length))
	all := binary.BigEndian.AppendUint64(nil, data)
	return append(key, append(all, make([]byte, max(0, keyBytes-len(all)))...)[:keyBytes]...)
}

// value returns a different value for each n that fits, and never zero.
func value(bytes, n int) []byte {
	b := numbered(bytes, n+1)
	if bytes < 4 {
		b[0] = byte(n%255) + 1
	}
	return b
}

// clear removes a key as a program does for this map type.
func (s Subject) clear(p Program, key []byte, valueBytes int) error {
	if s.isArray() {
		return p.Update(key, make([]byte, valueBytes))
	}
	return p.Delete(key)
}

// insert is Program.Insert for map types that can lack a key.
func (s Subject) insert(p Program, key, value []byte) error {
	if s.isArray() {
		return p.Update(key, value)
	}
	return p.Insert(key, value)
}

// zeroIsAbsent: an array always has all its elements, and those that are zero
// count as absent.
func zeroIsAbsent(t *testing.T, s Subject) {
	const entries = 5000
	p, m := s.create(t, 4, 8, entries)
	wantContent(t, m, nil)
	zeros := make([]byte, 8)
	must(t, p.Update(s.key(4, 0), zeros))
	must(t, p.Update(s.key(4, 1), value(8, 1)))
	must(t, p.Update(s.key(4, entries-1), value(8, 2)))
	apply(t, m, update(s.key(4, 2), zeros), update(s.key(4, 3), value(8, 3)), update(s.key(4, 4), value(8, 4)))
	wantContent(t, m, map[string]string{
		string(s.key(4, 1)):         string(value(8, 1)),
		string(s.key(4, 3)):         string(value(8, 3)),
		string(s.key(4, 4)):         string(value(8, 4)),
		string(s.key(4, entries-1)): string(value(8, 2)),
	})
	for _, i := range []int{0, 2, 5} {
		_, err := m.Lookup(s.key(4, i))
		wantError(t, "lookup of a zero element", err, mapwatch.ErrNotFound)
	}
	must(t, p.Update(s.key(4, 1), zeros))
	apply(t, m, remove(s.key(4, 3)), remove(s.key(4, 4)), remove(s.key(4, entries-1)), update(s.key(4, 4), value(8, 5)))
	wantContent(t, m, map[string]string{string(s.key(4, 4)): string(value(8, 5))})
}

func applyBeyondTheArray(t *testing.T, s Subject) {
	const entries = 10
	_, m := s.create(t, 4, 4, entries)
	ops := []mapwatch.Op{
		update(s.key(4, 0), value(4, 0)),
		update(s.key(4, entries), value(4, 0)),
		update(s.key(4, entries-1), value(4, 1)),
		remove(s.key(4, entries+1)),
		update(s.key(4, 1<<32-1), value(4, 0)),
		remove(s.key(4, 0)),
	}
	m.Apply(ops)
	for i, op := range ops {
		if i != 1 && i != 3 && i != 4 {
			must(t, op.Err)
			continue
		}
		wantError(t, "apply beyond the end", op.Err, mapwatch.ErrFull)
		if op.Err != nil && !strings.Contains(op.Err.Error(), "max_entries") {
			t.Errorf("the error does not name max_entries: %v", op.Err)
		}
	}
	wantContent(t, m, map[string]string{string(s.key(4, entries-1)): string(value(4, 1))})
	_, err := m.Lookup(s.key(4, entries))
	wantError(t, "lookup beyond the end", err, mapwatch.ErrNotFound)
}

// keysAreCanonical: bits after the prefix are not part of a key, and zero in
// keys that come from the map.
func keysAreCanonical(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 16)
	want := make(map[string]string)
	for length := range 33 {
		if length%3 == 1 {
			continue
		}
		dirty := prefix(4, length, 1<<64-1)
		key := prefix(4, length, ^uint64(0)<<(64-length))
		if length == 0 {
			key = prefix(4, 0, 0)
		}
		if len(want) == 16 {
			break
		}
		must(t, p.Update(dirty, value(4, length)))
		want[string(key)] = string(value(4, length))
		for _, same := range [][]byte{dirty, key} {
			got, err := m.Lookup(same)
			must(t, err)
			if !bytes.Equal(got, value(4, length)) {
				t.Errorf("value of %x is %x, want %x", same, got, value(4, length))
			}
		}
	}
	wantContent(t, m, want)
}

// prefixesCoverOthers: 10.0.0.0/8 and each prefix in it are different keys.
func prefixesCoverOthers(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 16)
	address := func(a, b, c, d uint64) uint64 { return a<<56 | b<<48 | c<<40 | d<<32 }
	eight := prefix(4, 8, address(10, 0, 0, 0))
	sixteen := prefix(4, 16, address(10, 0, 0, 0))
	host := prefix(4, 32, address(10, 0, 0, 1))
	sibling := prefix(4, 32, address(10, 0, 0, 2))
	all := prefix(4, 0, 0)
	absent := func(what string, keys ...[]byte) {
		t.Helper()
		for _, key := range keys {
			_, err := m.Lookup(key)
			wantError(t, what, err, mapwatch.ErrNotFound)
		}
	}
	absent("in an empty trie", all, eight, host)
	must(t, p.Update(eight, value(4, 8)))
	absent("with one shorter or longer", all, sixteen, host)
	must(t, p.Update(host, value(4, 32)))
	absent("between two others", sixteen, sibling)
	must(t, p.Update(all, value(4, 0)))
	absent("with 0/0", sixteen, sibling, prefix(4, 1, 0))
	apply(t, m, update(sibling, value(4, 33)), remove(host), remove(sixteen))
	// This prefix is as long as a neighbour of the deleted one.
	absent("deleted", host, sixteen)
	wantContent(t, m, map[string]string{string(eight): string(value(4, 8)), string(all): string(value(4, 0)), string(sibling): string(value(4, 33))})
	_, err := m.Lookup(prefix(4, 33, 0))
	wantError(t, "longer than keys are", err, mapwatch.ErrNotFound)
	ops := []mapwatch.Op{update(prefix(4, 33, 0), value(4, 1)), update(host, value(4, 1))}
	m.Apply(ops)
	if ops[0].Err == nil || ops[1].Err != nil {
		t.Errorf("errors are %v and %v, want one for the prefix that is longer than keys are", ops[0].Err, ops[1].Err)
	}
}

func sizesUpToTheLimits(t *testing.T, s Subject) {
	for _, size := range []struct{ key, value, entries int }{
		{1, 1, 256},
		{1, 64 << 10, 16},
		{256, 8, 64},
		{512, 8, 64},
		{3, 5, 100},
		{512, 64 << 10, 40},
	} {
		switch {
		case s.mapType == mapwatch.TypeLPMTrie && size.key > 256: // bytes of a prefix
			continue
		case (s.evicts() || slices.Contains(perCPUTypes(), s.mapType)) && size.value > 1<<10: // takes memory for what CPUs keep in reserve, or for each CPU
			size.value = 1 << 10
		}
		t.Run(fmt.Sprintf("key=%d,value=%d", size.key, size.value), func(t *testing.T) {
			p, m := s.create(t, size.key, size.value, size.entries+1) // room for one: see applyToFullMap
			want := make(map[string]string)
			var ops []mapwatch.Op
			for i := range size.entries {
				op := update(s.key(size.key, i), value(size.value, i))
				ops = append(ops, op)
				want[string(op.Key)] = string(op.Value)
			}
			apply(t, m, ops...)
			must(t, p.Overwrite(s.key(size.key, 1), value(size.value, 77)))
			want[string(s.key(size.key, 1))] = string(value(size.value, 77))
			wantContent(t, m, want)
			for key, value := range want {
				got, err := m.Lookup([]byte(key))
				must(t, err)
				if string(got) != value {
					t.Errorf("value of key %x differs", key[:1])
				}
			}
			ops = ops[:0]
			for key := range maps.Keys(want) {
				ops = append(ops, remove([]byte(key)))
			}
			apply(t, m, ops...)
			wantContent(t, m, nil)
		})
	}
}
