package antientropy

import (
	"math/rand/v2"
	"testing"

	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/seed"
)

func TestFoldedSessionsConverge(t *testing.T) { sessionsConverge(t, true) }

// cost runs a session between two stores, and returns the bytes and the number of its messages,
// without the entries.
func cost(t *testing.T, folded bool, fill func(a, b *side)) (bytes, messages int) {
	a, b := newSides(t, 1)
	a.session.folded = folded
	fill(a, b)
	converse(a, b, rand.New(rand.NewPCG(seed.Base(), 0)), func(m wire.SyncMessage) {
		bytes, messages = bytes+len(m.(Message).Encode("a")), messages+1
	})
	if a.store.Digest() != b.store.Digest() {
		t.Error("the stores differ after the session")
	}
	return bytes, messages
}

func TestFoldingSavesBytesAndRoundTrips(t *testing.T) {
	const list = 20_000
	differingBy := func(n int) func(a, b *side) {
		return func(a, b *side) {
			a.write(0, list, 1)
			b.write(0, list+n, 1)
		}
	}
	plain, _ := cost(t, false, differingBy(20))
	if folded, _ := cost(t, true, differingBy(20)); folded > plain/4 {
		t.Errorf("20 differences cost %d bytes, and %d without folding", folded, plain)
	}
	_, plain = cost(t, false, differingBy(2000))
	if _, folded := cost(t, true, differingBy(2000)); folded > plain/2 {
		t.Errorf("2,000 differences take %d messages, and %d without folding", folded, plain)
	}
}

// A folded session must size its chunks for the larger store. A chunk sized for the initiator's
// small store would exceed wire.MaxPrints.
func TestFoldedSessionWithMuchLargerStore(t *testing.T) {
	need.Long(t)
	cost(t, true, func(a, b *side) {
		a.write(0, 5000, 1)
		b.write(0, wire.MaxPrints+1000, 1)
	})
}
