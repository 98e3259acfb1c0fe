package counter

import (
	"errors"
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// An exchange adds the other hosts' counts to a kernel element, and reads this host's share. The
// kernel notes with each element the generation that its numbers belong to (mapwatch.TallyOp.Mark).
// It changes nothing if the element is new, is of another generation, or has a rising counter that
// has fallen. resolve then decides what the element's numbers mean, and a second operation follows.
//
// HAZARD: a program deletes an element and creates it again before the agent has seen the delete.
// That counts like writing a lower number: a reset of a rising counter, and a subtraction otherwise.

// The marks of elements in the kernel.
const (
	markNone       = iota // No agent has counted in the element.
	markReleased          // Release 0.6.0 has counted in the element, and knows no generation.
	markGeneration        // This mark is that of generation 0, and later ones follow.
)

func markOf(g crdt.Generation) uint32 { return markGeneration + uint32(g) }

// Counting describes the counters of a map, and this host's part in them.
type Counting struct {
	Narrow uint16 // Narrow has a bit for each counter of 4 bytes.
	Rising uint16 // Rising has a bit for each counter that only a reset lowers.
	// Windows is set if programs reset the counters all the time, see Window. Such counters have no
	// generations.
	Windows     bool
	Evicts      bool // The map is an LRU map, and its counters have no Windows. See lru.go.
	SendOnly    bool // The kernel map has only what this host counts.
	ReceiveOnly bool // What this host's programs do to counters is not published.
	Synced      bool // The store has what a running member had, if there is any.
	// LocalDeletes says that this host's deletes are not replicated. A fall of a rising counter is then
	// no reset, because a program may have deleted the element and created it again.
	LocalDeletes bool
	// Idle says that the map holds connections, and that this host has shown no traffic. See Exchanged.
	Idle bool
	// Exchanged is the boot time at which the kernel finished the latest operations of Counts.Due.
	Exchanged int64
	Loader    Loader
	// SharedBefore says that the cluster knows an earlier run of this member, or has another layout of
	// the map. It matters only for numbers that are FromUnknown.
	SharedBefore bool
	// KeepsExpired says that an element keeps its shares when it expires, because hosts with another
	// layout may still use it. The caller ends them later, by Counts.EndWithoutEntry.
	KeepsExpired bool
	// DetachedAt is the wall time from which this host's programs have had no kernel map with the
	// sums, or 0.
	DetachedAt int64
	// Elements is the Map of the other fields, whose entries say which elements exist.
	Elements *policy.Map
	// AwaitsDelete reports whether the agent is about to delete an element, unless a last lookup shows a
	// use. A change of the counters meanwhile would look like one. It may be nil.
	AwaitsDelete func(element []byte) bool
}

// fit cuts a number to the size of a counter.
func (how *Counting) fit(counter int, n uint64) uint64 {
	if how.Narrow>>counter&1 != 0 {
		return uint64(uint32(n))
	}
	return n
}

func (how *Counting) rises(counter int) bool { return how.Rising>>counter&1 != 0 }

// IsUnseenDelete reports whether an element that the kernel map lacks was deleted by a program whose
// deletes count, and the store does not know that yet. The element's note must then stay: a program
// may create the element again before a scan, and only the note shows that its counters have fallen.
func (how *Counting) IsUnseenDelete(element []byte) bool {
	m := how.Elements
	slot, known := m.Store.Find(element)
	if !known || how.Evicts {
		return false
	}
	deletesCount := m.Options.Deletes == policy.FateSpread && !m.Options.HasOwners() && m.Standby.TrustsRemovals()
	if !deletesCount {
		return false
	}
	e, _ := m.Store.At(slot)
	return !e.Deleted && !m.Keys.Waits(slot)
}

// Read queues an element (see Due) whose counters programs have changed, so that Exchanged publishes
// this host's share. Call it only now and then, or a busy counter is sent all the time.
func (c *Counts) Read(element []byte) {
	s := c.sumOf(element)
	s.read = true
	c.queue(s)
}

// Touch queues an element (see Due) whose counters in the kernel map may differ from their sums.
func (c *Counts) Touch(element []byte) { c.queue(c.sumOf(element)) }

func (c *Counts) queue(s sum) {
	if !s.due {
		s.due = true
		c.due = append(c.due, s.row)
	}
}

// ReadDeferred is Read for the elements whose numbers Exchanged could not judge yet, or that Due
// has left alone. It takes one step of w. Make such a Walk now and then.
func (c *Counts) ReadDeferred(w *Walk) {
	for row := range c.deferred.step(w) {
		c.Read(c.deferred.key(row))
		c.deferred.remove(c.deferred.key(row))
	}
	if c.deferred.len() == 0 {
		c.deferred.reset()
	}
}

// Waits reports whether another exchange would do nothing new for an element, because it waits for
// ReadDeferred, or because Exchanged has held its totals back.
func (c *Counts) Waits(element []byte) bool {
	return c.deferred.find(element) != 0 || c.unsent.find(element) != 0
}

// HasDue reports whether Due has an operation.
func (c *Counts) HasDue() bool { return len(c.due) > 0 || len(c.retries) > 0 }

// Due returns the operations for at most limit queued elements. The caller passes them to
// mapwatch.Tally.Exchange, and each result to Exchanged. It repeats that until nothing is due, and
// saves the store before each call. No other event may come in between. The result is valid until
// the next call.
func (c *Counts) Due(limit int, how *Counting) (ops []mapwatch.TallyOp) {
	if len(c.retries) > 0 {
		c.ops, c.retries = c.retries, c.ops[:0]
		return c.ops
	}
	n := 0
	ops = c.ops[:0]
	c.opKeys = c.opKeys[:0]
	c.opNumbers = c.opNumbers[:0]
	for ; n < len(c.due) && len(ops) < limit; n++ {
		c.sumAt(c.due[n]).due = false
		c.removeFromBacklog(c.due[n])
		element := c.newKey(c.sums.key(c.due[n]))
		if how.AwaitsDelete != nil && how.AwaitsDelete(element) {
			c.deferred.add(element)
		} else {
			ops = append(ops, c.firstOperation(element, how))
		}
	}
	c.ops = ops
	switch {
	case n < len(c.due):
		c.due = c.due[n:]
	case cap(c.due) <= limit:
		c.due = c.due[:0]
	default: // The queue of a bulk load is not worth keeping.
		c.due = nil
	}
	return ops
}

// newKey returns a copy of a key, because Exchanged may give its row to another element. The memory
// lasts until Due has no more retries.
func (c *Counts) newKey(key []byte) []byte {
	from := len(c.opKeys)
	c.opKeys = append(c.opKeys, key...)
	return slices.Clip(c.opKeys[from:])
}

// newNumbers returns a 0 for each counter. The memory lasts until Due has no more retries.
func (c *Counts) newNumbers() []uint64 {
	from := len(c.opNumbers)
	c.opNumbers = append(c.opNumbers, make([]uint64, c.counters)...)
	return slices.Clip(c.opNumbers[from:])
}

// firstOperation is operation, but has resolve check the element's note if that may be outdated.
func (c *Counts) firstOperation(element []byte, how *Counting) mapwatch.TallyOp {
	op := c.operation(element, how)
	if c.mayPredateSeeds(element) {
		op.Mark = markProbe
	}
	return op
}

// operation returns the operation that gives an element its sums.
func (c *Counts) operation(element []byte, how *Counting) mapwatch.TallyOp {
	s := c.sumOf(element)
	op := mapwatch.TallyOp{Key: element, Others: c.newNumbers(), Own: c.newNumbers(), Rising: how.Rising, ReadOnly: how.SendOnly}
	share, _ := c.entry(element, c.author)
	addNumbers(op.Own, share.Value, 1)
	for i, total := range s.totals {
		if belowZero(total) && !c.Signed {
			total = 0
		}
		op.Others[i] = total - op.Own[i]
	}
	if !how.Windows {
		op.Mark = markOf(s.generation)
	}
	return op
}

// NoneNew reports whether programs of this host have counted nothing in an element beyond their
// published share, so that only the agent can have changed its counters. Call it before Exchanged.
func (c *Counts) NoneNew(op mapwatch.TallyOp) bool {
	if op.Err != nil {
		return false
	}
	return !slices.ContainsFunc(op.Own, isCounted) || slices.Equal(op.Own, c.totals(op.Key, c.author))
}

func isCounted(n uint64) bool { return n != 0 }

// Exchanged takes the result of one operation of Due, and publishes this host's totals if Read has
// asked for that. wall is the present wall time.
//
// With Counting.Idle, the element may be left over from an ended connection, whose counts must not be
// added to a live connection with the same key on another host. So Exchanged holds back an element's
// first totals, and returns false. That ends for all elements once any held-back total changes, which
// proves traffic.
func (c *Counts) Exchanged(op mapwatch.TallyOp, how *Counting, wall int64) (sent bool) {
	s := c.sumOf(op.Key)
	sent = true
	if op.Mark == markProbe {
		op.Mark = markOf(s.generation)
	}
	if found, is := errors.AsType[*mapwatch.TallyMismatch](op.Err); is {
		if c.resolve(op, found, how, wall) {
			return true
		}
		c.deferred.add(op.Key)
	}
	_, unsent := c.unsent.get(op.Key)
	if op.Err == nil && unsent != nil && !slices.Equal(unsent, op.Own) {
		c.counting = true
	}
	share, known := c.entry(op.Key, c.author)
	published := known && !share.Deleted
	_, named := share.Version.Time.Generation()
	upgrades := published && !named && op.Mark >= markGeneration
	mayBeLeftOver := how.Idle && !c.counting
	c.unsent.remove(op.Key)
	switch {
	case op.Err != nil || how.ReceiveOnly || how.lacksEntry(op.Key):
	case mayBeLeftOver && slices.ContainsFunc(op.Own, isCounted) && !published:
		_, unsent = c.unsent.put(op.Key)
		copy(unsent, op.Own)
		sent = false
	case upgrades || isCleared(share) || (s.read && !slices.Equal(op.Own, c.totals(op.Key, c.author))):
		c.put(op, how, wall)
	}
	s.read = false
	s.postponed = false
	if how.Evicts {
		c.noteReading(&op, sent, how)
	}
	if s.live == 0 && !s.awaitsExchange() && sent {
		c.removeSum(op.Key)
	}
	return sent
}

// resolve decides what the numbers of an element mean that is not as op has expected, and queues a
// second operation. It returns false if the element must stay as it is for now.
func (c *Counts) resolve(op mapwatch.TallyOp, element *mapwatch.TallyMismatch, how *Counting, wall int64) bool {
	added := c.newNumbers() // Programs have added this much that no share has yet.
	var raised, reset []uint64
	outdated := c.outdatedBySeeds(&op, element)
	element.Unnoted |= outdated
	asksCluster := element.Unnoted != 0 || (element.Mark == markNone && c.provenance.isUnknown())
	switch {
	case asksCluster && !how.Synced:
		return false
	case c.unnoted(element) == c.allCounters():
		// The element is new, or is about to be deleted. Its entry will tell.
		e, known := how.Elements.Store.Get(op.Key)
		stays := how.Elements.Array || (how.Evicts && e.IsDrop())
		if known && e.Deleted && !stays {
			return false
		}
		raised = c.adopt(op.Key, element, outdated, added, how)
		if raised != nil && !how.Synced {
			return false
		}
		c.noteGuess(op.Key, element.Found, how)
		c.forgetLastKnown(op.Key)
	case element.Mark == markReleased && !how.Synced:
		// A reset that this member has missed may have subtracted its share, which must then get
		// the generation of that reset.
		c.deferred.add(op.Key)
		op.Mark = markReleased
		op.Rising = 0
		c.retries = append(c.retries, op)
		return true
	case element.Mark >= markGeneration && element.Mark < op.Mark:
		// A reset has ended all that the element holds. It also overrules a reset on this host.
		op.Rising = math.MaxUint16
	default:
		for i, found := range element.Found {
			if element.Unnoted>>i&1 != 0 {
				continue
			}
			had := how.fit(i, element.Others[i]+op.Own[i])
			added[i] = found - had
			if how.rises(i) && c.looksReset(i, found, had) {
				reset = element.Found
			}
		}
		if reset == nil && element.Unnoted != 0 {
			raised = c.adopt(op.Key, element, outdated, added, how)
		}
		if reset != nil && (how.Evicts || how.LocalDeletes) && !how.hasWrapped(&op, element) {
			reset = nil
			clear(added)
			if r, _ := c.readings.get(op.Key); r != nil && r.evicted {
				copy(added, element.Found)
			}
		}
	}
	switch {
	case raised == nil:
	case !c.keepsCounter(op.Key, element, raised):
		reset = c.raisedSums(op.Key, added, raised, how)
		if element.Mark > op.Mark && !how.ReceiveOnly {
			// An absent host may have shares of a generation that only the void note remembers.
			c.sumOf(op.Key).generation = crdt.Generation(element.Mark - markGeneration)
		}
	case !how.ReceiveOnly:
		c.sow(op.Key, raised, wall)
		op = c.operation(op.Key, how)
	}
	if reset != nil {
		clear(added)
		if !how.ReceiveOnly {
			if share, known := c.entry(op.Key, c.author); known && !share.Deleted {
				c.drop(share, true) // Set would keep a share of release 0.6.0.
			}
			c.Set(op.Key, reset, wall)
		}
		op = c.operation(op.Key, how)
		op.Rising = math.MaxUint16
	}
	if element.Unnoted != 0 && !how.ReceiveOnly {
		c.renewShare(op, how, wall)
	}
	for i, n := range added {
		op.Own[i] += n
	}
	op.Found = element.Found
	op.Err = nil
	c.retries = append(c.retries, op)
	return true
}

// looksReset reports whether a rising counter was set to zero since it had a number. If the counters
// are Signed, a fall may also be a negative addition, and the history with the smaller step counts.
// Of several, only the last one decides, which counts the samples of an average.
func (c *Counts) looksReset(counter int, found, had uint64) bool {
	if !c.Signed {
		return found < had
	}
	return counter == c.counters-1 && !belowZero(had) && found < had-had/2
}

// renewShare gives this host's share a new version after a counter was declared again. A host that was
// away has the present version with that counter's old total, which would win and look like a fall.
func (c *Counts) renewShare(op mapwatch.TallyOp, how *Counting, wall int64) {
	share, known := c.entry(op.Key, c.author)
	if known && !share.Deleted && !isCleared(share) { // Exchanged publishes a cleared share.
		c.put(op, how, wall)
	}
}

// put publishes this host's share, which op has read.
func (c *Counts) put(op mapwatch.TallyOp, how *Counting, wall int64) {
	for i, before := range c.totals(op.Key, c.author) {
		// A difference in the upper half of the counter's range is a negative one.
		fell := how.fit(i, op.Own[i]-before) > how.fit(i, math.MaxUint64)/2
		if fell && !c.fell {
			c.fell = !how.rises(i) && !how.Windows
		}
	}
	c.publishShare(op.Key, op.Own, op.Mark, wall)
}

// publishShare publishes this host's totals for an element whose note has the given mark.
func (c *Counts) publishShare(element []byte, own []uint64, mark uint32, wall int64) {
	g := c.sumOf(element).generation
	e := crdt.Entry{Key: keyOf(element, c.author), Version: c.stamp(element, c.author, c.afterSeeds(element, wall))}
	if mark >= markGeneration {
		e.Version = inGeneration(g, e.Version)
	}
	// A share of 0 becomes a tombstone, so that it is collected eventually. After a delete it stays,
	// because it may be the last entry that has the element's generation.
	e.Deleted = g == 0 && !slices.ContainsFunc(own, isCounted)
	if !e.Deleted {
		e.Value = valueOf(own)
	}
	c.publish(e)
}

// Fell reports whether programs of this host have lowered a counter that is not rising, since the
// last call.
func (c *Counts) Fell() (fell bool) {
	fell, c.fell = c.fell, false
	return fell
}
