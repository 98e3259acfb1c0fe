package detect

import (
	"context"
	"errors"
	"hash/maphash"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// equality is a fingerprint of a kernel map and its store, taken by a scan that found them equal.
// While both still match the fingerprint, a scan need not compare elements with entries.
type equality struct {
	store  crdt.Digest
	chunks []chunkHash
}

// chunkHash has hashes of the keys and of the values of one chunk.
type chunkHash struct{ keys, values uint64 }

func (sc *Scanner) hashChunk(c scan.Chunk) chunkHash {
	return chunkHash{maphash.Bytes(sc.Seed, c.Keys), maphash.Bytes(sc.Seed, c.Values)}
}

// errChanged ends the reading of a kernel map that is no longer equal to the store.
var errChanged = errors.New("the kernel map has changed")

// unchanged reports whether the kernel map and the store are still as they were when a scan found
// them equal. It stops reading at the first chunk that has changed. For an idle map, that takes
// half the time of a full scan.
func (sc *Scanner) unchanged(ctx context.Context, m *Map) (bool, error) {
	var was *equality
	var lease feature.Lease
	r, began := sc.reading(m), sc.host.Now()
	if err := r.call(ctx, func() {
		_, ages := m.ScanLimit()
		// A full scan does more than compare, and so cannot be skipped, in three cases: keys were
		// deleted in bulk (Map.Drained); this host is on standby or has just taken over; or an
		// option refreshes or expires entries.
		more := m.Drained || !m.State.Standby.TrustsRemovals() || ages
		if m.Kernel != nil && m.equal != nil && m.equal.store == m.State.Store.Digest() && !more {
			was, lease = m.equal, r.lease()
		}
	}); err != nil || was == nil {
		return false, err
	}
	left := was.chunks
	err := r.read(ctx, scan.Reader{}, lease.Kernel, func(c scan.Chunk) error {
		if len(left) == 0 || left[0] != sc.hashChunk(c) {
			return errChanged
		}
		left = left[1:]
		return nil
	})
	if err != nil || len(left) > 0 {
		return false, ctx.Err() // An error of the read is ignored here, because the full scan that follows reports it.
	}
	return true, lease.Call(ctx, func() {
		m.scanBegan = began
		m.noteScanned(began, sc.host.Now())
	})
}
