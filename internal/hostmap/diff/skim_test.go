package diff

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"

	"github.com/mapgossip/mapgossip/test/seed"
)

// skimmed is a table whose Skim skips a key, as the kernel's walk of a trie does beside a write.
type skimmed struct {
	*table
	skips        []byte
	scans, skims int
}

func (m *skimmed) HasLen(elements int) bool { return elements == len(m.at) }

func (m *skimmed) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m.scans++
	return m.table.Scan(ctx, fn)
}

func (m *skimmed) Skim(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m.skims++
	return m.table.Scan(ctx, func(key, value []byte, n int) error {
		if bytes.Equal(key, m.skips) {
			return nil
		}
		return fn(key, value, n)
	})
}

func newSkimmed(t *testing.T, keys uint64) (*skimmed, *mirror) {
	m := &skimmed{table: newTable(100, false)}
	for key := range keys {
		m.update(key, 1)
	}
	r := newMirror(t, m)
	r.follow(false)
	r.follow(false)
	return m, r
}

// TestSkimsMissNoChange lets each skim skip the key that was changed last.
func TestSkimsMissNoChange(t *testing.T) {
	m, r := newSkimmed(t, 8)
	random := rand.New(rand.NewPCG(seed.Base(), 0))
	for range 5000 {
		for range random.IntN(3) * random.IntN(2) {
			key := random.Uint64N(16)
			m.skips = word(key)
			switch random.IntN(5) {
			case 0:
				m.delete(key)
			case 1:
				m.update(key, random.Uint64N(2))
			case 2:
				m.poke(key, random.Uint64N(2)<<32+random.Uint64N(2))
			case 3:
				delete(r.known, string(word(key)))
				r.Forget(word(key))
			default:
				m.skips = nil
			}
		}
		r.check(random.IntN(2) == 0)
	}
}

func TestOnlyQuietMapsAreSkimmed(t *testing.T) {
	m, r := newSkimmed(t, 50)
	m.scans = 0
	m.skims = 0
	for range 10 {
		r.follow(false)
	}
	if m.scans != 0 || m.skims != 10 {
		t.Errorf("10 reads of a quiet map have taken %d scans and %d skims", m.scans, m.skims)
	}
	m.skims = 0
	for round := range uint64(10) {
		m.poke(49, 2+round)
		r.follow(false)
	}
	if m.scans != 10 || m.skims != 1 {
		t.Errorf("10 reads of a changing map have taken %d scans and %d skims", m.scans, m.skims)
	}
}
