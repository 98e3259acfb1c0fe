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
	of        []Provenance        // of has the Provenance of each counter. nil means FromPrograms.
	lastKnown map[string][]uint64 // lastKnown has the sums that the replaced kernel map had.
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
	c.provenance.lastKnown = make(map[string][]uint64)
	for element := range c.Elements() {
		c.provenance.lastKnown[element] = slices.Clone(c.Sum([]byte(element)))
	}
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
	lastKnown := c.provenance.lastKnown[string(key)]
	raised = make([]uint64, c.counters)
	for i, found := range element.Found {
		if c.unnoted(element)>>i&1 == 0 {
			continue
		}
		sum := how.fit(i, sums[i])
		switch from := c.provenance.from(i, element.Mark != markNone); {
		case from == FromShared, from == FromReplaced && how.rises(i):
			raised[i] = max(found, sum) - sum
		case from == FromReplaced && lastKnown != nil && found >= how.fit(i, lastKnown[i]):
			added[i] = found - how.fit(i, lastKnown[i])
		default:
			added[i] = found
		}
	}
	if !slices.ContainsFunc(raised, isCounted) {
		return nil
	}
	return raised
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
