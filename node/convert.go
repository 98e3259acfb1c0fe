package node

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// The hosts of two layouts are the two sides of a partition, and a host whose map gets another layout
// changes sides. A conversion makes a past in the new layout, with the versions, the tombstones and the
// crdt.Progress of the old one, and the map begins from that. convert_entries.go and convert_counts.go
// rewrite the values, and convert_sides.go has what both sides do meanwhile.
//
// The Progress claims that the store has each entry, so the other members would delete one that is
// left out. Therefore all entries are converted or none, and the state directory describes the new
// map only once it has them all (binding.source). Until then, a restart converts again.

// convertSlots is how many converted entries one iteration saves.
const convertSlots = 4096

// conversion makes the past of a binding from pasts that the binding cannot take over as they are.
// Its method run only reads those, and runs beside the event loop.
type conversion struct {
	from    *past // from has the map's name. It may be nil.
	counted *past // counted has had the kernel map last, or else is from.
	to      *past

	kernel   hostmap.Map
	layout   convert.Layout // layout is the new one.
	declared keytext.Declaration
	self     string
	wall     int64

	converts       bool // The option convert is on.
	hasConnections bool
	hasCopies      bool

	ctx    context.Context
	cancel context.CancelFunc

	// The remaining fields are results of run.
	rewriting  *rewriting // rewriting is nil unless the entries were carried over.
	obstacle   error      // obstacle is a clause that says why they were not.
	redeclared uint16     // redeclared has a bit for each counter that the same kernel map did not have.
}

// newConversion puts the kernel map of b aside, and closes b until its conversion has run. blank is
// the past that b would have without the others.
func (bd *binder) newConversion(ctx context.Context, b *binding, blank, from, counted *past) *conversion {
	c := &conversion{from: from, counted: counted, to: new(*blank), kernel: b.Kernel, layout: blank.layout(), declared: b.DeclaredKey(),
		self: bd.self, wall: bd.clock.time().UnixNano(),
		converts: b.converts(), hasConnections: bd.maps.configured.IsConnectionTable(&b.Parsed), hasCopies: option.HasCopies(b.MapConfig)}
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	c.layout.MaxEntries = b.Shape.MaxEntries
	c.to.replaceKernelMap(bd.kernel.Boot(), b.Shape.ID)
	c.to.fresh = !c.isInPlace(counted) && !counted.outdated
	if b.counts != nil {
		sums := counter.New(b.Shape.KeyBytes, b.counts.numbers(), bd.self, bd.hlc, bd.seed)
		c.to.counts = &pastCounts{sums: sums, entries: b.counts.entries}
	}
	b.conversion, b.source, b.next = c, cmp.Or(from, counted), b.Kernel
	bd.begin(b, blank, nil)
	return c
}

// run fills c.to.
func (c *conversion) run() {
	c.to.Counted = c.counted.countedSoFar()
	c.startStore()
	if c.from != nil {
		c.convertEntries()
	}
	if c.to.counts != nil && c.ctx.Err() == nil {
		c.convertCounts()
	}
}

// startStore gives c.to an empty store.
func (c *conversion) startStore() {
	c.to.entries = restore.Past{Store: reconcile.NewStore(c.kernel.Shape())}
	c.to.entries.Store.Progress().Begin(c.wall)
}

// isInPlace reports whether a past has had the kernel map of the result.
func (c *conversion) isInPlace(p *past) bool { return p.hadKernelMap(c.to.LastBoot, c.to.ID) }

// convert runs the conversion of b, and saves the result. b stays closed. call runs a function on the
// event loop. convert returns false if that has ended, or if b is leaving.
func (bd *binder) convert(b *binding, call func(func()) error) bool {
	c := b.conversion
	c.run()
	step := func(f func()) bool {
		err := call(func() {
			if c.ctx.Err() == nil {
				f()
			}
		})
		return err == nil && c.ctx.Err() == nil
	}
	var stores []ledger
	if !step(func() { stores = bd.beginConverted(b) }) {
		return false
	}
	for _, s := range stores {
		for first, done := crdt.Slot(0), false; !done; first += convertSlots {
			if !step(func() { done = bd.saveSlots(s, first) }) {
				return false
			}
		}
	}
	return step(func() { bd.endConversion(b) })
}

// beginConverted gives b the result of its conversion, and returns the stores that must be saved.
func (bd *binder) beginConverted(b *binding) []ledger {
	c := b.conversion
	if c.redeclared != 0 {
		c.kernel.Fields().Redeclare(c.redeclared)
	}
	bd.begin(b, c.to, nil)
	return b.ledgers()
}

// saveSlots saves some entries of a store from a slot on, and reports whether they were the last ones.
func (bd *binder) saveSlots(l ledger, first crdt.Slot) (done bool) {
	end := min(first+convertSlots, l.store().Slots())
	var slots []crdt.Slot
	for slot := first; slot < end; slot++ {
		slots = append(slots, slot)
	}
	bd.disk.save(l, slots)
	return end == l.store().Slots()
}

// endConversion reports the outcome, and lets the saved state describe b instead of its source. A
// source that only dates the elements stays until the first scan is over.
func (bd *binder) endConversion(b *binding) {
	c := b.conversion
	switch {
	case c.from == nil:
	case c.rewriting != nil:
		entries, tombstones := b.State.Store.Len()
		bd.log.Info("map converted", "map", b.Name, "entries", entries, "tombstones", tombstones)
	case c.to.entries.Earlier != nil:
		if !c.from.Released && !c.hasConnections {
			bd.log.Warn("the entries of the map are not converted: the elements of the kernel map stay, and count as older than all writes", "map", b.Name, "why", c.obstacle)
		}
		return
	case c.obstacle != nil && c.converts:
		bd.refuse(b, c.from, c.obstacle)
	case c.obstacle != nil:
		change := c.from.layoutChange(b.Shape, b.fields, b.outline)
		reportDropped(bd.board, b.Name, "the map has another layout: it starts without its entries", layoutRemedy(b.Name), "why", change)
	}
	bd.dropSource(b)
}

// dropSource forgets the past from which b stems.
func (bd *binder) dropSource(b *binding) {
	bd.pasts.drop(b.Name, b.source)
	b.source = nil
}

// takeNext ends the conversion of b, and returns the kernel map that was put aside.
func (b *binding) takeNext() hostmap.Map {
	b.conversion.cancel()
	m := b.next
	b.conversion, b.next = nil, nil
	return m
}

// convertAtStart runs the conversion of b at once, because no other map runs yet.
func (bd *binder) convertAtStart(b *binding) {
	bd.convert(b, func(f func()) error {
		f()
		return nil
	})
	bd.begin(b, bd.end(b), b.takeNext())
}

// convertLate runs the conversion of b beside the iterations of other maps, and then opens b.
func (bd *binder) convertLate(ctx context.Context, b *binding) {
	ctx = context.WithoutCancel(ctx) // The end of the event loop ends the work.
	c := b.conversion
	bd.loop.Go(func() {
		running, stop := bd.loop.WithTimeout(ctx, math.MaxInt64)
		defer stop()
		context.AfterFunc(running, c.cancel)
		bd.convert(b, func(f func()) error { return bd.loop.Call(ctx, f) })
		_ = bd.loop.WaitUntil(ctx, func() bool {
			switch {
			case b.Stage == feature.Leaving: // forget takes the kernel map.
				b.conversion = nil
			case bd.capture.Reopening():
				return false
			default:
				bd.bindTo(ctx, b, b.takeNext(), nil)
				bd.disk.writeMeta()
				bd.capture.renewIfDue(ctx)
			}
			return true
		})
		bd.hurryImport(ctx, b)
	})
}

// hurryImport starts the first scan of b as soon as its changes are captured, because the host is
// unfit until then. The ticks of the event loop would take two seconds. It runs in the background.
func (bd *binder) hurryImport(ctx context.Context, b *binding) {
	soon, cancel := bd.loop.WithTimeout(ctx, 2*feature.Tick)
	defer cancel()
	_ = bd.loop.WaitUntil(soon, func() bool { // After the timeout, the next tick starts the scan.
		bd.capture.Barrier()
		bd.importDue(ctx)
		return b.Stage != feature.Bound
	})
}

// layoutRemedy says how the entries of a map get into its new layout.
func layoutRemedy(name string) string {
	return fmt.Sprintf("unless a member with the new layout has the entries, run 'mapgossip dump %s -o json' on a host with the old layout, or take a backup, "+
		"and give that file to 'mapgossip load %[1]s FILE' here, which converts it by the names of the struct members", name)
}
