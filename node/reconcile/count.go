package reconcile

import (
	"encoding/binary"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Programs of all hosts add to a counter, and each host's kernel map has the sum. The sum cannot be replicated as one entry:
// hosts add at the same time, and the last writer would erase the additions of the others. The amount that one host has added
// can be an entry, because no other host writes it.
//
// So a map with counters has a second store, in a Counts. It has an entry for each element and author: the total that this
// author has added to the element's counters. An author is one kernel map on one host (mapwatch.Tally.Author), and its total is
// the kernel's number minus the totals of the others. So an author needs no memory of its own:
//
//   - A process that was killed, or lost its entries, reads its total again.
//   - After a reboot, or in a new kernel map, a new author begins with 0. The total of the author
//     before is an entry like those of other hosts, and stays.
//   - A member that leaves for good leaves its totals. So an element has an entry for each kernel
//     map that programs have ever counted in, until it is deleted.
//
// Totals count modulo 2^64, or 2^32 for counters of 4 bytes. So they wrap as the counter does, and
// can go down: a program that writes 0 takes away what it saw. What others add at the same moment
// stays.
//
// Whether the element exists is decided by its ordinary entry, in the Map that replicates the other fields. When that entry is
// deleted, each member deletes the element's counts (End), and a new element begins with 0. What other hosts add while the
// delete is on its way is lost with the element, as it is on one host when another CPU adds during a delete.
//
// HAZARD: programs on two hosts set a counter to 0 at the same moment. Each takes away what it saw,
// so the sum is below 0. Kernel maps get 0 then, until programs have counted that much again; a counter
// of 4 bytes wraps around instead, because nothing tells that from a large number. Programs that
// do this all the time count in windows, see Window.
//
// HAZARD: a program deletes an element and creates it again before the agent has read the record of
// the delete, or without one (capture by scan). That counts like writing 0.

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
	Map      *Map
	counters int
	author   Author              // the author of this host's kernel map; zero: there is no kernel map
	authors  map[Author]struct{} // all authors that have had entries; some may have none left
	sums     map[string]*sum     // indexed by the element's key
	below    bool                // a counter's sum over all authors has been negative
	reported bool                // FellBelowZero has returned true, which it does only once
	counting bool                // a held-back total has changed, which proves that this host has traffic, see Exchanged
	due      []string            // the elements whose counters must be read and updated in the kernel map
}

// sum is the state of one element's counters.
type sum struct {
	totals []uint64 // the sum over all authors, for each counter
	// unsent are this host's totals while they are not published, because they may belong to a connection that has ended.
	unsent []uint64
	live   int  // how many of the element's entries are not tombstones
	due    bool // the element is in Counts.due
	read   bool // the next exchange publishes what programs of this host have added
}

// NewCounts returns the Counts for a map with keys of keyBytes bytes and the given number of counters in each value. The other
// arguments are those of New.
func NewCounts(keyBytes, counters int, member string, clock *crdt.Clock, seed maphash.Seed) *Counts {
	c := &Counts{counters: counters, authors: make(map[Author]struct{}), sums: make(map[string]*sum)}
	c.Map = New(CountsShape(keyBytes, counters), Options{}, member, clock, seed)
	c.Map.totals, c.Map.unbound, c.Map.List.fixed = c, true, true
	return c
}

// CountsShape returns the shape of the entries of a Counts.
func CountsShape(keyBytes, counters int) mapwatch.Shape {
	return mapwatch.Shape{Type: "counts", KeyBytes: keyBytes + len(Author{}), ValueBytes: countBytes * counters}
}

// SetAuthor sets the Author that identifies this host's current kernel map. It queues all elements (see Due), so that this
// kernel map gets their sums.
func (c *Counts) SetAuthor(a Author) {
	c.author = a
	for element := range c.sums {
		c.Touch([]byte(element))
	}
}

// totals returns what an author has added to each counter of an element, or nil if the author has added nothing.
func (c *Counts) totals(element []byte, a Author) []uint64 {
	slot, known := c.Map.Store.Find(append(slices.Clip(element), a[:]...))
	if !known {
		return nil
	}
	e, _ := c.Map.Store.At(slot)
	return numbers(e.Value)
}

func numbers(value []byte) []uint64 {
	var totals []uint64
	for ; len(value) > 0; value = value[countBytes:] {
		totals = append(totals, binary.BigEndian.Uint64(value))
	}
	return totals
}

func elementOf(key []byte) []byte { return key[:len(key)-len(Author{})] }

// SplitCounts returns the parts of an entry of a Counts. A tombstone has no totals.
func SplitCounts(e crdt.Entry) (element []byte, author Author, totals []uint64) {
	element = elementOf(e.Key)
	return element, Author(e.Key[len(element):]), numbers(e.Value)
}

// merge merges an entry into the store, and updates the sums of its element.
func (c *Counts) merge(e crdt.Entry) (crdt.Slot, bool, error) {
	var before []uint64
	if slot, known := c.Map.Store.Find(e.Key); known {
		cur, _ := c.Map.Store.At(slot)
		before = numbers(cur.Value)
	}
	slot, won, err := c.Map.Store.Merge(e)
	if err != nil || !won {
		return slot, false, err
	}
	element := elementOf(e.Key)
	author := Author(e.Key[len(element):])
	c.authors[author] = struct{}{}
	s := c.sums[string(element)]
	if s == nil {
		s = &sum{totals: make([]uint64, c.counters)}
		c.sums[string(element)] = s
	}
	for i, total := range before {
		s.totals[i] -= total
	}
	if before != nil {
		s.live--
	}
	for i, total := range numbers(e.Value) {
		s.totals[i] += total
	}
	if !e.Deleted {
		s.live++
	}
	return slot, true, nil
}

// receive implements Map.Receive for the Map of a Counts.
func (c *Counts) receive(e crdt.Entry, from string) (crdt.Slot, bool, error) {
	slot, won, err := c.merge(e)
	if won {
		c.Touch(elementOf(e.Key))
		c.Map.Counters.Remote++
		c.Map.out.changed(slot, from)
	}
	return slot, won, err
}

// restore implements Map.Restore for the Map of a Counts.
func (c *Counts) restore(e crdt.Entry) error {
	_, won, err := c.merge(e)
	if won {
		c.Touch(elementOf(e.Key))
	}
	return err
}

// Sum returns what all authors together have added to each counter of an element, or nil if they have added nothing. The result
// is valid until the next event.
func (c *Counts) Sum(element []byte) []uint64 {
	s := c.sums[string(element)]
	if s == nil || s.live == 0 {
		return nil
	}
	if !slices.ContainsFunc(s.totals, belowZero) {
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

// belowZero reports whether a total is negative, because more was subtracted than added. No counter of 8 bytes reaches the sign
// bit by counting.
func belowZero(total uint64) bool { return int64(total) < 0 }

// FellBelowZero reports whether programs on several hosts have set a counter to 0 at the same moment. It returns true only
// once.
func (c *Counts) FellBelowZero() bool {
	fell := c.below && !c.reported
	c.reported = c.reported || fell
	return fell
}

// Elements returns the elements that have counts, in no order.
func (c *Counts) Elements() iter.Seq[string] {
	return func(yield func(string) bool) {
		for element, s := range c.sums {
			if s.live > 0 && !yield(element) {
				return
			}
		}
	}
}

// Latest returns the newest version among the entries that all authors have for an element.
func (c *Counts) Latest(element []byte) (latest crdt.Version) {
	for author := range c.authors {
		if e, known := c.Map.Store.Get(append(slices.Clip(element), author[:]...)); known && e.Version.Compare(latest) > 0 {
			latest = e.Version
		}
	}
	return latest
}

// Read queues an element (see Due) because programs of this host have changed its counters. Exchanged then publishes this
// host's totals. Call Read only now and then, so that a busy counter is not sent all the time.
func (c *Counts) Read(element []byte) {
	c.Touch(element)
	c.sums[string(element)].read = true
}

// Touch queues an element (see Due) because its counters in the kernel map may differ from the sum over all authors.
func (c *Counts) Touch(element []byte) {
	s := c.sums[string(element)]
	if s == nil {
		s = &sum{totals: make([]uint64, c.counters)}
		c.sums[string(element)] = s
	}
	if !s.due {
		s.due = true
		c.due = append(c.due, string(element))
	}
}

// Due returns the operations for at most limit queued elements. The caller passes them to mapwatch.Tally.Exchange, which adds
// the other hosts' totals to the kernel's counters and reads this host's. It then passes each result to Exchanged.
func (c *Counts) Due(limit int) []mapwatch.TallyOp {
	n := min(limit, len(c.due))
	ops := make([]mapwatch.TallyOp, n)
	for i, element := range c.due[:n] {
		s := c.sums[element]
		s.due = false
		op := mapwatch.TallyOp{Key: []byte(element), Others: slices.Clone(s.totals), Own: c.totals([]byte(element), c.author)}
		if op.Own == nil {
			op.Own = make([]uint64, c.counters)
		}
		for j, own := range op.Own {
			op.Others[j] -= own
			if total := s.totals[j]; belowZero(total) {
				op.Others[j] -= total
				c.below = true
			}
		}
		ops[i] = op
	}
	if c.due = c.due[n:]; len(c.due) == 0 {
		c.due = nil
	}
	return ops
}

// NoneOwn reports whether programs of this host have counted nothing in an element, so that only the agent's addition of other
// hosts' totals can have changed its counters.
func (*Counts) NoneOwn(op mapwatch.TallyOp) bool {
	return op.Err == nil && !slices.ContainsFunc(op.Own, isCounted)
}

// Exchanged takes the result of one operation of Due, and publishes this host's totals if Read has asked for that. wall is the
// present wall time.
//
// The argument idle says that the map holds connections, and that this host has shown no traffic. The element may then be left
// over from an ended connection, whose counts must not be added to a live connection with the same key on another host. So
// Exchanged holds back an element's first totals, and returns false. That ends for all elements once any held-back total
// changes, which proves traffic.
func (c *Counts) Exchanged(op mapwatch.TallyOp, idle bool, wall int64) (sent bool) {
	s, sent := c.sums[string(op.Key)], true
	if op.Err == nil && s.unsent != nil && !slices.Equal(s.unsent, op.Own) {
		c.counting = true
	}
	switch s.unsent = nil; {
	case op.Err != nil:
	case idle && !c.counting && slices.ContainsFunc(op.Own, isCounted) && c.totals(op.Key, c.author) == nil:
		s.unsent, sent = op.Own, false
	case s.read:
		c.put(op.Key, op.Own, wall)
	}
	s.read = false
	if s.live == 0 && !s.due && sent {
		delete(c.sums, string(op.Key))
	}
	return sent
}

func isCounted(n uint64) bool { return n != 0 }

// put publishes what this host's programs have added to an element, if that has changed. Totals of 0 become a tombstone, so
// that the entry is collected eventually.
func (c *Counts) put(element []byte, own []uint64, wall int64) {
	zero := !slices.ContainsFunc(own, isCounted)
	before := c.totals(element, c.author)
	if zero && before == nil || slices.Equal(own, before) {
		return
	}
	e := crdt.Entry{Key: append(slices.Clip(element), c.author[:]...), Deleted: zero}
	if !zero {
		for _, n := range own {
			e.Value = binary.BigEndian.AppendUint64(e.Value, n)
		}
	}
	var after crdt.Timestamp
	if slot, known := c.Map.Store.Find(e.Key); known {
		cur, _ := c.Map.Store.At(slot)
		after = cur.Version.Time
	}
	e.Version = c.Map.Stamps.version(wall, after)
	if slot, won, err := c.merge(e); err == nil && won {
		c.Map.Counters.Local++
		c.Map.out.changed(slot, "")
	}
}

// End deletes the counts of an element that was deleted. Each member does that by itself. A tombstone takes the version of the
// entry that it deletes, so that all members make the same one. If the element is created again on some host, that host
// publishes its total anew.
func (c *Counts) End(element []byte) {
	s := c.sums[string(element)]
	if s != nil && s.unsent != nil {
		s.unsent = nil
		c.Touch(element) // Queue the element, so that Exchanged removes it from c.sums.
	}
	if s == nil || s.live == 0 {
		return
	}
	for author := range c.authors {
		slot, known := c.Map.Store.Find(append(slices.Clip(element), author[:]...))
		if !known {
			continue
		}
		e, _ := c.Map.Store.At(slot)
		if e.Deleted {
			continue
		}
		slot, won, err := c.merge(crdt.Entry{Key: slices.Clone(e.Key), Version: e.Version, Deleted: true})
		switch {
		case err != nil || !won:
		case author == c.author:
			c.Map.out.changed(slot, "")
		default:
			c.Map.out.Save = append(c.Map.out.Save, slot)
		}
	}
}
