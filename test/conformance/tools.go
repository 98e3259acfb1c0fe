package conformance

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func (s Subject) open(t *testing.T, target string) mapwatch.Map {
	t.Helper()
	m, err := s.Kernel.Open(target)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Errorf("close map: %v", err)
		}
	})
	return m
}

// numbered returns a key or value of that many bytes, different for each n that
// fits.
func numbered(bytes, n int) []byte {
	b := make([]byte, bytes)
	if bytes < 4 {
		b[0] = byte(n)
		return b
	}
	binary.BigEndian.PutUint32(b, uint32(n))
	for i := 4; i < bytes; i++ {
		b[i] = byte(n + i)
	}
	return b
}

func update(key, value []byte) mapwatch.Op { return mapwatch.Op{Key: key, Value: value} }
func remove(key []byte) mapwatch.Op        { return mapwatch.Op{Key: key, Delete: true} }

// apply fails the test unless every op succeeds.
func apply(t *testing.T, m mapwatch.Map, ops ...mapwatch.Op) {
	t.Helper()
	m.Apply(ops)
	for i, op := range ops {
		if op.Err != nil {
			t.Fatalf("op %d: %v", i, op.Err)
		}
	}
}

// scanned is an element as Scan passed it.
type scanned struct{ key, value string }

// scanOnce returns what one Scan passes, sorted by key.
func scanOnce(t *testing.T, m mapwatch.Map) []scanned {
	t.Helper()
	var got []scanned
	s := m.Shape()
	err := m.Scan(t.Context(), func(keys, values []byte, n int) error {
		if n < 1 || len(keys) != n*s.KeyBytes || len(values) != n*s.ValueBytes {
			t.Errorf("chunk of %d elements has %d bytes of keys and %d of values, sizes are %d and %d", n, len(keys), len(values), s.KeyBytes, s.ValueBytes)
		}
		for i := range n {
			got = append(got, scanned{string(keys[i*s.KeyBytes:][:s.KeyBytes]), string(values[i*s.ValueBytes:][:s.ValueBytes])})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.SortFunc(got, func(a, b scanned) int { return strings.Compare(a.key, b.key) })
	return got
}

// byKey fails the test if a key came twice.
func byKey(t *testing.T, elements []scanned) map[string]string {
	t.Helper()
	got := make(map[string]string)
	for _, e := range elements {
		if _, twice := got[e.key]; twice {
			t.Errorf("key %x passed twice", e.key)
		}
		got[e.key] = e.value
	}
	return got
}

// content scans a map that nobody writes, and fails the test if a key comes twice.
//
// The kernel resizes an rhash in the background, after the write has returned, and
// Scan promises nothing meanwhile. So there, two scans in a row must agree.
func content(t *testing.T, m mapwatch.Map) map[string]string {
	t.Helper()
	got := scanOnce(t, m)
	if m.Shape().Type != mapwatch.TypeRHash {
		return byKey(t, got)
	}
	const scans = 10
	for range scans - 1 {
		before := got
		if got = scanOnce(t, m); slices.Equal(got, before) {
			return byKey(t, got)
		}
	}
	t.Fatalf("each of %d scans differs from the one before", scans)
	return nil
}

func wantContent(t *testing.T, m mapwatch.Map, want map[string]string) {
	t.Helper()
	got := content(t, m)
	for key, value := range want {
		if v, ok := got[key]; !ok {
			t.Errorf("key %x is missing", key)
		} else if v != value {
			t.Errorf("key %x has another value than was written", key)
		}
	}
	for key := range got {
		if _, ok := want[key]; !ok {
			t.Errorf("key %x was never written, or deleted", key)
		}
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: error is %v, want one that wraps %q", what, got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
