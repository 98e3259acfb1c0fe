package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/clock"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A map with count fields has a second store: see reconcile.Counts. It is a binding without a
// kernel map, counts.store, which the other members know as a map of its own. Users see none of
// that: their elements have the sums.
//
// The kernel map has the sums because of Translated.Exchange. It runs when others have counted, in
// the same iteration, and once a pollInterval where programs of this host have.

// The counters of so many elements are exchanged at a time.
const exchangeLimit = 4096

// counts is the second store of one map. A nil *counts answers questions: it has nothing.
type counts struct {
	of    *binding          // the map
	store *binding          // what the cluster and the state directory know
	sums  *reconcile.Counts // of store

	known bool  // store has what others had counted when this member last ran, or when it joined
	only  int   // elements with counts and no entry, when they were last read
	err   error // why the kernel map does not have all counts; nil: it has

	clocks clock.Members // for windows
}

// addCounts adds the binding for the counts of b, whose values have so many counters.
func (bd *binder) addCounts(b *binding, counters int) {
	if counters == 0 {
		return
	}
	sums := reconcile.NewCounts(b.shape.KeyBytes, counters, bd.self, bd.hlc, bd.seed)
	shape := reconcile.CountsShape(b.shape.KeyBytes, counters)
	shape.MaxEntries = b.shape.MaxEntries
	c := MapConfig{Name: b.Name + option.CountsSuffix}
	store := &binding{Parsed: option.Parse(c), state: sums.Map, shape: shape, fields: b.fields, outline: b.outline, stage: waiting,
		capture: capture{index: -1}, entries: bd.entriesName(c)}
	bd.maps.byName[c.Name], b.counts = store, &counts{of: b, store: store, sums: sums}
	b.counts.setAuthor()
}

// setAuthor tells the counts which kernel map there is.
func (c *counts) setAuthor() {
	if t := c.of.translation(); t != nil {
		c.sums.SetAuthor(reconcile.AuthorOf(t.Author()))
	}
}

// numbers returns how many numbers members exchange for an element.
func (c *counts) numbers() int {
	if c == nil {
		return 0
	}
	return c.store.shape.ValueBytes / 8
}

// countsFeature keeps the sums in the kernel maps.
type countsFeature struct {
	loop    *loop.Loop
	log     *slog.Logger
	now     func() int64
	wall    func(boot int64) int64
	clocks  func() clock.Members // safe for concurrent use
	filled  func(name string) bool
	maps    iter.Seq[*binding]   // those with a kernel map
	execute func(store *binding) // saves and sends the changes of a store
}

func (x *countsFeature) subscribe(on *hooks) {
	ready := func(f func(*counts, reconcile.Ready)) func(*binding, reconcile.Ready) {
		return func(b *binding, r reconcile.Ready) {
			if b.counts != nil {
				f(b.counts, r)
			}
		}
	}
	on.saved.add(ready((*counts).end))
	on.writing.add(ready(x.prepare))
	on.executed.add(ready((*counts).touch))
	on.flushed.add(func(b *binding) {
		if b.counts != nil {
			x.exchange(b.counts)
		}
	})
	on.rebound.add(func(b *binding) {
		if b.counts != nil {
			b.counts.setAuthor()
		}
	})
	on.polling.add(x.poll)
	on.flushing.add(x.flush)
	on.fault.add(func(b *binding) error {
		if b.counts != nil && b.counts.err != nil {
			return fmt.Errorf("the kernel map lacks counts of other hosts: %w", b.counts.err)
		}
		return nil
	})
}

// exchange gives the kernel map what others have counted, and the others what programs of
// this host have.
func (x *countsFeature) exchange(c *counts) {
	x.execute(c.store) // entries go to disk first
	b, t := c.of, c.of.translation()
	if t == nil {
		return
	}
	if c.known = c.known || x.filled(c.store.Name); !c.known { // the kernel map would lose for a moment what others have counted
		return
	}
	for ops := c.sums.Due(exchangeLimit); len(ops) > 0; ops = c.sums.Due(exchangeLimit) {
		x.loop.Step()
		if b.Direction == DirectionSend { // the kernel map has what this host counts, and nothing else
			for i := range ops {
				clear(ops[i].Others)
			}
		}
		wall := x.wall(x.now()) // before the read: what an entry lacks is counted after its time
		t.Exchange(ops)
		c.err = nil
		idle := b.state.Leftovers.Applies() && t.Windows() == nil && x.isIdle()
		for i := range ops {
			switch op := &ops[i]; {
			case errors.Is(op.Err, mapwatch.ErrNotFound): // it gets its sum once it is there
				t.Forget(op.Key)
			case op.Err != nil:
				c.err = op.Err
			case b.Direction == DirectionReceive:
				op.Err = errKept
			}
			sent := c.sums.Exchanged(ops[i], idle, wall)
			if slot, known := b.state.Store.Find(ops[i].Key); known && (c.sums.NoneOwn(ops[i]) || !sent) {
				b.state.Uses.Altered(slot)
			}
		}
		x.execute(c.store)
	}
	if c.sums.FellBelowZero() {
		x.log.Warn("programs on several hosts set a counter to zero at the same time, and each reset subtracts the counts of all hosts: if the programs count in windows, name the window's start, such as value.packets: count since start",
			"map", b.Name)
	}
}

// isIdle reports whether programs of this host have written or used no element of any map.
func (x *countsFeature) isIdle() bool {
	for b := range x.maps {
		if b.state.Uses.Latest() != 0 {
			return false
		}
	}
	return true
}

// errKept: what programs of this host have counted stays here.
var errKept = errors.New("direction=receive")

// end deletes the counts of elements whose entry is a tombstone now. If a program has deleted
// an element, a new one may be there already.
func (c *counts) end(r reconcile.Ready) {
	b, t := c.of, c.of.translation()
	if b.shape.IsArray() {
		return
	}
	for _, slot := range r.Save {
		e, known := b.state.Store.At(slot)
		if !known || !e.Deleted {
			continue
		}
		c.sums.End(e.Key)
		if pending, _ := b.state.Backlog.Lacks(slot); t != nil && !pending {
			t.Forget(e.Key)
		}
	}
}

// prepare runs before r.Write goes to the kernel map.
func (x *countsFeature) prepare(c *counts, r reconcile.Ready) {
	if c.of.shape.IsArray() {
		return
	}
	t := c.of.translation()
	for i := range r.Write {
		key, gone := r.Write[i].Key, r.Write[i].Delete
		if !gone && !c.known { // no exchange runs yet, and a stale note would make the new element look like a reset
			_, err := t.Lookup(key)
			gone = errors.Is(err, mapwatch.ErrNotFound)
		}
		if gone {
			t.Forget(key)
		}
	}
	c.touch(r)
	x.exchange(c) // forgets elements that a program has deleted, and that come back now
}

// touch makes the elements of r.Write get the counts of all hosts in the next exchange.
func (c *counts) touch(r reconcile.Ready) {
	for i := range r.Write {
		if !r.Write[i].Delete {
			c.sums.Touch(r.Write[i].Key)
		}
	}
}

// poll reads the counters of a map again and again.
func (x *countsFeature) poll(ctx context.Context, m lease) poller {
	t := m.kernel.Fields()
	if t.Numbers() == 0 {
		return nil
	}
	if w := t.Windows(); w != nil {
		c := m.b.counts
		c.store.on = keyHooks{}
		c.store.on.won.add(func(_ *binding, slot crdt.Slot, _ origin) { x.report(c, slot) })
		x.loop.Go(func() { x.watchWindows(ctx, m, w) })
	}
	return func(int) pollHooks { return readCounts(ctx, m) }
}

// readCounts finds the elements of which programs have changed the counters.
func readCounts(ctx context.Context, m lease) pollHooks {
	c, t := m.b.counts, m.kernel.Fields()
	isArray, keyBytes, w := t.Map.Shape().IsArray(), t.Shape().KeyBytes, t.Windows()
	var keys []byte
	var known []int                   // elements of the chunk whose key means something on other hosts
	seen := make(map[string]struct{}) // of an array: a scan leaves out elements of zeros
	read := func(chunk scan.Chunk) error {
		keys, known = keys[:0], known[:0]
		for i := range chunk.Len {
			if longer, is := t.AppendSharedKey(keys, chunk.Key(i)); is {
				keys, known = longer, append(known, i)
			}
		}
		return m.call(ctx, func() {
			for i, at := range known {
				key, value := keys[i*keyBytes:][:keyBytes], chunk.Value(at)
				if w != nil && !w.Has(chunk.Key(at), value) || w == nil && !t.HasSum(value, c.sums.Sum(key)) {
					c.sums.Read(key)
				}
				if isArray {
					seen[string(key)] = struct{}{}
				}
			}
		})
	}
	done := func() error {
		if !isArray {
			return nil
		}
		return m.call(ctx, func() {
			c.only = 0
			for element := range c.sums.Elements() {
				if _, is := seen[element]; !is {
					c.sums.Read([]byte(element))
				}
				if c.hasNoEntry([]byte(element)) {
					c.only++
				}
			}
		})
	}
	return pollHooks{read, done}
}

// flush reads the counters of some maps once more, without rests. It does not run on the event loop.
func (x *countsFeature) flush(ctx context.Context, some func(*binding) bool) error {
	var due []lease
	if err := x.loop.Call(ctx, func() {
		for b := range x.maps {
			if b.counts != nil && some(b) {
				due = append(due, b.lease(x.loop.Call))
			}
		}
	}); err != nil {
		return err
	}
	for _, m := range due {
		if err := readFor(ctx, scan.Reader{}, m.kernel.Watched()[0], readCounts(ctx, m)); err != nil && !errors.Is(err, errReplaced) {
			return err
		}
	}
	return nil
}

// AddSum puts the sum of what all hosts have counted into the value of a copy, which owns its
// memory.
func (c *counts) AddSum(to *reconcile.Copy) {
	if c == nil || c.of.kernel == nil || to.Deleted {
		return
	}
	c.of.translation().StoreSum(to.Value, c.sums.Sum(to.Key))
}

// An element of an array is there as soon as programs have counted in it. It has an entry of its
// own only if other bytes of it are not zero.

// hasNoEntry reports whether this is an element of an array that has counts and no entry.
func (c *counts) hasNoEntry(element []byte) bool {
	if c == nil || !c.of.shape.IsArray() || c.sums.Sum(element) == nil {
		return false
	}
	e, known := c.of.state.Store.Get(element)
	return !known || e.Deleted
}

// Entryless returns copyOf each such element.
func (c *counts) Entryless() (copies []reconcile.Copy) {
	if c == nil {
		return nil
	}
	for element := range c.sums.Elements() {
		if c.hasNoEntry([]byte(element)) {
			copies = append(copies, c.copyOf([]byte(element)))
		}
	}
	return copies
}

// withoutEntry returns how many such elements there were when they were last read.
func (c *counts) withoutEntry() int {
	if c == nil {
		return 0
	}
	return c.only
}

// copyOf returns an entry for such an element: the sum, with the version of the latest count.
func (c *counts) copyOf(element []byte) reconcile.Copy {
	made := reconcile.Copy{Entry: crdt.Entry{Key: element, Value: make([]byte, c.of.shape.ValueBytes), Version: c.sums.Latest(element)}}
	c.AddSum(&made)
	return made
}
