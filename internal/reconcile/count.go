package reconcile

import (
	"encoding/binary"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Programs of all hosts add to a counter, and each host's kernel map has the sum. The sum cannot be
// replicated as one entry: hosts add at the same time, and the last writer would erase the additions
// of the others. The amount that one host has added can be an entry, because no other host writes it.
//
// So a map with counters has a second store, in a Counts. It has an entry for each element and
// author, the author's share: the totals that it has added to the element's counters. An author is
// one kernel map on one host (mapwatch.Tally.Author), and its share is the kernel's number minus
// what came from others. So an author needs no memory of its own:
//
//   - A process that was killed, or lost its entries, reads its share again.
//   - After a reboot, or in a new kernel map, a new author begins with 0. The share of the author
//     before is an entry like those of other hosts, and stays.
//   - A member that leaves for good leaves its shares. So an element has an entry for each kernel
//     map that programs have counted in, until it is reset or deleted.
//
// A counter is the sum of its element's entries, modulo 2^64, or 2^32 for counters of 4 bytes. A
// share can go down: a program that subtracts, or writes 0, takes that much away from its own share.
// Whether the element exists is decided by its ordinary entry, in the Map of the other fields.
//
//	count_reset.go       resets and deletes, which end all shares of an element
//	count_exchange.go    how the sums reach the kernel map, and what its numbers mean
//	count_backlog.go     exchanges that are spread over many iterations of the event loop
//	count_provenance.go  numbers that a kernel map had before the agent counted in it
//	count_seed.go        a counter that is declared beside others
//	count_lru.go         sums in a map that evicts elements
//	count_window.go      counters that programs reset all the time
//	count_table.go       the tables that hold the state of each element

// Author names one kernel map on one host.
type Author [8]byte

// AuthorOf returns the Author for a mapwatch.Tally.Author.
func AuthorOf(id uint64) (a Author) {
	binary.BigEndian.PutUint64(a[:], id)
	return a
}

const countBytes = 8 // the size of one total in an entry, which is big endian

// Counts stores what each author (one kernel map on one host) has added to the counters in the elements of one map. Its entries
// are replicated and saved like those of any Map, but are never written to a kernel map.
type Counts struct {
	Map *Map
	// Postpones may take over an element of which another host's share has just changed, so that
	// the element is not queued (see Due). The caller must then Read it later. Postpones may be nil.
	Postpones func(element []byte) bool
	// Signed says that programs may add negative numbers to rising counters, so that a sum can be negative.
	Signed bool

	counters int
	author   Author              // the author of this host's kernel map; zero: there is no kernel map
	authors  map[Author]struct{} // all authors that have had entries; some may have none left
	counting bool                // a held-back total has changed, which proves that this host has traffic, see Exchanged
	fell     bool                // see Fell
	due      []rowID             // the elements whose counters must be read and updated in the kernel map
	retries  []mapwatch.TallyOp  // These operations resolve mismatches, and come before those of due.
	backlog  backlog

	sums elementTable[sumState] // The numbers are sum.totals.
	// unsent has this host's totals while they are not published, because they may belong to a
	// connection that has ended.
	unsent   elementTable[struct{}]
	readings elementTable[reading]  // If the map evicts, readings has the elements that have had an exchange.
	deferred elementTable[struct{}] // These elements wait for ReadDeferred.

	lastDelete  int64 // See LastDelete.
	seedAuthors int   // No element has had a seed of seedAuthor(seedAuthors) or a later one.

	provenance provenance
	guesses    Guesses

	key       []byte             // entry reuses this buffer.
	ops       []mapwatch.TallyOp // Due reuses this buffer, and the next two.
	opKeys    []byte
	opNumbers []uint64
}

// sum refers to an element's row in Counts.sums.
type sum struct {
	*sumState
	row    rowID
	totals []uint64 // the sum over all authors, for each counter
}

// sumState is the state of one element's counters.
type sumState struct {
	generation crdt.Generation // Shares of earlier generations are tombstones.
	live       int32           // how many of the element's entries are not tombstones
	postponed  bool            // the kernel lacks counts of other hosts, see Counts.Postpones
	due        bool            // the element is in Counts.due
	backlogged bool            // the element is in Counts.backlog
	read       bool            // the next exchange publishes what programs of this host have added
}

// NewCounts returns the Counts for a map with keys of keyBytes bytes and the given number of counters in each value. The other
// arguments are those of New.
func NewCounts(keyBytes, counters int, member string, clock *crdt.Clock, seed maphash.Seed) *Counts {
	c := &Counts{counters: counters, authors: make(map[Author]struct{}), key: make([]byte, keyBytes+len(Author{}))}
	c.sums = newElementTable[sumState](counters, seed)
	c.unsent = newElementTable[struct{}](counters, seed)
	c.readings = newElementTable[reading](counters, seed)
	c.deferred = newElementTable[struct{}](0, seed)
	c.provenance.changed = newElementTable[lastState](counters, seed)
	c.Map = New(CountsShape(keyBytes, counters), Options{}, member, clock, seed)
	c.Map.totals, c.Map.unbound, c.Map.List.fixed = c, true, true
	return c
}

// CountsShape returns the shape of the entries of a Counts.
func CountsShape(keyBytes, counters int) mapwatch.Shape {
	return mapwatch.Shape{Type: "counts", KeyBytes: keyBytes + len(Author{}), ValueBytes: countBytes * counters}
}

// SetAuthor sets the Author that identifies this host's current kernel map. It adds all elements
// to the Backlog, so that this kernel map gets their sums.
func (c *Counts) SetAuthor(a Author) {
	if c.author != (Author{}) && c.author != a {
		c.Replaced()
	}
	c.author = a
	c.readings.reset()
	for row := range c.sums.between(1, c.sums.end) {
		c.addToBacklog(row)
	}
}

// entry returns an author's entry for an element, which may be a tombstone. Its memory is the store's.
func (c *Counts) entry(element []byte, a Author) (e crdt.Entry, known bool) {
	if _, hasEntries := c.authors[a]; !hasEntries { // A search in a large store waits for memory.
		return crdt.Entry{}, false
	}
	return c.Map.Store.Get(append(append(c.key[:0], element...), a[:]...))
}

// entries returns the entries of an element that are not tombstones. The loop may delete them.
func (c *Counts) entries(element []byte) iter.Seq[crdt.Entry] {
	return func(yield func(crdt.Entry) bool) {
		for author := range c.authors {
			if e, known := c.entry(element, author); known && !e.Deleted && !yield(e) {
				return
			}
		}
	}
}

// totals returns what an author has added to each counter of an element.
func (c *Counts) totals(element []byte, a Author) []uint64 {
	e, _ := c.entry(element, a)
	totals := make([]uint64, c.counters)
	addNumbers(totals, e.Value, 1)
	return totals
}

// addNumbers adds the numbers in an entry's value to totals, or with the sign -1 subtracts them.
func addNumbers(totals []uint64, value []byte, sign int64) {
	for i := range len(value) / countBytes {
		totals[i] += uint64(sign) * binary.BigEndian.Uint64(value[i*countBytes:])
	}
}

// valueOf is the reverse of numbers.
func valueOf(totals []uint64) []byte {
	value := make([]byte, 0, countBytes*len(totals))
	for _, n := range totals {
		value = binary.BigEndian.AppendUint64(value, n)
	}
	return value
}

func numbers(value []byte) []uint64 {
	var totals []uint64
	for ; len(value) > 0; value = value[countBytes:] {
		totals = append(totals, binary.BigEndian.Uint64(value))
	}
	return totals
}

func keyOf(element []byte, a Author) []byte { return append(slices.Clip(element), a[:]...) }

func elementOf(key []byte) []byte { return key[:len(key)-len(Author{})] }

func authorOf(key []byte) Author { return Author(key[len(key)-len(Author{}):]) }

// SplitCounts returns the parts of an entry of a Counts. A tombstone has no totals.
func SplitCounts(e crdt.Entry) (element []byte, author Author, totals []uint64) {
	return elementOf(e.Key), authorOf(e.Key), numbers(e.Value)
}

func (c *Counts) sumAt(row rowID) sum {
	state, totals := c.sums.at(row)
	return sum{state, row, totals}
}

// findSum returns the state of an element, or false if the element has none.
func (c *Counts) findSum(element []byte) (s sum, known bool) {
	row := c.sums.find(element)
	return c.sumAt(row), row != 0
}

// sumOf returns the state of an element, which it creates if necessary.
func (c *Counts) sumOf(element []byte) sum {
	row, isNew := c.sums.add(element)
	s := c.sumAt(row)
	if isNew {
		s.generation = c.baseGeneration(element)
	}
	return s
}

// Prefetched yields the numbers below n. It loads the state of each element(i) ahead, so that the CPU
// waits for memory once for many elements. In a large map, that wait is most of an element's cost.
func (c *Counts) Prefetched(n int, element func(i int) []byte) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range n {
			if i%PrefetchKeys == 0 {
				c.sums.prefetch(n-i, func(ahead int) []byte { return element(i + ahead) })
			}
			if !yield(i) {
				return
			}
		}
	}
}

// prefetch implements Map.Prefetch for the Map of a Counts. A key may have any size.
func (c *Counts) prefetch(n int, key func(i int) []byte) {
	c.sums.prefetch(n, func(i int) []byte {
		if len(key(i)) != len(c.key) {
			return nil
		}
		return elementOf(key(i))
	})
}

// removeSum removes the state of an element, which must not await an exchange.
func (c *Counts) removeSum(element []byte) {
	c.readings.remove(element)
	c.sums.remove(element)
}

// store merges an entry into the store, and updates the sums of its element. It does not look at
// generations; merge does.
func (c *Counts) store(e crdt.Entry) (crdt.Slot, bool, error) {
	var memory [countBytes * mapwatch.CountersLimit]byte
	cur, _ := c.Map.Store.Get(e.Key)
	before := append(memory[:0], cur.Value...)
	slot, won, err := c.Map.Store.Merge(e)
	if err != nil || !won {
		return slot, false, err
	}
	author := authorOf(e.Key)
	c.authors[author] = struct{}{}
	if author.isSeed() {
		c.seedAuthors = max(c.seedAuthors, int(author[len(author)-1])+1)
	}
	c.keepLastKnown(elementOf(e.Key))
	s := c.sumOf(elementOf(e.Key))
	addNumbers(s.totals, before, -1)
	addNumbers(s.totals, e.Value, 1)
	if len(before) > 0 {
		s.live--
	}
	if !e.Deleted {
		s.live++
	}
	return slot, true, nil
}

// publish merges an entry that this member has made, and queues it to be saved and sent.
func (c *Counts) publish(e crdt.Entry) {
	if slot, won, _ := c.merge(e); won { // This member's entries fit the store.
		c.Map.Counters.Local++
		c.Map.out.changed(slot, "")
	}
}

// receive implements Map.Receive for the Map of a Counts.
func (c *Counts) receive(e crdt.Entry, from string) (crdt.Slot, bool, error) {
	postponed := c.postpones(e)
	seeded := c.newlySeeded(e)
	slot, won, err := c.merge(e)
	if !won {
		return slot, false, err
	}
	if seeded != 0 {
		c.readings.remove(elementOf(e.Key)) // The seed may include what was counted since.
		c.clearOwn(elementOf(e.Key), seeded&c.seeded(elementOf(e.Key)))
	}
	if postponed {
		c.sumOf(elementOf(e.Key)).postponed = true
	} else {
		c.Touch(elementOf(e.Key))
	}
	c.Map.Counters.Remote++
	c.Map.out.changed(slot, from)
	return slot, true, nil
}

// postpones offers the element of a received entry to Postpones. A reset, a seed or the end of a share
// never waits, because it may leave the numbers as they are, and only change the kernel's note.
func (c *Counts) postpones(e crdt.Entry) bool {
	if c.Postpones == nil || e.Deleted || len(e.Key) != len(c.key) {
		return false
	}
	s, known := c.findSum(elementOf(e.Key))
	g, _ := e.Version.Time.Generation()
	resets := authorOf(e.Key) == baseAuthor || authorOf(e.Key).isSeed()
	onlyAdds := known && s.live > 0 && s.generation == g && !resets
	return onlyAdds && c.Postpones(elementOf(e.Key))
}

// wasCollected reports whether e is a tombstone that only the disk still has. The base of such a
// delete would end the later shares, which have begun again with generation 0.
func wasCollected(e crdt.Entry, floor int64) bool { return e.Deleted && e.Version.Time.Wall <= floor }

// Restore merges a saved entry of a store that had collected its tombstones up to floor. The error is
// that of crdt.Store.Merge.
func (c *Counts) Restore(e crdt.Entry, floor int64) error {
	if wasCollected(e, floor) {
		return nil
	}
	_, won, err := c.merge(e)
	if won {
		c.addToBacklog(c.sumOf(elementOf(e.Key)).row)
	}
	return err
}

// IsPostponed reports whether an element needs an exchange for Postpones, or is in the Backlog. Its
// numbers do not show that: programs may have added just as much as the kernel lacks.
func (c *Counts) IsPostponed(element []byte) bool {
	s, known := c.findSum(element)
	return known && (s.postponed || s.backlogged)
}

// Inherit takes over the entries of an earlier Counts. The entries keep their versions, so members
// that inherit the same shares count them once. columns has each counter's index in the earlier
// Counts, or -1 if the counter is new. The caller saves the entries. Inherit reads earlier only
// by crdt.Store.All, and does not use the clock, so it can run beside the event loop.
func (c *Counts) Inherit(earlier *crdt.Store, columns []int) {
	hasNew := slices.Contains(columns, -1)
	totals := make([]uint64, c.counters)
	for e := range earlier.All() {
		// This host's share is read from the kernel again. Inherited, it would erase what it has in a
		// redeclared counter on the hosts that have kept that counter.
		isReadAgain := hasNew && !e.Deleted && authorOf(e.Key) == c.author
		if isReadAgain {
			c.Read(elementOf(e.Key))
			continue
		}
		if !e.Deleted {
			for i, column := range columns {
				if column >= 0 {
					totals[i] = binary.BigEndian.Uint64(e.Value[column*countBytes:])
				}
			}
			e.Value = valueOf(totals)
		}
		_, _, _ = c.merge(e) // The caller has compared the sizes.
		c.Touch(elementOf(e.Key))
	}
	c.MoveDueToBacklog()
}

// EndWithoutEntry drops the counts of the elements that have no live entry in elements, and have not
// been counted in since the wall time before. A later share may have overtaken its entry. It takes
// one step of w.
func (c *Counts) EndWithoutEntry(w *Walk, elements *Map, before int64) {
	for element := range c.NextElements(w) {
		e, known := elements.Store.Get(element)
		isLive := known && !e.Deleted
		if !isLive && c.Latest(element).Time.Wall < before {
			c.End(element)
		}
	}
}

// Len returns about how many elements have counts.
func (c *Counts) Len() int { return c.sums.len() }

// Sum returns what all authors together have added to each counter of an element, or nil if they have added nothing. The result
// is valid until the next event.
func (c *Counts) Sum(element []byte) []uint64 {
	s, known := c.findSum(element)
	if !known || s.live == 0 {
		return nil
	}
	if c.Signed || !slices.ContainsFunc(s.totals, belowZero) {
		return s.totals
	}
	shown := slices.Clone(s.totals)
	for i, total := range shown {
		if belowZero(total) {
			shown[i] = 0
		}
	}
	return shown
}

// OwnShare returns what this host has published for each counter of an element.
func (c *Counts) OwnShare(element []byte) []uint64 { return c.totals(element, c.author) }

// belowZero reports whether a total is negative, because more was subtracted than added. No counter of 8 bytes reaches the sign
// bit by counting.
func belowZero(total uint64) bool { return int64(total) < 0 }

// Elements returns the elements that have counts, in a random order. A key is valid as long as its
// element has counts, and the loop may End the element that it has got.
func (c *Counts) Elements() iter.Seq[[]byte] { return c.elementsIn(c.sums.all()) }

// NextElements is Elements for one step of w.
func (c *Counts) NextElements(w *Walk) iter.Seq[[]byte] { return c.elementsIn(c.sums.step(w)) }

func (c *Counts) elementsIn(rows iter.Seq[rowID]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for row := range rows {
			if c.sumAt(row).live > 0 && !yield(c.sums.key(row)) {
				return
			}
		}
	}
}

// WithoutEntry returns how many elements of an array have counts, but no live entry in elements. The
// array has that length on this host.
//
// A search for each element would wait for memory each time. So WithoutEntry reads both tables in the
// order of their memory, and compares them by the indexes.
func (c *Counts) WithoutEntry(elements *crdt.Store, length int) (n int) {
	indexOf := func(key []byte) (index crdt.Slot, fits bool) {
		index = crdt.Slot(binary.NativeEndian.Uint32(key))
		return index, len(key) == 4 && uint64(index) < uint64(length)
	}
	var live slotSet
	for slot := range elements.Slots() {
		if e, known := elements.At(slot); known && !e.Deleted {
			if index, fits := indexOf(e.Key); fits {
				live.add(index)
			}
		}
	}
	for row := range c.sums.between(1, c.sums.end) {
		element := c.sums.key(row)
		index, fits := indexOf(element)
		hasEntry := live.has(index)
		if !fits {
			e, known := elements.Get(element)
			hasEntry = known && !e.Deleted
		}
		if !hasEntry && c.sums.cell(row).state.live > 0 {
			n++
		}
	}
	return n
}

// Latest returns the newest version among the entries that all authors have for an element.
func (c *Counts) Latest(element []byte) (latest crdt.Version) {
	for author := range c.authors {
		if e, known := c.entry(element, author); known && e.Version.Compare(latest) > 0 {
			latest = e.Version
		}
	}
	return latest
}
