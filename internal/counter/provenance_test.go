package counter

import (
	"hash/maphash"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// countsWith returns a Counts in which another host has counted 7 in each element.
func countsWith(t *testing.T, elements int) *Counts {
	c := New(4, 1, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	c.SetAuthor(AuthorOf(1))
	version := inGeneration(0, crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "other"})
	for i := range elements {
		share := crdt.Entry{Key: keyOf(elementKey(i), AuthorOf(2)), Value: valueOf([]uint64{7}), Version: version}
		if _, won, err := c.Receive(share, "other"); !won {
			t.Fatal("a share has lost: ", err)
		}
	}
	return c
}

// The event loop calls SetAuthor, so the work must not grow with the elements.
func TestNewKernelMapCopiesNoSums(t *testing.T) {
	const elements = 20_000
	c := countsWith(t, elements)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c.SetAuthor(AuthorOf(3))
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 8*elements {
		t.Errorf("SetAuthor has allocated %d bytes for %d elements", allocated, elements)
	}
}

func TestLastKnownSumsOutlastChanges(t *testing.T) {
	const unchanged, reset, ended, judged, added = 0, 1, 2, 3, 4
	c := countsWith(t, added)
	c.Replaced()
	c.Set(elementKey(reset), []uint64{1}, 2)
	c.Set(elementKey(reset), []uint64{2}, 3)
	c.End(elementKey(ended))
	c.forgetLastKnown(elementKey(judged))
	c.Set(elementKey(judged), []uint64{1}, 2)
	c.Set(elementKey(added), []uint64{1}, 2)
	for element, want := range [][]uint64{unchanged: {7}, reset: {7}, ended: {7}, judged: nil, added: nil} {
		if g, sums := c.lastKnown(elementKey(element)); g != 0 || !slices.Equal(sums, want) {
			t.Errorf("element %d had generation %d and the sums %v, want 0 and %v", element, g, sums, want)
		}
	}
}
