package inspect

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// countedSource is a Source that counts the iterations of the event loop that it takes.
type countedSource struct {
	m     Map
	reads int
}

func (*countedSource) Name() string { return "flows" }

func (s *countedSource) Read(_ context.Context, f func(Map) error) error {
	s.reads++
	return f(s.m)
}

// shuffledSource has the keys from 0 to size-1 in random slots. Member "third" wrote every third
// key, and every tenth key is deleted.
func shuffledSource(t testing.TB, size int) *countedSource {
	s := &countedSource{m: newMap(mapwatch.Shape{KeyBytes: 8, ValueBytes: 8})}
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(size) {
		e := otherEntry(i, 1000)
		if i%3 == 0 {
			e.Version.Member = "third"
		}
		if i%10 == 0 {
			e.Value, e.Deleted = nil, true
		}
		if _, _, err := s.m.State.Receive(&e, "other", false, 1); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// TestSearchPages: the pages have each match once and in order, in both directions.
func TestSearchPages(t *testing.T) {
	const size = 2*ChunkSlots + 100
	source := shuffledSource(t, size)
	for name, c := range map[string]struct {
		query status.Query
		wants func(i int) bool
	}{
		"all":        {status.Query{Limit: 1000}, func(i int) bool { return i%10 != 0 }},
		"tombstones": {status.Query{Limit: 999, Tombstones: true}, func(int) bool { return true }},
		"writer":     {status.Query{Limit: 300, Writer: "third"}, func(i int) bool { return i%10 != 0 && i%3 == 0 }},
		"text":       {status.Query{Limit: 1, Text: "0x0000000000000010/0xfffffffffffffff0"}, func(i int) bool { return i%10 != 0 && i/16 == 1 }},
		"nothing":    {status.Query{Limit: 50, Writer: "nobody"}, func(int) bool { return false }},
	} {
		var want []string
		for i := range size {
			if c.wants(i) {
				want = append(want, hex.EncodeToString(number(i)))
			}
		}
		for _, backward := range []bool{false, true} {
			q, seen := c.query, 0
			for q.Backward = backward; ; {
				page, err := Search(t.Context(), source, q)
				if err != nil || page.Matches != len(want) || len(page.Entries) != min(q.Limit, len(want)-seen) {
					t.Fatalf("%s: %d entries of %d after %d, want %d in all: %v", name, len(page.Entries), page.Matches, seen, len(want), err)
				}
				cursor, offset := page.Next, seen
				if seen += len(page.Entries); backward {
					cursor, offset = page.Previous, len(want)-seen
				}
				if page.Offset != offset || !slices.EqualFunc(page.Entries, want[offset:][:len(page.Entries)], func(e status.Entry, key string) bool { return e.Key == key }) {
					t.Fatalf("%s, backward %t: the page at %d is not the one at %d", name, backward, page.Offset, offset)
				}
				if (cursor == "") != (seen == len(want)) {
					t.Fatalf("%s: cursor %q after %d of %d", name, cursor, seen, len(want))
				}
				if q.Cursor, _ = hex.DecodeString(cursor); cursor == "" {
					break
				}
			}
		}
	}
}

// TestSearchYields: a search returns the event loop after each chunk, and ends with its context.
func TestSearchYields(t *testing.T) {
	source := shuffledSource(t, 3*ChunkSlots)
	if _, err := Search(t.Context(), source, status.Query{Limit: 1}); err != nil || source.reads < 3 {
		t.Errorf("%d iterations: %v", source.reads, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Search(ctx, source, status.Query{Limit: 1}); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}

func TestKeyOrder(t *testing.T) {
	native := func(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }
	four, trie := mapwatch.Shape{KeyBytes: 4}, mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 8}
	for name, c := range map[string]struct {
		compare   func(a, b []byte) int
		low, high []byte
	}{
		"bytes":        {keyOrder(four, keytext.Declaration{}, layout.Layout{}), []byte{1, 0, 0, 9}, []byte{2, 0, 0, 1}},
		"integer":      {keyOrder(four, keytext.Declaration{}, layout.Layout{Kind: layout.Int, Bytes: 4}), native(255), native(256)},
		"address":      {keyOrder(four, keytext.Declare(keytext.IPv4, ""), layout.Layout{Kind: layout.Int, Bytes: 4}), []byte{1, 0, 0, 9}, []byte{2, 0, 0, 1}},
		"host order":   {keyOrder(four, keytext.Declare(keytext.IPv4HostOrder, ""), layout.Layout{}), native(255), native(256)},
		"prefix":       {keyOrder(trie, keytext.Declaration{}, layout.Layout{}), trieKey(24, 10, 0, 0, 0), trieKey(8, 11, 0, 0, 0)},
		"same address": {keyOrder(trie, keytext.Declaration{}, layout.Layout{}), trieKey(8, 10, 0, 0, 0), trieKey(24, 10, 0, 0, 0)},
		"short cursor": {keyOrder(trie, keytext.Declaration{}, layout.Layout{}), []byte{0}, trieKey(8, 10, 0, 0, 0)},
	} {
		if c.compare(c.low, c.high) >= 0 || c.compare(c.high, c.low) <= 0 {
			t.Errorf("%s: %x does not come before %x", name, c.low, c.high)
		}
	}
}
