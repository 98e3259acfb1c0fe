//go:build linux

package mapwatch

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// The kernel has no exact lookup for LPM tries. Its lookup returns the value of
// the longest prefix that covers the key; only the walk from key to key shows
// which prefixes exist. This file relies on three properties of that walk: its
// order is that of comparePrefixes, the key after a missing one is the first
// key of all, and every key that it returns exists.

// After trieTries tries that were disturbed by changes of the trie, errUnstable
// is reported.
const trieTries = 100

// errUnstable: the trie changed during each of trieTries tries.
var errUnstable = errors.New("changed meanwhile")

// lookupPrefix is Lookup in an LPM trie. Hold m.mu.
func (m *hostMap) lookupPrefix(key, value []byte) error {
	if bits, data := prefixOf(key); bits > 8*uint64(len(data)) {
		return unix.ENOENT
	}
	if err := m.findPrefix(key); err != nil {
		return err
	}
	if err := bpfLookup(m.m.FD(), key, value, 0); err != nil {
		return err
	}
	// If the key was deleted before the lookup, this is the value of a shorter
	// prefix.
	return m.findPrefix(key)
}

// findPrefix returns ENOENT if the trie does not have exactly this key. Hold
// m.mu.
func (m *hostMap) findPrefix(key []byte) error {
	first, after, again := make([]byte, len(key)), make([]byte, len(key)), make([]byte, len(key))
	if err := m.nextKey(nil, first); err != nil {
		return err // ENOENT of an empty trie
	}
	for range trieTries {
		switch order := comparePrefixes(first, key); {
		case order > 0:
			return unix.ENOENT
		case order == 0:
			return nil
		}
		err := m.nextKey(key, after)
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
		if err == nil && comparePrefixes(after, key) <= 0 {
			return unix.ENOENT
		}
		// The key after it is a later one, or there is none. So the trie has
		// the key, unless it was deleted together with all keys before it.
		if err := m.nextKey(nil, again); err != nil {
			return err
		}
		if comparePrefixes(first, again) == 0 {
			return nil
		}
		first, again = again, first
	}
	return errUnstable
}

// nextKey writes the key after one, or the first key after nil, to next. It
// returns ENOENT after the last key. Hold m.mu.
func (m *hostMap) nextKey(key, next []byte) error {
	return sys.Element(unix.BPF_MAP_GET_NEXT_KEY, m.m.FD(), key, next, 0)
}

// walkPrefixes replaces bpfLookupBatch for LPM tries before Linux 5.13. It
// reads at most n elements, and fewer if some are deleted at the same time.
// Hold m.mu.
func (m *hostMap) walkPrefixes(in, out, keys, values []byte, n int) (int, error) {
	keyBytes, valueBytes := m.shape.KeyBytes, m.shape.ValueBytes
	next := make([]byte, keyBytes)
	got := 0
	for range n {
		if err := m.nextKey(in, next); err != nil {
			return got, err
		}
		in = append(out[:0], next...)
		err := bpfLookup(m.m.FD(), next, values[got*valueBytes:][:valueBytes], 0)
		switch {
		case errors.Is(err, unix.ENOENT):
			continue // deleted since
		case err != nil:
			return got, err
		}
		copy(keys[got*keyBytes:], next)
		got++
	}
	return got, nil
}

// scanTrie is Scan of an LPM trie. The kernel walks the trie from key to key
// without a lock, with one call of trie_get_next_key for each key. Three things
// can disturb it:
//
//   - The current key is deleted. The walk then starts over. The order of the
//     keys (comparePrefixes) shows which ones were already passed.
//   - A key is deleted before its value is read. The value is then that of a
//     shorter prefix.
//   - The current key, or one above it, is overwritten while the kernel looks
//     for the next one. It does not find its way back in the new node and
//     skips the other half of the keys below. On 6.18 this happened once in a
//     thousand steps from a key that another CPU overwrites all the time; in
//     the worst case it skips half of the trie.
//
// Against the last two, scanTrie reads each part twice. It passes a key that
// both readings have, with the value of the first, and looks up a key that only
// one has. So a key is missed, or gets a wrong value, only if the kernel fails
// twice in the same place.
func (m *hostMap) scanTrie(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	s := m.shape
	size := m.chunkSize()
	first, second := newTrieChunk(s, size), newTrieChunk(s, size)
	budget := m.trieBudget()
	keys, values := make([]byte, 0, 2*size*s.KeyBytes), make([]byte, 0, 2*size*s.ValueBytes)
	var last []byte // the last key that was passed; nil: none
	for {
		for _, chunk := range []*trieChunk{first, second} {
			if err := m.readTrie(ctx, chunk, last, &budget); err != nil {
				return err
			}
		}
		keys, values = keys[:0], values[:0]
		for first.more() && second.more() && (first.at < first.n || second.at < second.n) {
			a, b := first.key(), second.key()
			order := 0
			switch {
			case a == nil:
				order = 1
			case b == nil:
				order = -1
			default:
				order = comparePrefixes(a, b)
			}
			key, value := a, first.value()
			if order > 0 {
				key = b
			}
			if order <= 0 {
				first.at++
			}
			if order >= 0 {
				second.at++
			}
			last = append(last[:0], key...)
			if order != 0 {
				var err error
				switch value, err = m.Lookup(key); {
				case errors.Is(err, ErrNotFound):
					continue
				case err != nil:
					return err
				}
			}
			keys, values = append(keys, key...), append(values, value...)
			s.Canonicalize(keys[len(keys)-s.KeyBytes:])
		}
		if n := len(keys) / s.KeyBytes; n > 0 {
			if err := fn(keys, values, n); err != nil {
				return err
			}
		}
		if first.ended && second.ended && first.at == first.n && second.at == second.n {
			return nil
		}
	}
}

// HasLen implements Skimmer. The kernel reports the memory of a trie as a multiple of its number of
// elements (trie_mem_usage in kernel/bpf/lpm_trie.c).
func (m *hostMap) HasLen(elements int) bool {
	if m.shape.Type != TypeLPMTrie {
		return false
	}
	m.measureTrie.Do(func() { m.trieElementBytes = measureTrieElement(m.shape) })
	want := uint64(elements) * m.trieElementBytes
	m.mu.RLock()
	defer m.mu.RUnlock()
	return want > 0 && !m.closed && reportedBytes(m.m) == want
}

// measureTrieElement returns the memory that the kernel reports for each element of a trie, which
// differs between versions. It returns 0 if this process may not create a trie, and before Linux 6.4,
// where the report does not follow the number of elements.
func measureTrieElement(s Shape) uint64 {
	m, err := ebpf.NewMap(&ebpf.MapSpec{
		Type: ebpf.LPMTrie, KeySize: uint32(s.KeyBytes), ValueSize: uint32(s.ValueBytes), MaxEntries: 1, Flags: unix.BPF_F_NO_PREALLOC,
	})
	if err != nil {
		return 0
	}
	defer m.Close()
	if reportedBytes(m) != 0 {
		return 0
	}
	if err := m.Put(make([]byte, s.KeyBytes), make([]byte, s.ValueBytes)); err != nil {
		return 0
	}
	return reportedBytes(m)
}

// reportedBytes returns the memory that the kernel reports for a map, or 0 after an error.
func reportedBytes(m *ebpf.Map) uint64 {
	info, err := m.Info()
	if err != nil {
		return 0
	}
	memory, _ := info.Memlock()
	return memory
}

// Skim implements Skimmer. It is scanTrie with only the first reading.
func (m *hostMap) Skim(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	s := m.shape
	c := newTrieChunk(s, m.chunkSize())
	budget := m.trieBudget()
	var last []byte
	for !c.ended {
		if err := m.readTrie(ctx, c, last, &budget); err != nil {
			return err
		}
		keys := c.keys[:c.n*s.KeyBytes]
		for key := range slices.Chunk(keys, s.KeyBytes) {
			last = append(last[:0], key...)
			s.Canonicalize(key)
		}
		if err := fn(keys, c.values[:c.n*s.ValueBytes], c.n); err != nil {
			return err
		}
	}
	return nil
}

// trieBudget returns how many elements a scan reads at most, if the kernel's walk keeps starting over.
func (m *hostMap) trieBudget() int { return 16 * (m.shape.MaxEntries + m.chunkSize()) }

// trieChunk is a part of a trie, in the order of comparePrefixes.
type trieChunk struct {
	shape        Shape
	keys, values []byte
	in, out      []byte // cursors
	n            int    // number of elements
	at           int    // elements before this one were merged
	ended        bool   // no element follows
}

func newTrieChunk(s Shape, size int) *trieChunk {
	return &trieChunk{
		shape: s,
		keys:  make([]byte, size*s.KeyBytes), values: make([]byte, size*s.ValueBytes),
		out: make([]byte, s.KeyBytes),
	}
}

// more reports whether the chunk knows what comes next, an element or the end.
func (c *trieChunk) more() bool { return c.ended || c.at < c.n }

// key returns the next key to merge, nil at the end. value returns its value.
func (c *trieChunk) key() []byte {
	if c.at == c.n {
		return nil
	}
	return c.keys[c.at*c.shape.KeyBytes:][:c.shape.KeyBytes]
}

func (c *trieChunk) value() []byte {
	if c.at == c.n {
		return nil
	}
	return c.values[c.at*c.shape.ValueBytes:][:c.shape.ValueBytes]
}

// keep removes those of the first n elements that do not come after last and
// after each other.
func (c *trieChunk) keep(n int, last []byte) {
	kb, vb := c.shape.KeyBytes, c.shape.ValueBytes
	c.n, c.at = 0, 0
	for i := range n {
		key := c.keys[i*kb:][:kb]
		if last != nil && comparePrefixes(key, last) <= 0 {
			continue
		}
		if c.n < i {
			copy(c.keys[c.n*kb:], key)
			copy(c.values[c.n*vb:], c.values[i*vb:][:vb])
		}
		last = c.keys[c.n*kb:][:kb]
		c.n++
	}
}

// readTrie fills c with elements after last: at least one, or the end. Each
// element that it reads takes one from budget; without budget it returns
// errUnstable.
func (m *hostMap) readTrie(ctx context.Context, c *trieChunk, last []byte, budget *int) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("scan map %s: %w", m.shape.Target, err)
	}
	size := len(c.keys) / m.shape.KeyBytes
	in := last
	c.n, c.at, c.ended = 0, 0, false
	for tries := 0; c.n == 0 && !c.ended; {
		n, err := m.lookupBatch(in, c.out, c.keys, c.values, size)
		if n > 0 || err == nil {
			c.in = append(c.in[:0], c.out...)
			in = c.in
		}
		if *budget -= max(n, 1); *budget < 0 {
			return m.explainLocking("scan", errUnstable)
		}
		c.keep(n, last)
		switch {
		case err == nil:
		case errors.Is(err, unix.ENOENT):
			c.ended = true
		case errors.Is(err, errNotSupp) && !m.noReadBatch.Swap(true):
		case transient(err) && tries < busyTries:
			pauseBusy(tries)
			tries++
		default:
			return m.explainLocking("scan", err)
		}
	}
	return nil
}

// checkTrieWalk refuses tries on kernels that confuse a missing prefix with
// another one of the same length when they look for the next key. On such a
// kernel no key can be looked up exactly, and no trie can be scanned while keys
// are deleted.
//
// All kernels before 6.13 have this bug, except stable releases with the fix
// "bpf: Fix exact match conditions in trie_get_next_key()". So checkTrieWalk
// tests a small trie instead of the version. If this process may not create
// one, it logs that and assumes the fix.
func (h *Host) checkTrieWalk() error {
	unprepared := sys.PrepareLoad()
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LPMTrie, KeySize: prefixBytes + 1, ValueSize: 1, MaxEntries: 2, Flags: unix.BPF_F_NO_PREALLOC})
	if err != nil {
		h.warnOnce("cannot test how this kernel walks LPM tries: one from before 2025 confuses prefixes, so that scans miss elements; "+
			"allow the creation of maps (CAP_BPF)", "error", cmp.Or(unprepared, err))
		return nil
	}
	defer m.Close()
	key := func(data byte) []byte { return append(binary.NativeEndian.AppendUint32(nil, 8), data) }
	for _, data := range []byte{1, 2} {
		if err := m.Put(key(data), []byte{1}); err != nil {
			return fmt.Errorf("write a trie to test the kernel with: %w", err)
		}
	}
	next := make([]byte, prefixBytes+1)
	err = sys.Element(unix.BPF_MAP_GET_NEXT_KEY, m.FD(), key(3), next, 0)
	switch {
	case err == nil && bytes.Equal(next, key(1)):
		return nil // the first key, because there is no 3
	case err == nil || errors.Is(err, unix.ENOENT):
		return TypeError{Why: "lpm_trie: this kernel confuses prefixes when it walks a trie; take one with \"bpf: Fix exact match conditions in trie_get_next_key()\": 6.13, or a stable one of 2025"}
	}
	return fmt.Errorf("walk a trie to test the kernel with: %w", err)
}
