// Package random turns the random source of a configuration into a generator
// that all goroutines of a member can share.
package random

import (
	crand "crypto/rand"
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"
)

// New returns a generator that is safe for concurrent use. The generator owns
// source. If source is nil, the numbers come from crypto/rand, so that IDs are
// unique even among hosts that boot from one image.
func New(source rand.Source) *rand.Rand {
	if source == nil {
		return rand.New(system{})
	}
	return rand.New(&locked{source: source}) // a Rand has no state but its source
}

// Duration returns a duration in [0, limit). It panics unless limit is positive.
func Duration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}

// Bytes returns n bytes for an ID. They are not secret: keys and the nonces of
// ciphers come from crypto/rand.
func Bytes(r *rand.Rand, n int) []byte {
	var b []byte
	for len(b) < n {
		b = binary.LittleEndian.AppendUint64(b, r.Uint64())
	}
	return b[:n]
}

type system struct{}

func (system) Uint64() uint64 {
	var b [8]byte
	_, _ = crand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

type locked struct {
	mu     sync.Mutex
	source rand.Source
}

func (l *locked) Uint64() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.source.Uint64()
}
