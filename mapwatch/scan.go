//go:build linux

package mapwatch

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// A scan reads at most chunkElements elements and chunkBytes bytes at once.
	// Chunks of 1024 to 4096 small elements are the fastest (BenchmarkScan).
	chunkElements = 4096
	chunkBytes    = 1 << 20
)

// Scan implements Map. It needs Linux 5.6; before, the error wraps
// ErrUnsupported. It holds no lock while fn runs.
//
// The kernel copies a hash map bucket by bucket, under the bucket's lock
// (__htab_map_lookup_and_delete_batch in kernel/bpf/hashtab.c). A key never
// changes its bucket, so each element is passed exactly once.
// BPF_MAP_GET_NEXT_KEY would be no substitute: an overwrite moves an element to
// the head of its bucket, which the walk from key to key has already passed, so
// it misses elements.
//
// Arrays are read by index. See scanTrie for tries and scanRHash for rhashes.
func (m *hostMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	switch m.shape.Type {
	case TypeLPMTrie:
		return m.scanTrie(ctx, fn)
	case TypeRHash:
		return m.scanRHash(ctx, fn)
	}
	c := newChunk(m.shape, m.chunkSize())
	defer c.release()

	// The cursor is the number of the next bucket of a hash map, or an index of
	// an array.
	var in []byte
	out := make([]byte, max(4, m.shape.KeyBytes))
	read, want := 0, elementsPerCall(m.shape, 0, nil, c.size)
	for tries := 0; ; {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("scan map %s: %w", m.shape.Target, err)
		}
		keys, values, err := c.reserve(want, fn)
		if err != nil {
			return err
		}
		n, err := m.lookupBatch(in, out, keys, values, want)
		if n > 0 || err == nil {
			// The call moves the cursor even if it returns an error.
			in = append(in[:0], out...)
		}
		if n > 0 {
			tries, read = 0, read+n
			want = elementsPerCall(m.shape, read, in, c.size)
		}
		if m.shape.IsArray() {
			n = m.keepPresent(keys, values, n)
		}
		c.n += n
		switch {
		case err == nil:
		case errors.Is(err, unix.ENOENT):
			m.scanned.Store(int64(read))
			return c.pass(fn)
		case errors.Is(err, unix.ENOSPC):
			// One bucket has more elements than the call has asked for.
			want *= 2
		case transient(err) && tries < busyTries:
			pauseBusy(tries)
			tries++
		case errors.Is(err, errNotSupp) && m.shape.Type == TypePerCPUArray && !m.noReadBatch.Swap(true):
		case in == nil && (errors.Is(err, unix.EINVAL) || errors.Is(err, errNotSupp)):
			return fmt.Errorf("scan map %s: %w: it has no BPF_MAP_LOOKUP_BATCH, which is in Linux 5.6 and later", m.shape.Target, ErrUnsupported)
		default:
			return m.explainLocking("scan", err)
		}
	}
}

// chunkSize returns how many elements are read at once.
func (m *hostMap) chunkSize() int {
	s := m.shape
	return max(1, min(chunkElements, s.MaxEntries, chunkBytes/(s.KeyBytes+s.ElementBytes())))
}

// keepPresent moves the elements of an array that are not absent to the front
// and returns their number.
func (m *hostMap) keepPresent(keys, values []byte, n int) int {
	keyBytes, valueBytes := m.shape.KeyBytes, m.shape.ElementBytes()
	kept := 0
	for i := range n {
		value := values[i*valueBytes:][:valueBytes]
		if absent(m.shape, value) {
			continue
		}
		if kept < i {
			copy(keys[kept*keyBytes:], keys[i*keyBytes:][:keyBytes])
			copy(values[kept*valueBytes:], value)
		}
		kept++
	}
	return kept
}

func (m *hostMap) lookupBatch(in, out, keys, values []byte, n int) (int, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	switch {
	case m.closed:
		return 0, unix.EBADF
	case m.noReadBatch.Load() && m.shape.IsArray():
		return m.walkIndexes(in, out, keys, values, n)
	case m.noReadBatch.Load():
		return m.walkPrefixes(in, out, keys, values, n)
	}
	return bpfLookupBatch(m.m.FD(), in, out, keys, values, n, m.lock)
}

// walkIndexes is bpfLookupBatch for an array, by a lookup of each element.
func (m *hostMap) walkIndexes(in, out, keys, values []byte, n int) (int, error) {
	first := uint32(0)
	if in != nil {
		first = binary.NativeEndian.Uint32(in)
	}
	elementBytes := m.shape.ElementBytes()
	for i := range n {
		key := binary.NativeEndian.AppendUint32(keys[:4*i], first+uint32(i))[4*i:]
		if err := bpfLookup(m.m.FD(), key, values[i*elementBytes:][:elementBytes], 0); err != nil { // ENOENT after the last one
			return i, err
		}
	}
	binary.NativeEndian.PutUint32(out, first+uint32(n))
	return n, nil
}

func (m *hostMap) explainLocking(verb string, err error) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.explain(verb, err)
}
