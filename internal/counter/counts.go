package counter

import (
	"encoding/binary"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Author names one kernel map on one host.
type Author [8]byte

// AuthorOf returns the Author for a mapwatch.Tally.Author.
func AuthorOf(id uint64) (a Author) {
	binary.BigEndian.PutUint64(a[:], id)
	return a
}

const countBytes = 8 // the size of one total in an entry, which is big endian

// Counts stores what each author (one kernel map on one host) has added to the counters in the elements of one map. Its entries
// are replicated and saved like those of any map, but are never written to a kernel map.
type Counts struct {
	Store  *crdt.Store
	Stamps engine.Stamps
	// Postpones may take over an element of which another host's share has just changed, so that
	// the element is not queued (see Due). The caller must then Read it later. Postpones may be nil.
	Postpones func(element []byte) bool
	// Signed says that programs may add negative numbers to rising counters, so that a sum can be negative.
	Signed bool

	member        string  // member is this member's ID.
	changes, last Changes // These swap their memory.
	hasReceived   bool
	next          [][]byte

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

// New returns the Counts for a map with keys of keyBytes bytes and the given number of counters in each value.
// member is this member's ID.
func New(keyBytes, counters int, member string, clock *crdt.Clock, seed maphash.Seed) *Counts {
	c := &Counts{member: member, counters: counters, authors: make(map[Author]struct{}), key: make([]byte, keyBytes+len(Author{}))}
	c.sums = newElementTable[sumState](counters, seed)
	c.unsent = newElementTable[struct{}](counters, seed)
	c.readings = newElementTable[reading](counters, seed)
	c.deferred = newElementTable[struct{}](0, seed)
	c.provenance.changed = newElementTable[lastState](counters, seed)
	shape := Shape(keyBytes, counters)
	c.Store = crdt.NewStore(shape.KeyBytes, shape.ValueBytes)
	c.Stamps = engine.NewStamps(c.Store, member, clock)
	return c
}

// Shape returns the shape of the entries of a Counts.
func Shape(keyBytes, counters int) mapwatch.Shape {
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
	return c.Store.Get(append(append(c.key[:0], element...), a[:]...))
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

// Split returns the parts of an entry of a Counts. A tombstone has no totals.
func Split(e crdt.Entry) (element []byte, author Author, totals []uint64) {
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
			if i%engine.PrefetchKeys == 0 {
				c.sums.prefetch(n-i, func(ahead int) []byte { return element(i + ahead) })
			}
			if !yield(i) {
				return
			}
		}
	}
}

// Prefetch is that of the engine, for the keys of the entries that Receive gets next. A key may have any size.
func (c *Counts) Prefetch(n int, key func(i int) []byte) {
	for i := range min(n, engine.PrefetchKeys) {
		c.next = append(c.next, key(i))
	}
	c.Store.Prefetch(c.next)
	clear(c.next)
	c.next = c.next[:0]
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
	cur, _ := c.Store.Get(e.Key)
	before := append(memory[:0], cur.Value...)
	slot, won, err := c.Store.Merge(e)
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
		c.changes.add(slot, "")
	}
}

// Changes has the entries that must be saved, and those that must then be sent to all members but From.
type Changes struct {
	Save, Spread []crdt.Slot
	From         string
}

func (all *Changes) add(slot crdt.Slot, from string) {
	if len(all.Spread) > 0 && from != all.From { // Entries of several senders go to all members.
		from = ""
	}
	all.Save, all.Spread, all.From = append(all.Save, slot), append(all.Spread, slot), from
}

// TakeChanges returns the Changes since its last call. They are valid until the next call.
func (c *Counts) TakeChanges() Changes {
	c.last, c.changes = c.changes, Changes{Save: c.last.Save[:0], Spread: c.last.Spread[:0]}
	return c.last
}

// HasReceived reports whether an entry of another member has won.
func (c *Counts) HasReceived() bool { return c.hasReceived }

// Receive merges an entry that the member from has sent. The results are those of crdt.Store.Merge.
func (c *Counts) Receive(e crdt.Entry, from string) (crdt.Slot, bool, error) {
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
	c.hasReceived = true
	c.changes.add(slot, from)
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
func (c *Counts) EndWithoutEntry(w *Walk, elements *crdt.Store, before int64) {
	for element := range c.NextElements(w) {
		e, known := elements.Get(element)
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
	var live slots.Set
	for slot := range elements.Slots() {
		if e, known := elements.At(slot); known && !e.Deleted {
			if index, fits := indexOf(e.Key); fits {
				live.Add(index)
			}
		}
	}
	for row := range c.sums.between(1, c.sums.end) {
		element := c.sums.key(row)
		index, fits := indexOf(element)
		hasEntry := live.Has(index)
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
