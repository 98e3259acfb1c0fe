package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/text/private"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// The hosts of two layouts are the two sides of a partition, and a host
// whose map gets another layout changes sides. Its store is restored as after a reboot, with the
// versions, the tombstones and the crdt.Progress. Only the values are rewritten. convert_sides.go
// has what both sides do meanwhile.
//
// The Progress claims that the store has each entry, so the other members would delete one that is
// left out. Therefore all entries are converted or none, and the state directory describes the new
// map only once it has them all (binding.adopting). Until then, a restart converts again.

// convertSlots is how many slots of the former store one iteration converts.
const convertSlots = 4096

// converter gives a new binding the entries of its former layout. After New, only the event loop uses it.
type converter struct {
	log      *slog.Logger
	clock    *clocks
	hlc      *crdt.Clock
	self     string
	former   *formerMaps
	save     func(*binding, []crdt.Slot)
	restored func(*binding) // restored is called for a store that has got the Progress of a former one.
}

// conversion is the work that is left for one map.
type conversion struct {
	former    *formerMap
	inPlace   bool       // The kernel map stays, see beginInPlace.
	transfers []transfer // The first transfer is under way.

	value []byte // Each step reuses this buffer.
}

// transfer converts one store: that of the entries, or that of the counts.
type transfer struct {
	from    formerStore
	to      *binding
	convert func(dst, old []byte) []byte
	next    crdt.Slot
	highest crdt.Timestamp // highest is the latest version of this member so far.
}

// begin sets b.conversion if the entries of f are to be converted, and reports whether it did. same
// means that b has the kernel map of f.
func (cv *converter) begin(b *binding, f *formerMap, same bool) bool {
	if !b.converts() || b.Kernel == nil || f.store == nil {
		return false
	}
	b.resumeSides(f.Conversion)
	b.sides.apart = b.sides.apart || !f.fits(b)
	if same {
		return cv.beginInPlace(b, f)
	}
	plan, err := planFor(b, f)
	if err != nil {
		if !f.fits(b) { // Otherwise the members have the entries, and formerMaps.recallEntries their versions.
			cv.refuse(b, f, err)
		}
		return false
	}
	value := func(dst, old []byte) []byte {
		dst, _ = plan.Value(dst, old) // planFor has tried each value.
		return dst
	}
	b.conversion = &conversion{former: f, transfers: []transfer{{from: cv.entriesFor(b, f), to: b, convert: value}}}
	if b.counts != nil && f.Counts != nil {
		b.conversion.transfers = append(b.conversion.transfers, transfer{from: *f.Counts, to: b.counts.store, convert: plan.Share})
	}
	for _, t := range b.conversion.transfers {
		t.to.State.BeginRestore(false, t.from.Progress.Floor)
	}
	b.State.FirstRead.TakeAdded(plan.Added())
	b.refills = true
	return true
}

// beginInPlace is begin for a kernel map that has only got other fields, such as a further counter.
// The values stay, and what differs in the kernel map is a change of programs, as after a restart.
// If the agent had not filled the kernel map yet, the entries win instead, as after a reboot.
// formerMaps.inheritCounts takes care of the counts.
func (cv *converter) beginInPlace(b *binding, f *formerMap) bool {
	hasNewest := f.MatchesKernel || f.Unfilled // Otherwise programs may have changed the map unseen.
	if !hasNewest || !b.sides.convertible {
		return false
	}
	if !slices.Equal(schema.Describe(*f.Fields).Translated, schema.Describe(b.fields).Translated) {
		cv.log.Warn("the map has other translated fields, so its entries are not converted: the elements of the kernel map stay, and count as older than all writes", "map", b.Name)
		return false
	}
	unchanged := func(dst, old []byte) []byte { return append(dst, old...) }
	b.conversion = &conversion{former: f, inPlace: true, transfers: []transfer{{from: f.formerStore, to: b, convert: unchanged}}}
	b.State.BeginRestore(f.MatchesKernel, f.Progress.Floor, b.Translation().WrittenEarlier()...)
	b.State.FirstRead.TakeAdded(f.Conversion.Added)
	b.refills = !f.MatchesKernel
	if !f.Conversion.EvictedNone {
		b.State.Capacity.MayHaveEvicted()
	}
	return true
}

// unwritten returns the Standing of each entry that the kernel map may lack.
func (b *binding) unwritten() map[crdt.Slot]reconcile.Standing {
	standings := make(map[crdt.Slot]reconcile.Standing)
	for slot := range b.State.Store.Slots() {
		e, known := b.State.Store.At(slot)
		if !known {
			continue
		}
		s := b.standing(slot, e)
		pending, _ := b.State.Backlog.Lacks(slot)
		s.Waiting = s.Waiting || (pending && !s.Outlived)
		if s.Waiting || s.Outlived || len(s.Older) > 0 {
			standings[slot] = s
		}
	}
	return standings
}

func (b *binding) layout() convert.Layout {
	return convert.Layout{MapType: b.Shape.Type, Types: b.sides.types, Fields: b.fields, Outline: b.outline,
		KeyBytes: b.Shape.KeyBytes, ValueBytes: b.Shape.ValueBytes, MaxEntries: b.Shape.MaxEntries}
}

func (f *formerMap) layout() convert.Layout {
	return convert.Layout{MapType: f.Conversion.MapType, Types: f.Conversion.Types, Fields: f.fields(), Outline: f.Outline, KeyBytes: f.KeyBytes, ValueBytes: f.ValueBytes}
}

// holdsGlobals reports whether m is a data section. Only that has a type for its value and none for
// its key. Its variables may lack a name of their own, and a conversion would take those for padding.
func holdsGlobals(m hostmap.Map) bool {
	key, value := m.Layouts()
	return !key.Known() && (m.Shape().IsArray() && value.Known() || m.Shape().NamedLikeGlobals())
}

// planFor returns the plan from f to b, or a clause that says why not all entries can be converted.
func planFor(b *binding, f *formerMap) (*convert.Plan, error) {
	switch {
	case b.sides.hasConnections:
		return nil, errors.New("it is a table of connections")
	case !b.sides.convertible:
		return nil, errors.New("it stands for several kernel maps")
	case holdsGlobals(b.Kernel):
		return nil, errors.New("it holds global variables")
	}
	plan, err := convert.Compile(f.layout(), b.layout())
	if err != nil && f.Conversion.Types == "" && b.sides.types != "" {
		return nil, errors.New("no types (BTF) of the former layout are saved: it had none, or its agent had convert=off or was of 0.8.0 or older")
	}
	if err == nil {
		entries, _ := f.store.Len()
		err = plan.CheckCount(entries)
	}
	if err != nil || !plan.MayFail() {
		return plan, err
	}
	var value []byte
	for e := range f.store.All() {
		if e.Deleted {
			continue
		}
		value, err = plan.Value(value[:0], e.Value)
		err = cmp.Or(plan.CheckKey(e.Key), err)
		if err != nil {
			whole := fmt.Errorf("at key %s, %w", inspect.KeyText(b.Kernel, b.DeclaredKey(), e.Key), err)
			return nil, private.Hide(whole, "at a key that the agent's log names, "+err.Error())
		}
	}
	return plan, nil
}

// step converts and saves some entries of b, and reports whether all are done.
func (cv *converter) step(b *binding) (done bool) {
	c := b.conversion
	t := &c.transfers[0]
	state := t.to.State
	firstNew := state.Store.Slots() // Nothing else fills the store, so each new key gets the next slot.
	for end := min(t.next+convertSlots, t.from.store.Slots()); t.next < end; t.next++ {
		e, known := t.from.store.At(t.next)
		if !known || !t.to.takes(e) {
			continue
		}
		if !e.Deleted {
			c.value = t.convert(c.value[:0], e.Value)
			e.Value = c.value
		}
		_ = state.Restore(e, t.from.standing(t.next, e)) // The plan gives the sizes of b.
		if e.Version.Member == cv.self && e.Version.Time.Compare(t.highest) > 0 {
			t.highest = e.Version.Time
		}
	}
	cv.saveFrom(t.to, firstNew)
	if t.next < t.from.store.Slots() {
		return false
	}
	cv.endTransfer(b, t)
	c.transfers = c.transfers[1:]
	return len(c.transfers) == 0
}

// saveFrom saves the entries of b in this slot and in all later ones.
func (cv *converter) saveFrom(b *binding, first crdt.Slot) {
	slots := make([]crdt.Slot, 0, b.State.Store.Slots()-first)
	for slot := first; slot < b.State.Store.Slots(); slot++ {
		slots = append(slots, slot)
	}
	cv.save(b, slots)
}

// endTransfer gives a store that has all its entries the Progress that describes them.
func (cv *converter) endTransfer(b *binding, t *transfer) {
	state := t.to.State
	state.EndRestore()
	state.Store.Resume(t.from.Progress, state.Busy)
	if err := cv.hlc.Resume(t.highest, cv.clock.time().UnixNano()); err != nil {
		cv.log.Warn("the clock was set back since this member wrote the converted entries: the agent follows the clock", "map", b.Name, "error", err)
	}
	cv.restored(t.to)
	if t.to != b {
		b.counts.sums.Replaced()
		b.counts.known = true
		return
	}
	was := b.conversion.former.Conversion
	state.FirstRead.Resume(was.Unstamped)
	if b.Shape.Evicts() {
		state.LRU.Cache.ResumeHorizon(was.Horizon)
	}
	entries, tombstones := state.Store.Len()
	cv.log.Info("map converted", "map", b.Name, "entries", entries, "tombstones", tombstones)
}

// finish does all steps of a conversion at once. It is for the start, when no other map runs yet.
func (cv *converter) finish(b *binding) {
	if b.conversion == nil {
		return
	}
	for !cv.step(b) {
	}
	cv.end(b)
}

// end follows the last step. It releases the former stores before the first scan takes its memory.
// In place, they stay until then, because only they say what the kernel map had.
func (cv *converter) end(b *binding) {
	if !b.conversion.inPlace {
		b.adopting = false
		delete(cv.former.byName, b.Name)
	}
	b.conversion = nil
}

// convertLate does the steps of a conversion between the iterations of other maps. The kernel map of
// b is put aside meanwhile, so that nothing reads or changes the partial store by it.
func (bd *binder) convertLate(ctx context.Context, b *binding) {
	b.next = b.Kernel
	b.Kernel = nil
	b.Stage = feature.Waiting
	ctx = context.WithoutCancel(ctx) // The end of the event loop ends the work.
	bd.loop.Go(func() {
		for done := false; !done; {
			if bd.loop.Call(ctx, func() { done = b.Stage == feature.Leaving || bd.converter.step(b) }) != nil {
				return
			}
		}
		_ = bd.loop.WaitUntil(ctx, func() bool {
			if bd.capture.Reopening() {
				return false
			}
			bd.endConversion(ctx, b)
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

// endConversion binds the kernel map that was put aside.
func (bd *binder) endConversion(ctx context.Context, b *binding) {
	if b.Stage == feature.Leaving { // forget takes the kernel map, and the former map stays.
		return
	}
	// A store that is restored while it is unbound would assume that the map to come has its entries.
	b.State.Unbind()
	bd.converter.end(b)
	bd.disk.writeMeta()
	m := b.next
	b.next = nil
	bd.bindTo(ctx, b, m, nil)
	bd.capture.renewIfDue(ctx)
}
