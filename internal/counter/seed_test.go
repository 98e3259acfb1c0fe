package counter

import (
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/crdt"
)

// Seeds, a base and shares arrive in any order. Each counter then has its latest seed, and all later entries.
func TestSeedsResetSingleCounters(t *testing.T) {
	const counters = 3
	authors := []Author{baseAuthor, excessAuthor, seedAuthor(0), seedAuthor(1), AuthorOf(1), AuthorOf(2)}
	rapid.Check(t, func(t *rapid.T) {
		var entries []crdt.Entry
		want := make([]uint64, counters)
		for i, author := range rapid.Permutation(authors).Draw(t, "by age") {
			totals := rapid.SliceOfN(rapid.SampledFrom([]uint64{0, 1 << i}), counters, counters).Draw(t, "totals")
			for counter, n := range totals {
				if author.isSeed() && n != 0 {
					want[counter] = 0
				}
				want[counter] += n
			}
			v := inGeneration(1, crdt.Version{Time: crdt.Timestamp{Wall: int64(i+1) * int64(time.Second)}, Member: "other"})
			entries = append(entries, crdt.Entry{Key: keyOf(quotaKey, author), Value: valueOf(totals), Version: v})
		}
		receive := func(c *Counts, entries []crdt.Entry) {
			for _, e := range entries {
				if _, _, err := c.Receive(e, "other"); err != nil {
					t.Fatal(err)
				}
			}
			if got := c.Sum(quotaKey); !slices.Equal(got, want) {
				t.Fatalf("the sums are %b, want %b", got, want)
			}
		}
		stored := func(c *Counts) (all []crdt.Entry) {
			for e := range c.Store.All() {
				all = append(all, cloneEntry(e))
			}
			return all
		}
		a := New(len(quotaKey), counters, "a", crdt.NewClock(time.Hour), maphash.MakeSeed())
		b := New(len(quotaKey), counters, "b", crdt.NewClock(time.Hour), maphash.MakeSeed())
		receive(a, rapid.Permutation(entries).Draw(t, "to a"))
		receive(b, rapid.Permutation(entries).Draw(t, "to b"))
		receive(a, stored(b))
		receive(b, stored(a))
		if a.Store.Digest() != b.Store.Digest() {
			t.Fatalf("the stores differ: %v and %v", stored(a), stored(b))
		}

		// Release 0.8.0 knows no seeds, and adds up the latest version of each entry.
		released := New(len(quotaKey), counters, "c", crdt.NewClock(time.Hour), maphash.MakeSeed())
		for _, e := range slices.Concat(entries, stored(a)) {
			if _, _, err := released.store(e); err != nil {
				t.Fatal(err)
			}
		}
		if got := released.Sum(quotaKey); !slices.Equal(got, want) {
			t.Fatalf("release 0.8.0 has the sums %b, want %b", got, want)
		}
	})
}
