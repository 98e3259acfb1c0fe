package reconcile

import "slices"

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
)

// provenance is what a Counts knows about the numbers of a kernel map, until it has read them all.
type provenance struct {
	of        []Provenance        // of has the Provenance of each counter. nil means FromPrograms.
	lastKnown map[string][]uint64 // lastKnown has the sums that the replaced kernel map had.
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

// adopt decides how much of the numbers found in an element without a note is new traffic, and
// writes that into added. If a found number replaces the sum instead, adopt returns the numbers to
// which the element must be reset.
func (c *Counts) adopt(element []byte, found, added []uint64, how *Counting) (reset []uint64) {
	if copy(added, found); c.provenance.of == nil {
		return nil
	}
	sums, lastKnown, replaces := make([]uint64, c.counters), c.provenance.lastKnown[string(element)], false
	copy(sums, c.Sum(element))
	for i, from := range c.provenance.of {
		switch sum := how.fit(i, sums[i]); {
		case from == FromShared, from == FromReplaced && how.rises(i):
			added[i] = max(found[i], sum) - sum
			replaces = replaces || added[i] > 0
		case from == FromReplaced && lastKnown != nil && found[i] >= how.fit(i, lastKnown[i]):
			added[i] -= how.fit(i, lastKnown[i])
		}
		sums[i] = how.fit(i, sums[i]+added[i])
	}
	if !replaces {
		return nil
	}
	return sums
}
