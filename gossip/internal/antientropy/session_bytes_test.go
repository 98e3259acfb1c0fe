package antientropy

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/seed"
)

// wiretap records the sums and fingerprints in the messages of a session.
type wiretap struct{ lines []string }

// note records the sums and fingerprints in one message. It sorts the fingerprints, because their
// order is arbitrary.
func (w *wiretap) note(message wire.SyncMessage) {
	sorted := func(b []byte, size int) string {
		var all []string
		for part := range slices.Chunk(b, size) {
			all = append(all, fmt.Sprintf("%x", part))
		}
		slices.Sort(all)
		return strings.Join(all, "\n  ")
	}
	var line string
	switch m := message.(type) {
	case wire.SyncParts:
		line = fmt.Sprintf("%d parts of each of the buckets %v have the sums\n  %x", m.Parts, m.Buckets.All(), []byte(m.Sums))
	case wire.SyncPrints:
		line = fmt.Sprintf("parts %v differ, and have the fingerprints\n  %s", m.Parts.All(), sorted(m.Prints, 6))
	case wire.SyncLack:
		line = fmt.Sprintf("%d of these are lacked; newer than the other side's are\n  %s", len(m.Lacks.All()), sorted(m.Newer, 16))
	default:
		return
	}
	w.lines = append(w.lines, line)
}

// A session computes the same sums and fingerprints as release 9fb8e93, which wrote
// testdata/session.txt. Otherwise mixed clusters would still converge, but would send a whole
// bucket for each entry that differs.
func TestSessionBytes(t *testing.T) {
	const n = 70_000 // With more than 16 entries in a bucket, buckets have parts.
	a, b := newSides(t, 0x0123456789abcdef)
	a.write(0, n, 1)
	b.write(0, n, 1)
	a.write(500, 502, 3)
	b.write(501, 504, 2)
	var tap wiretap
	converse(a, b, rand.New(rand.NewPCG(seed.Base(), 0)), tap.note)
	if a.store.Digest() != b.store.Digest() {
		t.Fatal("the stores differ")
	}
	got := strings.Join(tap.lines, "\n") + "\n"
	if want, err := os.ReadFile("testdata/session.txt"); err != nil || got != string(want) {
		t.Errorf("%v: members now compute\n%s", err, got)
	}
}
