package counter

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// A reset gives an element's counters new numbers, and ends all its shares. It writes one entry, the
// base, which has the new numbers and begins the element's next generation. A delete is a reset whose
// base is a tombstone.
//
//   - Each share names its generation, and only those of the element's latest generation count. So
//     a share that a reset has ended cannot return, however late its author learns of the reset.
//   - All members write the base under one key, so the last writer wins.
//   - Resets that do not know of each other begin the same generation, so they take effect once.
//
// The law is that a sum never exceeds the base plus the additions that no known reset had seen. The
// price is that a host loses what it adds between a reset elsewhere and the arrival of that reset.
//
// Release 0.6.0 knows no generations, and adds up all entries. Its shares name no generation, and
// it would publish them again after a reset. So a base subtracts those that its writer knows, and
// is then marked as amended. Any other base ends the older ones.
// An upgraded member publishes its shares again, with a generation.
//
// HAZARD: a reset subtracts a share of release 0.6.0 while that share is dropped elsewhere, by a
// delete or by its member's upgrade. The counter is then too low by the share, until the next reset.

// baseAuthor is in the key of an element's base.
var baseAuthor = Author{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// inGeneration returns v with a generation in it. The keys and values of entries have no place for
// one, because they must stay as release 0.6.0 has stored them.
func inGeneration(g crdt.Generation, v crdt.Version) crdt.Version {
	v.Time = v.Time.InGeneration(g)
	return v
}

// hasEnded reports whether e is a share that no longer counts, if its element's generation is latest.
func (c *Counts) hasEnded(e crdt.Entry, latest crdt.Generation) bool {
	if e.Deleted || authorOf(e.Key) == baseAuthor {
		return false
	}
	if g, ok := e.Version.Time.Generation(); ok {
		return g < latest
	}
	base, _ := c.entry(elementOf(e.Key), baseAuthor)
	isSubtracted := !base.Deleted && base.Version.Time.IsAmended()
	return !isSubtracted && e.Version.Time.Wall < base.Version.Time.Wall
}

// baseGeneration returns the generation of an element's base, or 0 without one.
func (c *Counts) baseGeneration(element []byte) crdt.Generation {
	base, _ := c.entry(element, baseAuthor)
	g, _ := base.Version.Time.Generation()
	return g
}

// merge merges an entry into the store, and turns the shares that have ended into tombstones. It also
// clears the counters that a seed has reset.
func (c *Counts) merge(e crdt.Entry) (crdt.Slot, bool, error) {
	if len(e.Key) != len(c.key) {
		return c.Store.Merge(e) // The store refuses the entry.
	}
	element := elementOf(e.Key)
	isBase := authorOf(e.Key) == baseAuthor
	var latest crdt.Generation
	if s, known := c.findSum(element); known {
		latest = s.generation
	} else {
		latest = c.baseGeneration(element)
	}
	before := latest
	if g, _ := e.Version.Time.Generation(); isBase || !e.Deleted {
		latest = max(latest, g)
	}
	if isBase {
		// After a partition, the last writer need not have the latest generation. The base keeps
		// both, and every member derives the same entry.
		if base, known := c.entry(element, baseAuthor); known && e.Compare(base) < 0 {
			e.Value = slices.Clone(base.Value)
			e.Deleted = base.Deleted
			e.Version = base.Version
		}
		e.Version = inGeneration(latest, e.Version)
	} else if c.hasEnded(e, latest) {
		e.Value = nil
		e.Deleted = true
	}
	slot, won, err := c.store(c.afterClearing(e))
	if !won {
		return slot, false, err
	}
	c.sumOf(element).generation = latest
	if isBase && e.Deleted {
		c.lastDelete = max(c.lastDelete, e.Version.Time.Wall)
	}
	if isBase || latest > before {
		// Release 0.6.0 learns of a reset only by these tombstones.
		ownReset := isBase && !e.Deleted && e.Version.Member == c.member
		for share := range c.entries(element) {
			if c.hasEnded(share, latest) {
				c.drop(share, ownReset || authorOf(share.Key) == c.author)
			}
		}
	}
	if authorOf(e.Key).isSeed() {
		c.rewrite(element, e.Version.Member == c.member, c.afterClearing)
	}
	return slot, true, nil
}

// drop replaces an entry by a tombstone of the same version, so that all members make the same one.
func (c *Counts) drop(e crdt.Entry, send bool) {
	key := slices.Clone(e.Key)
	slot, won, _ := c.store(crdt.Entry{Key: key, Version: e.Version, Deleted: true})
	c.note(slot, won, send)
}

// note queues an entry that has won to be saved, and perhaps to be sent.
func (c *Counts) note(slot crdt.Slot, won, send bool) {
	switch {
	case !won:
	case send:
		c.changes.add(slot, "")
	default:
		c.changes.Save = append(c.changes.Save, slot)
	}
}

// stamp returns a new version for an author's entry. Its wall time is later than that of the
// present entry, so that the logical part is free for a generation.
func (c *Counts) stamp(element []byte, a Author, wall int64) crdt.Version {
	cur, _ := c.entry(element, a)
	return c.Stamps.Version(max(wall, cur.Version.Time.Wall+1), crdt.Timestamp{})
}

// Set resets an element's counters to the given numbers, one for each counter, and queues the
// element (see Due). wall is the present wall time.
func (c *Counts) Set(element []byte, numbers []uint64, wall int64) {
	base := slices.Clone(numbers)
	v := c.stamp(element, baseAuthor, wall)
	for e := range c.entries(element) {
		if _, ends := e.Version.Time.Generation(); !ends {
			addNumbers(base, e.Value, -1)
			v.Time = v.Time.Amended()
		}
	}
	next := c.sumOf(element).generation + 1
	c.publish(crdt.Entry{Key: keyOf(element, baseAuthor), Value: valueOf(base), Version: inGeneration(next, v)})
	c.Touch(element)
}

// Deleted drops the counts of an element that has got a tombstone in Counting.Elements. wall is the
// present wall time.
//
// An expiry, a drop, or the end of a connection begins no generation. A member that was cut off ends
// elements that other hosts still use, and these hosts must then publish their shares again.
func (c *Counts) Deleted(tombstone crdt.Entry, how *Counting, wall int64) {
	// The tombstone of an expiry has the entry's old version. Half the time allows for other clocks.
	expire := how.Elements.Options.Expire
	expired := expire > 0 && tombstone.Version.Time.Age(wall) >= expire/2
	dropped := how.Evicts && tombstone.IsDrop()
	if expired && how.KeepsExpired {
		return
	}
	isDelete := !expired && !dropped && !how.Elements.Options.HasOwners()
	if !how.Windows && isDelete {
		c.resetByDelete(tombstone.Key, tombstone.Version)
	}
	// If a share's tombstone overtook that of an expired element or of a connection, the falling
	// counter would look like a use on other hosts. So nobody sends it, and each member makes it.
	c.end(tombstone.Key, isDelete)
}

// resetByDelete begins the next generation of an element. deleted is the version of the element's
// tombstone. Each member that learns of the delete in time makes the same base, and a repeated call
// begins no further generation.
func (c *Counts) resetByDelete(element []byte, deleted crdt.Version) {
	s, known := c.findSum(element)
	own := deleted.Member == c.member
	base, _ := c.entry(element, baseAuthor)
	isNew := !base.Deleted || base.Version.Time.Wall < deleted.Time.Wall
	hasShares := known && s.live != 0
	concernsThisMember := own || hasShares
	if own && base.Version.Time.Wall < deleted.Time.Wall { // A delete that nobody saw has an early version.
		deleted.Time.Wall = max(deleted.Time.Wall, c.Stamps.Earliest())
	}
	if !isNew || !concernsThisMember || deleted.Time.Wall < c.Stamps.Earliest() {
		return
	}
	deleted.Time = crdt.Timestamp{Wall: max(deleted.Time.Wall, base.Version.Time.Wall+1)}
	next := c.sumOf(element).generation + 1
	slot, won, _ := c.merge(crdt.Entry{Key: keyOf(element, baseAuthor), Deleted: true, Version: inGeneration(next, deleted)})
	c.note(slot, won, own)
	c.Touch(element)
}

// LastDelete returns the wall time of the latest reset by a delete, or 0.
func (c *Counts) LastDelete() int64 { return c.lastDelete }

// End drops the counts that an element has now. Each member does that by itself.
func (c *Counts) End(element []byte) { c.end(element, true) }

// end is End, but sends the tombstone of this host's share only if sendOwn is set.
func (c *Counts) end(element []byte, sendOwn bool) {
	s, known := c.findSum(element)
	if !known {
		return
	}
	if s.live > 0 {
		for e := range c.entries(element) {
			c.drop(e, sendOwn && authorOf(e.Key) == c.author)
		}
	}
	c.unsent.remove(element)
	if !s.awaitsExchange() {
		c.removeSum(element)
	}
}
