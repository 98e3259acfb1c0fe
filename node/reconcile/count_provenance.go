package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Provenance says where a counter's numbers come from, in the elements that a kernel map has before the
// agent has counted in them. Agents save it, so the values must stay.
type Provenance string

const (
	// FromPrograms means that programs of this host have counted the numbers, so they add up.
	FromPrograms Provenance = "counted"
	// FromReplaced means that the kernel map has replaced another one, whose sums a loader may
	// have copied.
	FromReplaced Provenance = "replaced"
	// FromShared means that the hosts have shared the numbers under another layout of the map, so
	// each host has about the same.
	FromShared Provenance = "shared"
	// FromKept means that the counter has stayed while other counters of the kernel map have changed.
	// The kernel's notes still hold for it, and programs have counted the numbers that have no note.
	FromKept Provenance = "kept"
)

// Loader is what the user has said about the numbers in a new kernel map. A copy and a new count look
// alike, so without a Loader any rule is a guess.
type Loader string

const (
	LoaderFresh  Loader = "fresh"  // Programs have counted the numbers, from zero.
	LoaderCopies Loader = "copies" // The numbers may include earlier sums.
)

// seedAuthor is in the key of an element's seed, which has the numbers that counters had when they
// were declared beside running ones. A seed is a share that all members write, so the last writer
// wins, and the numbers count once. A base would end what the hosts with the former counters add
// during the roll-out.
//
// HAZARD: a counter is removed and declared again beside another one, and a host is away during both
// changes. Its old shares then add to the seed, until the next reset.
var seedAuthor = Author{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe}

// provenance is what a Counts knows about the numbers of a kernel map, until it has read them all.
type provenance struct {
	of        []Provenance // of has the Provenance of each counter. nil means FromPrograms.
	newMap    bool         // The numbers are in a kernel map that a loader has just made.
	lastKnown map[string]lastKnown
}

// lastKnown is what an element had in the replaced kernel map.
type lastKnown struct {
	sums       []uint64
	generation generation
}

// Guesses are the elements of a new kernel map whose numbers a Loader would have decided.
type Guesses struct {
	Elements int
	Example  []byte // Example is the key of one of them.
}

// from returns the Provenance of a counter that has no note. redeclared says that the element has a
// note from before the counter was declared.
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

// SetProvenance states the Provenance of each counter, which holds until the call SetProvenance(nil). Make that
// call once all elements of the kernel map have been exchanged with Counting.Synced.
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

// TakeGuesses returns the Guesses since the last call, once all elements have been judged.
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
func (c *Counts) unnoted(element *mapwatch.TallyMismatch) uint16 {
	if element.Mark == markNone {
		return c.allCounters()
	}
	return element.Unnoted
}

func (c *Counts) allCounters() uint16 { return uint16(1<<c.counters - 1) }

// adopt decides what the unnoted numbers of an element mean. It writes the new traffic into added.
// If numbers win over their sums, it returns by how much they raise each sum, and otherwise nil.
func (c *Counts) adopt(key []byte, element *mapwatch.TallyMismatch, added []uint64, how *Counting) (raised []uint64) {
	sums := make([]uint64, c.counters)
	copy(sums, c.Sum(key))
	last := make([]uint64, c.counters)
	copy(last, c.provenance.lastKnown[string(key)].sums)
	raised = make([]uint64, c.counters)
	for i, found := range element.Found {
		if c.unnoted(element)>>i&1 == 0 {
			continue
		}
		sum, had := how.fit(i, sums[i]), how.fit(i, last[i])
		from := c.provenance.from(i, element.Mark != markNone)
		switch {
		case from != FromShared && from != FromReplaced, c.provenance.newMap && how.Loader == LoaderFresh:
			added[i] = found
		case from == FromReplaced && c.missedReset(key, how):
		case from == FromShared, how.rises(i):
			raised[i] = max(found, sum) - sum
		case how.Loader == LoaderCopies:
			if found > had { // Otherwise the number is a copy, although the sum may have fallen since.
				raised[i] = max(found, sum) - sum
			}
		case found >= had:
			added[i] = found - had
		default:
			added[i] = found
		}
	}
	if !slices.ContainsFunc(raised, isCounted) {
		return nil
	}
	return raised
}

// missedReset reports whether an element was reset after the replaced kernel map last got its sums.
// A copy of that map holds what the reset has wiped. The generations tell that whatever the clocks
// say, but only the time outlasts a restart of the agent.
func (c *Counts) missedReset(element []byte, how *Counting) bool {
	base, _ := c.entry(element, baseAuthor)
	whileDetached := how.DetachedAt != 0 && base.Version.Time.Wall > how.DetachedAt
	return whileDetached || c.sumOf(element).generation > c.provenance.lastKnown[string(element)].generation
}

// noteGuess counts an element that adopt has judged, if a Loader could have changed the result. That
// takes a number in the element, and a past that the number may be a copy of.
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

// keepsCounter reports whether some counter of an element has been counting before the others.
func (c *Counts) keepsCounter(element *mapwatch.TallyMismatch) bool {
	return c.unnoted(element) != c.allCounters() || slices.Contains(c.provenance.of, FromKept)
}

// raisedSums returns the numbers to which an element is reset if its found numbers win.
func (c *Counts) raisedSums(key []byte, added, raised []uint64, how *Counting) []uint64 {
	sums := make([]uint64, c.counters)
	copy(sums, c.Sum(key))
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
