package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/clock"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// A map with count fields has a second store, which holds what each host has added to each counter (counter.Counts). That
// store has no kernel map, and the other members replicate it like a map of its own. Users do not see it: the
// counters in their elements hold the sums over all hosts.
//
// Translated.Exchange writes these sums to the kernel map, and reads what this host's programs have
// added. It runs in the iteration in which another member's counts arrive, and in the scan that
// finds an element's counters changed (counts_scan.go). A start, a join or a new kernel map needs an
// exchange of every element. These form a backlog, which many iterations work off in steps.

const (
	exchangeLimit = 4096 // One call of Translated.Exchange handles this many elements.
	backlogStep   = 1024 // One step exchanges this many elements of the backlog.
)

// counts holds the replicated counters of one map. A nil *counts stands for a map without counters, and may be queried.
type counts struct {
	of    *binding // the map
	sums  *counter.Counts
	shape mapwatch.Shape // shape is that of the store, with the capacity of the map.
	ledgerState
	// arrived gets each entry of another member that wins. It is nil unless the counters have windows.
	arrived func(crdt.Slot)

	known  bool  // the store has what others had counted when this member last ran, or when it joined
	synced bool  // This member has been ready since the store was known.
	err    error // why the kernel map does not have all counts; nil: it has

	// hasSteps is set while step has work that it can do at once.
	hasSteps bool

	// lacksNotes is set while the kernel has no note about any element, as before the first exchange
	// of a new member. There is then no note to remove when the agent writes an element.
	lacksNotes bool

	// detachedAt is counter.Counting.DetachedAt. It lasts until the next kernel map has been judged.
	detachedAt int64

	// checksInherited is set until the inherited counts of elements that no host has are ended.
	checksInherited bool

	// ending is the running walk of endWithoutEntry, or nil. endsBefore is its wall time.
	ending     *counter.Walk
	endsBefore int64

	expiry   heldExpiry
	recounts recounts
	// awaitedNew has the elements without an entry that a scan has found for a waiting caller.
	awaitedNew map[string]struct{}

	clocks  clock.Members // for windows
	watched bool          // watchWindows is running.
}

// addCounts adds the counts of b, whose values have so many counters.
func (bd *binder) addCounts(b *binding, counters int) {
	if counters == 0 {
		return
	}
	sums := counter.New(b.Shape.KeyBytes, counters, bd.self, bd.hlc, bd.seed)
	shape := counter.Shape(b.Shape.KeyBytes, counters)
	shape.MaxEntries = b.Shape.MaxEntries
	b.counts = &counts{of: b, sums: sums, shape: shape}
	b.counts.entries = bd.entriesName(MapConfig{Name: b.counts.name()})
	bd.maps.counts[&b.Map] = b.counts
	sums.Store.Progress().Begin(bd.clock.time().UnixNano())
}

// bind ties the counts to the current kernel map, which has the ID under which this host's share of
// the counters is published.
func (c *counts) bind() {
	t := c.of.Translation()
	if t == nil {
		return
	}
	c.sums.SetAuthor(counter.AuthorOf(t.Author()))
	c.lacksNotes = false
	if t.KeepsNotes() {
		_, hasNotes := t.Noted()
		c.lacksNotes = !hasNotes
	}
	c.of.State.LRU.Evicted = nil
	c.of.State.LRU.Counted = nil
	if t.Counting().Evicts {
		c.of.State.LRU.Evicted = func(e policy.Eviction) { c.sums.Evicted(e, t.Counters(e.Value)) }
		c.of.State.LRU.Counted = c.sums.Latest
	}
}

// numbers returns how many numbers members exchange for an element.
func (c *counts) numbers() int {
	if c == nil {
		return 0
	}
	return c.shape.ValueBytes / 8
}

// missingSums returns how many elements of the kernel map may still lack their sums.
func (c *counts) missingSums() int {
	if c == nil || c.of.Kernel == nil {
		return 0
	}
	return c.sums.Backlog()
}

// countsFeature keeps the sums in the kernel maps.
type countsFeature struct {
	host     feature.Host
	maps     *table
	self     string
	progress *progress
	ready    func() bool          // ready reports whether this member has exchanged with another one, or is alone.
	clocks   func() clock.Members // safe for concurrent use
	execute  func(*counts)        // saves and sends the changes of their store
	// spend is detect.Scanner.SpendOnExchanges.
	spend func(work time.Duration) (usedUp bool)
}

func (x *countsFeature) Subscribe(on *feature.Hooks) {
	ready := func(f func(*counts, reconcile.Ready)) func(*feature.Map, reconcile.Ready) {
		return func(m *feature.Map, r reconcile.Ready) {
			if c := x.maps.counts[m]; c != nil {
				f(c, r)
			}
		}
	}
	on.Saved.Add(ready(x.end))
	on.Saved.Add(ready((*counts).readAwaited))
	on.Writing.Add(ready(x.prepare))
	on.Executed.Add(ready((*counts).written))
	on.Flushed.Add(func(m *feature.Map) {
		if c := x.maps.counts[m]; c != nil {
			x.exchangeWithinBudget(c)
			x.step(c)
		}
	})
	on.Begun.Add(func(m *feature.Map) {
		if c := x.maps.counts[m]; c != nil {
			c.bind()
		}
	})
	on.Imported.Add(x.voidNotes)
	on.Maintain.Add(x.checkInherited)
	on.Maintain.Add(x.endExpired)
	on.Maintain.Add(x.noteDetached)
	on.Fault.Add(func(m *feature.Map) error {
		if c := x.maps.counts[m]; c != nil && c.err != nil {
			return fmt.Errorf("the kernel map lacks counts of other hosts: %w", c.err)
		}
		return nil
	})
}

// exchangeWithinBudget exchanges the queued elements. If that uses up the budget, the counts that
// arrive next wait for a scan, which exchanges each element once, however many hosts count in it.
func (x *countsFeature) exchangeWithinBudget(c *counts) {
	var work time.Duration
	if c.sums.HasDue() {
		work = x.host.Stopwatch.Measure(func() { x.exchange(c, c.recount) })
	} else {
		x.exchange(c, c.recount)
	}
	usedUp := x.spend(work)
	c.sums.Postpones = nil
	if usedUp && c.synced { // A member is not ready before its kernel map has the sums.
		c.sums.Postpones = c.postpone
	}
}

// step does a part of the work that is too much for one iteration. Readiness waits for the backlog,
// so the budget does not apply.
func (x *countsFeature) step(c *counts) {
	c.hasSteps = c.missingSums() > 0 && x.hasWholeSums(c)
	if c.hasSteps {
		c.sums.QueueBacklog(backlogStep)
		x.exchange(c, c.recount)
	}
	if c.ending == nil || x.keepsExpired(c) {
		return
	}
	c.hasSteps = true
	c.sums.EndWithoutEntry(c.ending, c.of.State.Store, c.endsBefore)
	x.execute(c)
	if c.ending.Done {
		c.ending = nil
	}
}

// endWithoutEntry makes the next steps run counter.Counts.EndWithoutEntry.
func (c *counts) endWithoutEntry(before int64) {
	if c.ending != nil { // The new walk replaces the running one.
		before = max(before, c.endsBefore)
	}
	c.ending = new(counter.Walk)
	c.endsBefore = before
}

// exchange adds the other hosts' counts to the kernel map, and publishes what this host's programs
// have counted. It calls exchanged for each element that the kernel map has.
func (x *countsFeature) exchange(c *counts, exchanged func(element []byte)) {
	x.execute(c) // entries go to disk first
	b, t := c.of, c.of.Translation()
	if t != nil {
		c.known = c.known || x.host.Filled(c.name())
	}
	if t == nil || !x.hasWholeSums(c) {
		c.sums.MoveDueToBacklog()
		return
	}
	how := x.counting(c)
	for ops := c.sums.Due(exchangeLimit, &how); len(ops) > 0; ops = c.sums.Due(exchangeLimit, &how) {
		x.host.Loop.Step()
		// The clock is read before the counters, so that whatever an entry omits was counted after the entry's time.
		wall := x.host.Wall(x.host.Now())
		t.Exchange(ops)
		c.lacksNotes = false
		how.Exchanged = x.host.Now()
		c.err = nil
		how.Idle = b.State.Conns.Stale.Applies() && !how.Windows && x.isIdle()
		for i := range c.sums.Prefetched(len(ops), func(i int) []byte { return ops[i].Key }) {
			op := ops[i]
			missing := errors.Is(op.Err, mapwatch.ErrNotFound)
			if !missing {
				exchanged(op.Key)
			}
			if missing {
				if !how.IsUnseenDelete(op.Key) { // The element gets its sum once it is there.
					t.Forget(op.Key)
				}
			} else if _, resolvable := errors.AsType[*mapwatch.TallyMismatch](op.Err); op.Err != nil && !resolvable {
				c.err = op.Err
			}
			onlyAgent := c.sums.NoneNew(op) && !how.ReceiveOnly
			sent := c.sums.Exchanged(op, &how, wall)
			if onlyAgent || !sent {
				c.noteAltered(op.Key)
			}
		}
		x.execute(c)
	}
	if c.sums.Fell() {
		x.host.Board.Report(finding.CounterFell(b.Name, x.self))
	}
}

// hasWholeSums reports whether exchanges may run. Until the other hosts' counts are known, an exchange
// would briefly remove them from the sums in the kernel map. And amid the first sync after a restart,
// it could lower a number whose seed is still to come.
func (x *countsFeature) hasWholeSums(c *counts) bool {
	return c.known && (c.synced || !c.sums.HasReceived() || x.ready())
}

// noteAltered keeps the next scan from taking the agent's addition to an element for a use.
func (c *counts) noteAltered(element []byte) {
	if c.of.Refresh == 0 { // No use matters, and the search is slow in a large store.
		return
	}
	if slot, known := c.of.State.Store.Find(element); known {
		c.of.State.Conns.Uses.Altered(slot)
	}
}

// voidNotes tells any later agent that the kernel's notes have missed writes, if a map is replicated
// without them. That agent may have no state.
func (x *countsFeature) voidNotes(m *feature.Map) {
	if m.Kernel == nil || m.Translation().KeepsNotes() {
		return
	}
	if err := m.Kernel.VoidNotes(); err != nil { // Most such maps never had a counter.
		x.host.Log.Debug("cannot void the notes about former counters", "map", m.Name, "error", err)
	}
}

// checkInherited ends the counts of the elements that were deleted while no agent replicated the map.
func (x *countsFeature) checkInherited(_ context.Context, m *feature.Map, _ int64) {
	c := x.maps.counts[m]
	if c == nil || !c.checksInherited || !c.synced || m.Stage != feature.Live || !x.host.Filled(m.Name) || x.keepsExpired(c) {
		return
	}
	c.checksInherited = false
	hadAllElements := !m.State.Standby.On() && m.Direction != DirectionSend
	if hadAllElements && !m.Shape.IsArray() {
		c.endWithoutEntry(m.State.Start.FirstRead.Began())
	}
}

// noteDetached notes since when the target of a map has led to no kernel map. A loader may have saved
// the counters before.
func (x *countsFeature) noteDetached(_ context.Context, m *feature.Map, now int64) {
	c := x.maps.counts[m]
	switch {
	case c == nil:
	case c.of.Kernel == nil || c.of.gone != nil:
		c.detachedAt = cmp.Or(c.detachedAt, x.host.Wall(now))
	case c.sums.Provenance() == nil:
		c.detachedAt = 0
	}
}

// counting describes a map's counters, and this host's part in them.
func (x *countsFeature) counting(c *counts) counter.Counting {
	var how counter.Counting
	if t := c.of.Translation(); t != nil {
		how = t.Counting()
	}
	c.synced = c.synced || c.known && x.ready()
	how.Elements, how.Synced = c.of.State.Map, c.synced
	how.AwaitsDelete = c.of.State.Conns.LastLookups.AwaitsDelete
	how.Loader = counter.Loader(c.of.Loader)
	how.DetachedAt = c.detachedAt
	how.KeepsExpired = x.keepsExpired(c)
	if c.sums.Provenance() != nil {
		how.SharedBefore = c.of.ranBefore || c.ranBefore || x.progress.cluster.Layouts(c.of.Name) != nil
	}
	how.SendOnly, how.ReceiveOnly = c.of.Direction == DirectionSend, c.of.Direction == DirectionReceive
	how.LocalDeletes = c.of.Events == EventsUpdate
	c.sums.Signed = advisor.AddsSigned(c.of.Parsed)
	return how
}

// isIdle reports whether this host's programs have neither written nor used any element of any map.
func (x *countsFeature) isIdle() bool {
	for b := range x.maps.withKernel() {
		if b.State.Conns.Uses.Latest() != 0 {
			return false
		}
	}
	return true
}

// end deletes the counts of elements whose entry is a tombstone now. If a program has deleted
// an element, a new one may be there already.
func (x *countsFeature) end(c *counts, r reconcile.Ready) {
	b, t := c.of, c.of.Translation()
	if b.Shape.IsArray() || len(r.Save) == 0 {
		return
	}
	how, wall := x.counting(c), x.host.Wall(x.host.Now())
	for _, slot := range r.Save {
		e, known := b.State.Store.At(slot)
		if !known || !e.Deleted {
			continue
		}
		c.sums.Deleted(e, &how, wall)
		pending, _ := b.State.Backlog.Lacks(slot)
		switch {
		case t == nil || pending:
		case !how.Evicts:
			t.Forget(e.Key)
		case !e.IsDrop(): // A new element may have got the sum already, and then needs its note.
			c.sums.Touch(e.Key)
		}
	}
}

// prepare brings the counters up to date before the elements in r.Write are written to or deleted from the kernel map.
func (x *countsFeature) prepare(c *counts, r reconcile.Ready) {
	if c.of.Shape.IsArray() {
		return
	}
	t := c.of.Translation()
	mayKeepOldNotes := !x.hasWholeSums(c) && !c.lacksNotes
	for i := range r.Write {
		// No exchange runs yet that would notice a deleted element. With the old element's counts still on record, the new
		// element would look like a counter that a program has reset.
		if op := &r.Write[i]; !op.Delete && mayKeepOldNotes {
			if _, err := t.Lookup(op.Key); errors.Is(err, mapwatch.ErrNotFound) {
				t.Forget(op.Key)
			}
		}
	}
	c.touch(r)
	x.exchange(c, c.recount) // forgets elements that a program has deleted, and that come back now
	// This comes last, so that the exchange does not take a doomed element for a new one.
	evicts := t.Counting().Evicts
	keepsShares := x.keepsExpired(c)
	for i := range r.Write {
		op := &r.Write[i]
		if op.Delete && !keepsShares {
			c.sums.End(op.Key)
		}
		if op.Delete && !evicts {
			t.Forget(op.Key)
		}
	}
}

// written queues the elements that the agent has written. In an LRU map it also queues the deleted
// ones, whose notes only an exchange may remove.
func (c *counts) written(r reconcile.Ready) {
	c.touch(r)
	if len(r.Write) == 0 || !c.of.Translation().Counting().Evicts {
		return
	}
	for i := range r.Write {
		if r.Write[i].Delete {
			c.sums.Touch(r.Write[i].Key)
		}
	}
}

// touch makes the elements of r.Write get the counts of all hosts in the next exchange.
func (c *counts) touch(r reconcile.Ready) {
	for i := range c.sums.Prefetched(len(r.Write), func(i int) []byte { return r.Write[i].Key }) {
		if !r.Write[i].Delete {
			c.sums.Touch(r.Write[i].Key)
		}
	}
}

// AddSum writes the sums over all hosts into the counters of to.Value. It modifies that slice in place, so the slice must not
// alias the store.
func (c *counts) AddSum(to *policy.Copy) {
	if c == nil || c.of.Kernel == nil || to.Deleted {
		return
	}
	c.of.Translation().StoreSum(to.Value, c.sums.Sum(to.Key))
}

// An element of an array is there as soon as programs have counted in it. It has an entry of its
// own only if other bytes of it are not zero.

// hasNoEntry reports whether this is an element of an array that has counts and no entry.
func (c *counts) hasNoEntry(element []byte) bool {
	if c == nil || !c.of.Shape.IsArray() || c.sums.Sum(element) == nil {
		return false
	}
	e, known := c.of.State.Store.Get(element)
	return !known || e.Deleted
}

// Entryless returns a synthetic entry for each array element that has counts but no entry of its own.
// It takes one step of w.
func (c *counts) Entryless(w *counter.Walk) (copies []policy.Copy) {
	if c == nil || !c.of.Shape.IsArray() {
		w.Done = true
		return nil
	}
	for element := range c.sums.NextElements(w) {
		if c.hasNoEntry(element) {
			copies = append(copies, c.copyOf(slices.Clone(element)))
		}
	}
	return copies
}

// withoutEntry returns how many array elements have counts but no entry.
func (c *counts) withoutEntry() int {
	if c == nil || !c.of.Shape.IsArray() {
		return 0
	}
	return c.sums.WithoutEntry(c.of.State.Store, c.of.Shape.MaxEntries)
}

// copyOf returns a synthetic entry for an array element that has only counts: their sum, with the version of the latest count.
func (c *counts) copyOf(element []byte) policy.Copy {
	made := policy.Copy{Entry: crdt.Entry{Key: element, Value: make([]byte, c.of.Shape.ValueBytes), Version: c.sums.Latest(element)}}
	c.AddSum(&made)
	return made
}
