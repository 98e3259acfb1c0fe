//go:build linux

package mapwatch

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// After rhashRestarts scans that lost their place, ErrBusy is reported.
const rhashRestarts = 100

// scanRHash is Scan of an rhash. The kernel walks it from key to key without a
// lock, and finds its place by a key that the caller names
// (__rhtab_map_lookup_and_delete_batch in kernel/bpf/hashtab.c). Two things can
// disturb it:
//
//   - The key is deleted. In between two calls that is an error. Within a call, it
//     looks like the end of the map (seen on 7.3).
//   - The map grows or shrinks, which gives its keys another order. The walk then
//     passes keys twice, or none of a part.
//
// So each call begins at the last key that was passed and is still there. Only if
// nothing follows that key, the scan has ended.
func (m *hostMap) scanRHash(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	keyBytes := m.shape.KeyBytes
	valueBytes := m.shape.ValueBytes
	size := m.chunkSize() + 1 // the first one of a call was passed before
	keys := make([]byte, size*keyBytes)
	values := make([]byte, size*valueBytes)
	out := make([]byte, max(4, keyBytes)) // the next key, which can be gone when it is needed
	var passed []byte                     // the keys of the latest part, as far as they may still be there
	for restarts, tries := 0, 0; ; {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("scan map %s: %w", m.shape.Target, err)
		}
		var in []byte
		known := 0 // elements at the start that were passed before
		if len(passed) > 0 {
			in, known = passed[len(passed)-keyBytes:], 1
		}
		n, err := m.lookupBatch(in, out, keys, values, size)
		switch ended := errors.Is(err, unix.ENOENT); {
		case n > known:
			tries = 0
			if err := fn(keys[known*keyBytes:n*keyBytes], values[known*valueBytes:n*valueBytes], n-known); err != nil {
				return err
			}
			passed = append(passed[:0], keys[:n*keyBytes]...)
		case ended && n == known:
			return nil
		case in != nil && (ended || errors.Is(err, unix.EAGAIN)): // it was deleted
			passed = passed[:len(passed)-keyBytes]
			if len(passed) > 0 {
				continue
			}
			restarts++
			if restarts == rhashRestarts {
				return m.explainLocking("scan", errUnstable)
			}
		case err == nil: // the kernel had other work
		case transient(err) && tries < busyTries:
			pauseBusy(tries)
			tries++
		default:
			return m.explainLocking("scan", err)
		}
	}
}
