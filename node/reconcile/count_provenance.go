package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A number that the agent finds in a counter may be a new count, which must add to the sum, or a
// copy of the sum, which must not. This file decides between the two. Its terms are:
//
//   - An author is one kernel map on one host. Its share is what it has added to the counters of an
//     element, and a sum is the total of all shares (count.go).
//   - A base has the numbers of an element's latest reset. It begins a generation, which ends all
//     earlier shares (count_reset.go).
//   - A note is what an exchange leaves in the kernel for an element: how much of each number came
//     from other hosts, and a mark, which names the generation (count_exchange.go).
//   - A counter is declared when the configuration makes a field a counter. A note does not cover
//     the counters that were declared after it.
//   - A number wins over its sum if the sum is raised to that number, instead of adding it.

// Provenance says where those numbers of a counter come from that no note covers. Agents save these
// strings to disk, so their spelling must not change.
type Provenance string

const (
	// FromPrograms means that programs of this host have counted the numbers, so they add up.
	FromPrograms Provenance = "counted"
	// FromReplaced means that the kernel map has replaced another one, whose sums a loader may
	// have copied.
	FromReplaced Provenance = "replaced"
	// FromShared means that the hosts have replicated the field under another layout of the map, for
	// example as an ordinary field. So each host has about the same number, which must count once.
	FromShared Provenance = "shared"
	// FromKept means that the counter has stayed declared while others were added or removed. The
	// kernel's notes still hold for it, and programs have counted the numbers that have no note.
	FromKept Provenance = "kept"
)

// Loader is what the user has said about the numbers in a new kernel map. A copy and a new count look
// alike, so without a Loader any rule is a guess.
type Loader string

const (
	LoaderFresh  Loader = "fresh"  // Programs have counted the numbers, from zero.
	LoaderCopies Loader = "copies" // The numbers may include earlier sums.
)

// seedAuthor is in the key of an element's seed. A seed has the starting number of a counter that
// was declared while other counters of the element were in use. Each host finds about the same
// number, which must count once. So the seed is one share that all members write, and the last
// writer wins. A reset would also count the number once, but it would end the shares of the other
// counters, to which hosts with the former configuration still add.
//
// HAZARD: a counter is removed and declared again beside another one, and a host is away during both
// changes. Its old shares then add to the seed, so the counter is too high until the next reset.
var seedAuthor = Author{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe}

// provenance is what a Counts knows about the numbers of a kernel map, until it has read them all.
type provenance struct {
	of        []Provenance // of has the Provenance of each counter. nil means FromKept for all.
	newMap    bool         // The numbers are in a kernel map that a loader has just made.
	lastKnown map[string]lastKnown
}

// lastKnown is what an element had in the replaced kernel map.
type lastKnown struct {
	sums       []uint64
	generation generation
}

// Guesses counts the elements of a new kernel map for which the agent had to guess whether their
// numbers are copies, because the user has set no Loader.
type Guesses struct {
	Elements int
	Example  []byte // Example is the key of one of them.
}

// from returns the Provenance of a counter that no note covers. redeclared says that the element
// does have a note, but one from before the counter was declared.
func (p *provenance) from(counter int, redeclared bool) Provenance {
	from := FromKept
	if p.of != nil {
		from = p.of[counter]
	}
	if from == FromKept && redeclared { // The field's past is unknown, so the number may be a sum.
		return FromShared
	}
	return from
}

func (p *provenance) forget(element []byte) { delete(p.lastKnown, string(element)) }

// SetProvenance states the Provenance of each counter. Call it again with nil once each element of
// the kernel map has had an exchange while Counting.Synced was set. Numbers in later elements then
// count as new.
func (c *Counts) SetProvenance(of []Provenance) {
	c.provenance = provenance{of: of}
	if !slices.Contains(of, FromReplaced) {
		return
	}
	c.provenance.newMap = true
	c.provenance.lastKnown = make(map[string]lastKnown)
	for element := range c.Elements() {
		c.provenance.lastKnown[element] = lastKnown{slices.Clone(c.Sum([]byte(element))), c.sums[element].generation}
	}
}

// SetProvenanceOfNewMap is SetProvenance for a new kernel map with another layout.
func (c *Counts) SetProvenanceOfNewMap(of []Provenance) {
	c.SetProvenance(of)
	c.provenance.newMap = true
}

// TakeGuesses returns the Guesses and forgets them. It returns none until SetProvenance(nil) has
// said that all elements are read, so that the caller reports them together.
func (c *Counts) TakeGuesses() (g Guesses) {
	if c.provenance.of == nil {
		g, c.guesses = c.guesses, Guesses{}
	}
	return g
}

// Provenance returns what SetProvenance got last.
func (c *Counts) Provenance() []Provenance { return c.provenance.of }

// Replaced is SetProvenance with FromReplaced for all counters.
func (c *Counts) Replaced() { c.SetProvenance(slices.Repeat([]Provenance{FromReplaced}, c.counters)) }

// unnoted returns a bit for each counter about which the kernel has noted nothing in an element.
func (c *Counts) unnoted(mismatch *mapwatch.TallyMismatch) uint16 {
	if mismatch.Mark == markNone {
		return c.allCounters()
	}
	return mismatch.Unnoted
}

func (c *Counts) allCounters() uint16 { return uint16(1<<c.counters - 1) }

// adopt decides what the unnoted numbers of an element mean. It writes the new traffic into added.
// If numbers win over their sums, it returns by how much they raise each sum, and otherwise nil.
func (c *Counts) adopt(element []byte, mismatch *mapwatch.TallyMismatch, added []uint64, how *Counting) (raised []uint64) {
	sums := make([]uint64, c.counters)
	copy(sums, c.Sum(element))
	last := make([]uint64, c.counters)
	copy(last, c.provenance.lastKnown[string(element)].sums)
	raised = make([]uint64, c.counters)
	for i, found := range mismatch.Found {
		if c.unnoted(mismatch)>>i&1 == 0 {
			continue
		}
		sum, had := how.fit(i, sums[i]), how.fit(i, last[i])
		from := c.provenance.from(i, mismatch.Mark != markNone)
		mayBeCopy := from == FromShared || from == FromReplaced
		beganAtZero := c.provenance.newMap && how.Loader == LoaderFresh
		switch {
		case !mayBeCopy || beganAtZero:
			// Programs of this host have counted the whole number.
			added[i] = found
		case from == FromReplaced && c.missedReset(element, how):
			// The number is ignored, because a copy would bring back what the reset has wiped.
		case from == FromShared || how.rises(i):
			// The larger of number and sum wins. A shared number must count once, and a copy of a
			// rising counter does not exceed the sum.
			raised[i] = max(found, sum) - sum
		case how.Loader == LoaderCopies:
			// The number never adds. Up to the last known sum, it is only a copy, and must not raise
			// a sum that has fallen since.
			if found > had {
				raised[i] = max(found, sum) - sum
			}
		case found >= had:
			// Without a Loader, a number that reaches the last known sum is taken for a copy of that
			// sum plus new counts.
			added[i] = found - had
		default:
			// A smaller number is taken for a count from zero.
			added[i] = found
		}
	}
	if !slices.ContainsFunc(raised, isCounted) {
		return nil
	}
	return raised
}

// missedReset reports whether an element was reset after the replaced kernel map last got its sums.
// Either of two signs is enough. A later generation than the last known one does not depend on
// clocks, but a restart of the agent loses that sign. A base from after Counting.DetachedAt depends
// on clocks, but still shows after a restart.
func (c *Counts) missedReset(element []byte, how *Counting) bool {
	base, _ := c.entry(element, baseAuthor)
	whileDetached := how.DetachedAt != 0 && base.Version.Time.Wall > how.DetachedAt
	return whileDetached || c.sumOf(element).generation > c.provenance.lastKnown[string(element)].generation
}

// noteGuess adds an element to the Guesses if adopt had to guess. That is so if the kernel map is
// new, no Loader is set, the element has a number other than 0, and there is a present or last known
// sum of which that number may be a copy.
func (c *Counts) noteGuess(element []byte, found []uint64, how *Counting) {
	if !c.provenance.newMap || how.Loader != "" || !slices.ContainsFunc(found, isCounted) {
		return
	}
	if c.Sum(element) == nil && c.provenance.lastKnown[string(element)].sums == nil {
		return
	}
	c.guesses.Elements++
	c.guesses.Example = append(c.guesses.Example[:0], element...)
}

// keepsCounter reports whether some counter of an element was in use before the others were
// declared. If so, its shares must stay, and numbers that win over their sums go into the seed
// (raiseSeed). Otherwise they reset the element (raisedSums).
func (c *Counts) keepsCounter(mismatch *mapwatch.TallyMismatch) bool {
	return c.unnoted(mismatch) != c.allCounters() || slices.Contains(c.provenance.of, FromKept)
}

// raisedSums returns the numbers to which an element is reset if found numbers win over their
// sums. added and raised are the results of adopt.
func (c *Counts) raisedSums(element []byte, added, raised []uint64, how *Counting) []uint64 {
	sums := make([]uint64, c.counters)
	copy(sums, c.Sum(element))
	for i := range sums {
		sums[i] = how.fit(i, sums[i]+added[i]+raised[i])
	}
	return sums
}

// raiseSeed adds to the seed of an element.
func (c *Counts) raiseSeed(element []byte, raised []uint64, wall int64) {
	seed := c.totals(element, seedAuthor)
	for i, n := range raised {
		seed[i] += n
	}
	v := c.sumOf(element).generation.name(c.stamp(element, seedAuthor, wall))
	c.publish(crdt.Entry{Key: keyOf(element, seedAuthor), Value: valueOf(seed), Version: v})
}
