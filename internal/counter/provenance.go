package counter

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A number that the agent finds in a counter may be a new count, which must add to the sum, or a
// copy of the sum, which must not. This file decides between the two. Its terms are:
//
//   - An author is one kernel map on one host. Its share is what it has added to the counters of an
//     element, and a sum is the total of all shares (doc.go).
//   - A base has the numbers of an element's latest reset. It begins a generation, which ends all
//     earlier shares (reset.go).
//   - A note is what an exchange leaves in the kernel for an element: how much of each number came
//     from other hosts, and a mark, which names the generation (exchange.go).
//   - A counter is declared when the configuration makes a field a counter. A note does not cover
//     the counters that were declared after it.
//   - A number wins over its sum if the sum is raised to that number, instead of adding it.
//
// A sum must never be too high. So a number that may be a copy never adds, unless the user says so.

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
	// FromUnknown means that neither the saved state nor the kernel knows the map's past. The numbers
	// are FromPrograms, unless the cluster shows that they may be copies.
	FromUnknown Provenance = "unknown"
)

// Loader is what the user has said about the numbers in a new kernel map. A copy and a new count look
// alike, so without a Loader new counts can be lost.
type Loader string

const (
	LoaderFresh  Loader = "fresh"  // Programs have counted the numbers, from zero.
	LoaderCopies Loader = "copies" // The numbers may include earlier sums.
)

// provenance is what a Counts knows about the numbers of a kernel map, until it has read them all.
type provenance struct {
	of        []Provenance // of has the Provenance of each counter. nil means FromKept for all.
	newMap    bool         // The numbers are in a kernel map that a loader has just made.
	stateless bool         // The store began empty, see SetProvenanceByNotes.
	// remembers says that Counts.lastKnown has what elements had in a replaced kernel map. A copy of
	// all sums would stall the event loop, so changed has only the elements that have changed since, or
	// that were judged.
	remembers bool
	changed   elementTable[lastState]
}

// lastState is what an element had in the replaced kernel map, besides its sums.
type lastState struct {
	generation crdt.Generation
	known      bool // The element had counts, and its numbers are not judged yet.
}

// Guesses counts the elements of a new kernel map whose numbers the agent has taken for copies,
// because the user has set no Loader.
type Guesses struct {
	Elements int
	Example  []byte // Example is the key of one of them.
}

// provenanceOf returns the Provenance of a counter that no note covers. redeclared says that the
// element does have a note, but one from before the counter was declared.
func (c *Counts) provenanceOf(element []byte, counter int, redeclared bool, how *Counting) Provenance {
	from := FromKept
	if c.provenance.of != nil {
		from = c.provenance.of[counter]
	}
	switch {
	case from != FromKept && from != FromUnknown:
		return from
	case redeclared: // The field's past is unknown, so the number may be a sum.
		return FromShared
	case c.mayBeReplaced(element, how):
		return FromReplaced
	}
	return FromPrograms
}

// isUnknown reports whether the numbers are FromUnknown. That holds for all counters or for none.
func (p *provenance) isUnknown() bool { return slices.Contains(p.of, FromUnknown) }

// mayBeReplaced reports whether numbers that are FromUnknown may be copies. The last host of a
// roll-out meets no other layout, but it finds the base or the seed that the first host has written.
func (c *Counts) mayBeReplaced(element []byte, how *Counting) bool {
	if !c.provenance.isUnknown() {
		return false
	}
	return how.SharedBefore || c.sumOf(element).generation > 0 || c.seeded(element) != 0
}

// SetProvenance states the Provenance of each counter. Call it again with nil once each element of
// the kernel map has had an exchange while Counting.Synced was set. Numbers in later elements then
// count as new.
func (c *Counts) SetProvenance(of []Provenance) {
	replaced := slices.Contains(of, FromReplaced)
	c.provenance = provenance{of: of, newMap: replaced, remembers: replaced && c.Len() > 0, changed: c.provenance.changed}
	c.provenance.changed.reset()
}

// lastKnown returns the generation and the sums that an element had in the replaced kernel map. The
// sums are nil if it had none, or if its numbers are judged.
func (c *Counts) lastKnown(element []byte) (crdt.Generation, []uint64) {
	last, sums := c.provenance.changed.get(element)
	switch {
	case last != nil && last.known:
		return last.generation, sums
	case last != nil || !c.provenance.remembers || c.Sum(element) == nil:
		return 0, nil
	}
	return c.sumOf(element).generation, c.Sum(element)
}

// keepLastKnown must precede each change of an element's sums, so that lastKnown stays the same.
func (c *Counts) keepLastKnown(element []byte) {
	if !c.provenance.remembers {
		return
	}
	g, sums := c.lastKnown(element)
	last, kept := c.provenance.changed.put(element)
	*last = lastState{generation: g, known: sums != nil}
	copy(kept, sums)
}

// forgetLastKnown notes that the numbers of an element are judged.
func (c *Counts) forgetLastKnown(element []byte) {
	if c.provenance.remembers {
		last, _ := c.provenance.changed.put(element)
		last.known = false
	}
}

// SetProvenanceOfNewMap is SetProvenance for a new kernel map with another layout.
func (c *Counts) SetProvenanceOfNewMap(of []Provenance) {
	c.SetProvenance(of)
	c.provenance.newMap = true
}

// SetProvenanceByNotes is SetProvenance for a Counts without saved state. noted and hasNotes are the
// results of mapwatch.Tally.Noted.
func (c *Counts) SetProvenanceByNotes(noted uint16, hasNotes bool, loader Loader) {
	of := make([]Provenance, c.counters)
	for i := range of {
		switch {
		case loader == LoaderCopies:
			of[i] = FromReplaced
		case noted>>i&1 != 0:
			of[i] = FromKept
		case hasNotes:
			of[i] = FromShared
		case loader == LoaderFresh:
			of[i] = FromPrograms
		default:
			of[i] = FromUnknown
		}
	}
	c.SetProvenance(of)
	c.provenance.stateless = true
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

// InNewMap reports whether the numbers of Provenance are in a kernel map that a loader has just made.
func (c *Counts) InNewMap() bool { return c.provenance.newMap }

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
// outdated is the result of outdatedBySeeds.
func (c *Counts) adopt(element []byte, mismatch *mapwatch.TallyMismatch, outdated uint16, added []uint64, how *Counting) (raised []uint64) {
	sums := c.newNumbers()
	copy(sums, c.Sum(element))
	last := c.newNumbers()
	_, lastSums := c.lastKnown(element)
	copy(last, lastSums)
	raised = c.newNumbers()
	for i, found := range mismatch.Found {
		if c.unnoted(mismatch)>>i&1 == 0 {
			continue
		}
		sum, had := how.fit(i, sums[i]), how.fit(i, last[i])
		from := c.provenanceOf(element, i, mismatch.Mark != markNone, how)
		isOutdated := outdated>>i&1 != 0
		mayBeCopy := from == FromShared || from == FromReplaced
		beganAtZero := c.provenance.newMap && how.Loader == LoaderFresh
		switch {
		case isOutdated:
			raised[i] = max(found, sum) - sum
		case !mayBeCopy || beganAtZero:
			// Programs of this host have counted the whole number.
			added[i] = found
		case from == FromReplaced && c.mayUndoFall(element, i, how):
			// The number is ignored, because a copy would bring back what was wiped or subtracted.
		case from == FromShared || how.rises(i) || found > had:
			// The larger of number and sum wins, so the number counts once. Up to the last known sum,
			// a copy of a plain counter must not raise a sum that has fallen since.
			raised[i] = max(found, sum) - sum
		}
	}
	if !slices.ContainsFunc(raised, isCounted) {
		return nil
	}
	return raised
}

// mayUndoFall reports whether a number in a new kernel map may have been copied before its sum fell.
// LoaderCopies says that the copy is recent. Without a Loader, it can have any age.
func (c *Counts) mayUndoFall(element []byte, counter int, how *Counting) bool {
	if how.Loader != "" {
		return c.missedReset(element, how)
	}
	wasReset := c.sumOf(element).generation > 0
	wasCounted := c.Latest(element) != crdt.Version{}
	return wasReset || (wasCounted && !how.rises(counter))
}

// missedReset reports whether an element was reset after the replaced kernel map last got its sums.
// Either of two signs is enough. A later generation than the last known one does not depend on
// clocks, but a restart of the agent loses that sign. A base from after Counting.DetachedAt depends
// on clocks, but still shows after a restart.
func (c *Counts) missedReset(element []byte, how *Counting) bool {
	base, _ := c.entry(element, baseAuthor)
	whileDetached := how.DetachedAt != 0 && base.Version.Time.Wall > how.DetachedAt
	last, _ := c.lastKnown(element)
	return whileDetached || c.sumOf(element).generation > last
}

// noteGuess adds an element to the Guesses if adopt had to guess. That is so if the kernel map may
// be new, no Loader is set, the element has a number other than 0, and there is a present or last known
// sum of which that number may be a copy.
func (c *Counts) noteGuess(element []byte, found []uint64, how *Counting) {
	mayBeNew := c.provenance.newMap || c.mayBeReplaced(element, how)
	if !mayBeNew || how.Loader != "" || !slices.ContainsFunc(found, isCounted) {
		return
	}
	if _, last := c.lastKnown(element); last == nil && c.Sum(element) == nil {
		return
	}
	c.guesses.Elements++
	c.guesses.Example = append(c.guesses.Example[:0], element...)
}

// keepsCounter reports whether some counter of an element was in use before the others were
// declared. If so, its shares must stay, and numbers that win over their sums are sown
// (seed.go). Otherwise they reset the element (raisedSums).
func (c *Counts) keepsCounter(element []byte, mismatch *mapwatch.TallyMismatch, raised []uint64) bool {
	if c.unnoted(mismatch) != c.allCounters() || slices.Contains(c.provenance.of, FromKept) {
		return true
	}
	// A new kernel map has no notes. There, the counters that have no sum yet are the new ones.
	inUse := nonzero(c.Sum(element))
	return inUse != 0 && inUse&nonzero(raised) == 0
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
