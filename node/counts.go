package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A map with count fields has a second store: see reconcile.Counts. It is a binding without a
// kernel map, binding.counts, which the other members know as a map of its own. Users see none of
// that: their elements have the sums.
//
// The kernel map has the sums because of translated.exchange. It runs when others have counted, in
// the same turn of the owner, and once a countInterval where programs of this host have.

// countsSuffix ends the names of these stores. No map that a user names has a slash.
const countsSuffix = "/counts"

const (
	// countInterval is the time between the beginnings of two reads of a map's counters.
	countInterval = time.Second
	// One turn of the owner exchanges the counters of so many elements at a time.
	exchangeLimit = 4096
)

// stores returns the bindings of all maps, and those of their counts.
func (n *inventory) stores() iter.Seq[*binding] {
	return func(yield func(*binding) bool) {
		for _, b := range n.maps {
			if !yield(b) || b.counts != nil && !yield(b.counts) {
				return
			}
		}
	}
}

// withoutCounts returns the names of maps as users know them. named: a map is there if only its
// counts are.
func withoutCounts(names []string, named bool) []string {
	var of []string
	for _, name := range names {
		plain, counts := strings.CutSuffix(name, countsSuffix)
		if (named || !counts) && !slices.Contains(of, plain) {
			of = append(of, plain)
		}
	}
	return of
}

// addCounts adds the binding for the counts of b, whose values have so many counters.
func (n *inventory) addCounts(b *binding, counters int) {
	if counters == 0 {
		return
	}
	counts := reconcile.NewCounts(b.shape.KeyBytes, counters, n.config.Node, n.hlc, n.seed)
	shape := reconcile.CountsShape(b.shape.KeyBytes, counters)
	shape.MaxEntries = b.shape.MaxEntries
	c := MapConfig{Name: b.Name + countsSuffix}
	b.sums = counts
	b.counts = &binding{Parsed: option.Parse(c), Map: counts.Map, shape: shape, fields: b.fields, stage: waiting,
		capture: capture{index: -1}, entries: n.entriesName(c)}
	n.byName[c.Name] = b.counts
	b.setAuthor()
}

// checkCounters returns an error if a map cannot have so many count fields.
func checkCounters(c MapConfig, counters int, shape mapwatch.Shape) error {
	switch {
	case counters == 0 && c.PerCPU == PerCPUSum:
		return fmt.Errorf("%w: percpu=%s adds up the counters of all CPUs and hosts: say which these are, by fields of the kind count", ErrConfig, PerCPUSum)
	case counters == 0:
	case shape.IsPerCPU() && c.PerCPU != PerCPUSum:
		return fmt.Errorf("%w: with percpu=%s, each CPU's counters stay its own: make them local, or write percpu=%s", ErrConfig, c.PerCPU, PerCPUSum)
	case option.HasCopies(c):
		return fmt.Errorf("%w: count fields are for a single map, and %s stands for several or has into: make them local", ErrConfig, c.Target)
	case counters > mapwatch.CountersLimit:
		return fmt.Errorf("%w: the values have %d count fields, and at most %d are possible", ErrConfig, counters, mapwatch.CountersLimit)
	}
	return nil
}

// openTally returns what exchanges the counters of a map.
func (n *inventory) openTally(t *translated, value layout.Layout) (mapwatch.Tally, error) {
	if t.noInPlace != nil { // then the agent would write the counters back
		return nil, fmt.Errorf("count fields: %w", t.noInPlace)
	}
	places := make([]mapwatch.Counter, len(t.counters))
	for i, c := range t.counters {
		places[i] = mapwatch.Counter(c)
	}
	if since := t.schema.Value.Since(); since.Bytes > 0 {
		return openWindows(t, mapwatch.Counter(since), places, value, n.config.Node)
	}
	return t.Map.Tally(places, value)
}

// setAuthor tells the counts which kernel map there is.
func (b *binding) setAuthor() {
	if t := b.translation(); t != nil && b.sums != nil {
		b.sums.SetAuthor(reconcile.AuthorOf(t.tally.Author()))
	}
}

// counters returns how many numbers members exchange for an element.
func (b *binding) counters() int {
	if b.counts == nil {
		return 0
	}
	return b.counts.shape.ValueBytes / 8
}

// counts returns how many numbers members exchange for an element.
func (m *translated) counts() int {
	if m == nil {
		return 0
	}
	if m.windows() != nil {
		return 2 * len(m.counters)
	}
	return len(m.counters)
}

func (n *owner) subscribeCounts(on *hooks) {
	on.rebound.add((*binding).setAuthor)
	on.saved.add(func(b *binding, r reconcile.Ready) { b.endCounts(r.Save) })
	on.writing.add(n.prepareCounts)
	on.executed.add((*binding).touchCounts)
	on.flushed.add(func(b *binding) {
		if b.counts != nil {
			n.exchangeCounts(b)
		}
	})
	on.polling.add(n.watchCounts)
	on.fault.add(func(b *binding) error {
		if b.countError != nil {
			return fmt.Errorf("the kernel map lacks counts of other hosts: %w", b.countError)
		}
		return nil
	})
}

// exchangeCounts gives the kernel map what others have counted, and the others what programs of
// this host have.
func (n *owner) exchangeCounts(b *binding) {
	n.carryOutMap(b.counts, 0) // entries go to disk first
	t := b.translation()
	if t == nil {
		return
	}
	if !b.countsKnown {
		b.countsKnown, _ = n.cluster.Filled(b.counts.Name)
	}
	if !b.countsKnown { // the kernel map would lose for a moment what others have counted
		return
	}
	for ops := b.sums.Due(exchangeLimit); len(ops) > 0; ops = b.sums.Due(exchangeLimit) {
		n.steps.Add(1)
		if b.Direction == DirectionSend { // the kernel map has what this host counts, and nothing else
			for i := range ops {
				clear(ops[i].Others)
			}
		}
		t.exchange(ops)
		wall := n.wall(n.kernel.Now())
		b.countError = nil
		for i := range ops {
			switch op := &ops[i]; {
			case errors.Is(op.Err, mapwatch.ErrNotFound): // it gets its sum once it is there
				t.forget(op.Key)
			case op.Err != nil:
				b.countError = op.Err
			case b.Direction == DirectionReceive:
				op.Err = errKept
			}
			b.sums.Exchanged(ops[i], wall)
		}
		n.carryOutMap(b.counts, 0)
	}
	if b.sums.FellBelowZero() {
		n.log.Warn("programs on several hosts set a counter to zero at the same time, and each takes away what all have counted: if they count in windows, write since when, such as value.packets: count since start",
			"map", b.Name)
	}
}

// errKept: what programs of this host have counted stays here.
var errKept = errors.New("direction=receive")

// endCounts deletes the counts of elements whose entry is a tombstone now. If a program has deleted
// an element, a new one may be there already.
func (b *binding) endCounts(slots []crdt.Slot) {
	t := b.translation()
	if b.sums == nil || b.shape.IsArray() {
		return
	}
	for _, slot := range slots {
		e, known := b.Store.At(slot)
		if !known || !e.Deleted {
			continue
		}
		b.sums.End(e.Key)
		if pending, _ := b.Backlog.Lacks(slot); t != nil && !pending {
			t.forget(e.Key)
		}
	}
}

// prepareCounts runs before r.Write goes to the kernel map.
func (n *owner) prepareCounts(b *binding, r reconcile.Ready) {
	if b.sums == nil || b.shape.IsArray() {
		return
	}
	t := b.translation()
	for i := range r.Write {
		if r.Write[i].Delete {
			t.forget(r.Write[i].Key)
		}
	}
	b.touchCounts(r)
	n.exchangeCounts(b) // forgets elements that a program has deleted, and that come back now
}

// touchCounts makes the elements of r.Write get the counts of all hosts in the next exchange.
func (b *binding) touchCounts(r reconcile.Ready) {
	if b.sums == nil {
		return
	}
	for i := range r.Write {
		if !r.Write[i].Delete {
			b.sums.Touch(r.Write[i].Key)
		}
	}
}

// watchCounts starts to read the counters of a map again and again.
func (n *observer) watchCounts(ctx context.Context, b *binding) {
	t := b.translation()
	if t.counts() == 0 || b.counting || b.stage != live {
		return
	}
	b.counting = true
	rebinds := b.rebinds
	reading, end := context.WithCancel(ctx)
	if w := t.windows(); w != nil {
		n.scans.Go(func() { n.watchWindows(reading, b, t, w, rebinds) })
	}
	n.scans.Go(func() {
		defer end()
		var err error
		for err == nil {
			began := n.kernel.Now()
			if err = n.readCounts(ctx, b, t, rebinds, false); err == nil {
				err = sleep(ctx, countInterval-time.Duration(n.kernel.Now()-began))
			}
		}
		_ = n.call(ctx, func() { b.counting = false })
	})
}

// readCounts finds the elements of which programs have changed the counters. Without hurry, it
// rests as compare does.
func (n *observer) readCounts(ctx context.Context, b *binding, t *translated, rebinds uint64, hurry bool) error {
	at, shape, w := n.kernel.Now(), t.Map.Shape(), t.windows()
	pace := pace{began: at}
	var keys []byte
	type element struct{ key, value []byte } // in host form
	var known []element                      // those whose key means something on other hosts
	seen := make(map[string]struct{})        // of an array: a scan leaves out elements of zeros
	if err := t.Map.Scan(ctx, func(hostKeys, values []byte, count int) error {
		keys, known = keys[:0], known[:0]
		for i := range count {
			e := element{hostKeys[i*shape.KeyBytes:][:shape.KeyBytes], values[i*shape.ElementBytes():][:shape.ElementBytes()]}
			if longer, is := t.shared(&t.schema.Key, keys, e.key); is {
				keys, known = longer, append(known, e)
			}
		}
		if err := n.callBound(ctx, b, t, rebinds, func() {
			for i, e := range known {
				key := keys[i*b.shape.KeyBytes:][:b.shape.KeyBytes]
				if w != nil && !w.has(e.key, e.value, hurry) || w == nil && !t.hasSum(e.value, b.sums.Sum(key)) {
					b.sums.Read(key)
				}
				if shape.IsArray() {
					seen[string(key)] = struct{}{}
				}
			}
		}); err != nil || hurry {
			return err
		}
		err := pace.rest(ctx, n.kernel, at)
		at = n.kernel.Now()
		return err
	}); err != nil {
		return err
	}
	if w != nil {
		w.wasRead()
	}
	if !shape.IsArray() {
		return nil
	}
	return n.callBound(ctx, b, t, rebinds, func() {
		b.countedOnly = 0
		for element := range b.sums.Elements() {
			if _, is := seen[element]; !is {
				b.sums.Read([]byte(element))
			}
			if b.hasOnlyCounts([]byte(element)) {
				b.countedOnly++
			}
		}
	})
}

// flushCounts reads the counters of some maps once more.
func (n *observer) flushCounts(ctx context.Context, some func(*binding) bool) error {
	type counted struct {
		*binding
		kernel  *translated
		rebinds uint64
	}
	var due []counted
	if err := n.call(ctx, func() {
		for b := range n.withKernel() {
			if b.counts != nil && some(b) {
				due = append(due, counted{b, b.translation(), b.rebinds})
			}
		}
	}); err != nil {
		return err
	}
	for _, c := range due {
		if err := n.readCounts(ctx, c.binding, c.kernel, c.rebinds, true); err != nil && !errors.Is(err, errReplaced) {
			return err
		}
	}
	return nil
}

// hasSum reports whether the counters of an element, in host form, have this sum; nil: 0.
func (m *translated) hasSum(element []byte, sum []uint64) bool {
	shape := m.Map.Shape()
	for i, c := range m.counters {
		left := uint64(0)
		if sum != nil {
			left = sum[i]
		}
		for cpu := range max(shape.CPUs, 1) {
			left -= c.Load(shape.Slot(element, cpu))
		}
		if left != 0 && (c.Bytes == 8 || uint32(left) != 0) {
			return false
		}
	}
	return true
}

// exchange is mapwatch.Tally.Exchange for keys in shared form.
func (m *translated) exchange(ops []mapwatch.TallyOp) {
	own, of := make([]mapwatch.TallyOp, 0, len(ops)), make([]int, 0, len(ops))
	for i, op := range ops {
		key, err := m.hostKey(op.Key)
		if err != nil { // then there is no such element
			ops[i].Err = errors.Join(mapwatch.ErrNotFound, err)
			continue
		}
		op.Key = key
		own, of = append(own, op), append(of, i)
	}
	m.tally.Exchange(own)
	for i, at := range of {
		ops[at].Err = own[i].Err
	}
}

// forget is mapwatch.Tally.Forget for a key in shared form.
func (m *translated) forget(key []byte) {
	if key, err := m.hostKey(key); err == nil {
		_ = m.tally.Forget(key) // the note goes when the kernel map does
	}
}

// addSum puts the sum of what all hosts have counted into the value of a copy, which owns its
// memory.
func (b *binding) addSum(c *reconcile.Copy) {
	t := b.translation()
	if t == nil || b.sums == nil || c.Deleted {
		return
	}
	sum := b.sums.Sum(c.Key)
	if t.windows() != nil { // each host has a window of its own
		sum = nil
	}
	for i, counter := range t.counters {
		if sum == nil {
			counter.Store(c.Value, 0)
		} else {
			counter.Store(c.Value, sum[i])
		}
	}
}

// An element of an array is there as soon as programs have counted in it. It has an entry of its
// own only if other bytes of it are not zero.

// hasOnlyCounts reports whether this is an element of an array that has counts and no entry.
func (b *binding) hasOnlyCounts(element []byte) bool {
	if b.sums == nil || !b.shape.IsArray() || b.sums.Sum(element) == nil {
		return false
	}
	e, known := b.Store.Get(element)
	return !known || e.Deleted
}

// countedCopy returns an entry for such an element: the sum, with the version of the latest count.
func (b *binding) countedCopy(element []byte) reconcile.Copy {
	c := reconcile.Copy{Entry: crdt.Entry{Key: element, Value: make([]byte, b.shape.ValueBytes), Version: b.sums.Latest(element)}}
	b.addSum(&c)
	return c
}
