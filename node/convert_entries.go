package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/field/outline"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/internal/text/private"
)

// convertEntries gives c.to the entries of c.from, or as much of them as can be used.
func (c *conversion) convertEntries() {
	from, to := c.from, c.to
	fits := from.fits(&to.mapMeta)
	to.Since = from.Since
	if !fits {
		to.Since = c.wall
	}
	if from.entries.Store == nil {
		return
	}
	to.Conversion.completeness = from.Conversion.completeness
	to.Conversion.Dumps = from.Conversion.Dumps
	to.Conversion.Apart = from.Conversion.Apart || !fits
	r, err := c.newRewriting(fits)
	if err == nil {
		err = c.carry(r)
	}
	switch {
	case err == nil:
		c.rewriting = r
	case c.isInPlace(from):
		c.obstacle = err
		c.startStore()
		to.entries.Earlier, to.entries.SameLayout = &from.entries, fits
	case !fits: // Otherwise the members have the entries.
		c.obstacle = err
		c.startStore()
		c.carryTombstones()
	}
}

// rewriting gives entries the new layout. The zero rewriting leaves them as they are.
type rewriting struct {
	plan *convert.Plan // plan is nil if the struct stays.
	// key and value translate the fields that only the new layout declares. host is nil without such fields.
	key, value schema.Addition
	host       *schema.Host
}

// newRewriting returns how the entries of c.from get the new layout, or a clause that says why they do not.
func (c *conversion) newRewriting(fits bool) (*rewriting, error) {
	from := c.from
	inPlace := c.isInPlace(from)
	switch {
	case inPlace && from.Released && from.WasFilled:
		return nil, errors.New("programs were free to change it while it was out of the configuration")
	case c.hasConnections || (from.Owners && from.Released):
		return nil, errors.New("it is a table of connections")
	case fits:
		return new(rewriting), nil
	case c.hasCopies:
		return nil, errors.New("it stands for several kernel maps")
	}
	if r := c.redeclaration(inPlace); r != nil {
		return r, nil
	}
	switch {
	case inPlace:
		return nil, errors.New("a translated field or the option only was changed or removed")
	case !c.converts:
		return nil, errors.New("convert is off")
	case holdsGlobals(c.kernel):
		return nil, errors.New("it holds global variables")
	}
	plan, err := convert.Compile(from.layout(), c.layout)
	if err != nil && from.Conversion.Types == "" && c.layout.Types != "" {
		return nil, errors.New("no types (BTF) of the former layout are saved: it had none, or its agent had convert=off or was of 0.8.0 or older")
	}
	if err != nil {
		return nil, err
	}
	r := c.declaring(plan.Declared(), plan.ValueBytes())
	if r == nil || (r.changesKeys() && from.counts != nil) {
		return nil, errors.New("the translated fields do not describe the former entries and their sums")
	}
	r.plan = plan
	entries, _ := from.entries.Store.Len()
	return r, plan.CheckCount(entries)
}

// redeclaration returns the rewriting for a map that has the same struct and other fields, or else nil.
func (c *conversion) redeclaration(inPlace bool) *rewriting {
	was, is := c.from.layout(), c.layout
	added, ok := schema.Added(schema.Describe(was.Fields).Translated, schema.Describe(is.Fields).Translated)
	hasOtherTypes := was.Types != "" && is.Types != "" && was.Types != is.Types
	if !ok || was.MapType != is.MapType || outline.Change(was.Outline, is.Outline) != "" || (hasOtherTypes && !inPlace) {
		return nil
	}
	r := c.declaring(added, was.ValueBytes)
	if r == nil || inPlace {
		return r
	}
	// In a new kernel map, a field that is gone suggests another struct. And a number that becomes a
	// counter, or the sum under a key that changes, would be lost.
	has := strings.Split(is.Fields, ", ")
	isGone := func(field string) bool { return field != "" && !slices.Contains(has, field) }
	losesNumbers := func(counter schema.DescribedCounter) bool {
		return !slices.Contains(schema.CountFields(was.Fields), counter.Text) && c.from.hasNumbers(counter.Counter)
	}
	losesSums := r.changesKeys() && c.from.counts != nil
	if losesSums || slices.ContainsFunc(strings.Split(was.Fields, ", "), isGone) || slices.ContainsFunc(schema.Describe(is.Fields).Counters, losesNumbers) {
		return nil
	}
	return r
}

// declaring returns the rewriting that adds these translated fields to values of a size. It returns
// nil if that does not give the sizes of the new layout.
func (c *conversion) declaring(added []string, valueBytes int) *rewriting {
	r := new(rewriting)
	keyBytesBefore, valueBytesBefore := c.layout.KeyBytes, c.layout.ValueBytes
	if len(added) > 0 {
		t := c.kernel.Fields()
		r.key, r.value, r.host = t.Schema().Key.Addition(added), t.Schema().Value.Addition(added), t.CurrentHost()
		keyBytesBefore, valueBytesBefore = r.key.BytesBefore(), r.value.BytesBefore()
	}
	if keyBytesBefore != c.from.KeyBytes || valueBytesBefore != valueBytes {
		return nil
	}
	return r
}

func (r *rewriting) changesKeys() bool { return !r.key.IsEmpty() }

// holdsGlobals reports whether m is a data section. Only that has a type for its value and none for
// its key. Its variables may lack a name of their own, and a conversion would take those for padding.
func holdsGlobals(m hostmap.Map) bool {
	key, value := m.Layouts()
	return !key.Known() && (m.Shape().IsArray() && value.Known() || m.Shape().NamedLikeGlobals())
}

// rewriteValue returns a value in the new layout. translated says that it has a number whose meaning depends
// on this host.
func (r *rewriting) rewriteValue(key, value []byte) (_ []byte, translated bool, err error) {
	if r.plan != nil {
		value, err = r.plan.Value(nil, value)
		err = cmp.Or(r.plan.CheckKey(key), err)
	}
	if err != nil || r.host == nil {
		return value, false, err
	}
	shared, _ := r.value.Shared(nil, key, value, r.host) // An unknown number gets a placeholder, as in a scan.
	return shared, r.value.Translates(value), nil
}

// mask returns the new form of a bit mask over the values that the plan makes.
func (r *rewriting) mask(bits []byte) []byte {
	if r.host == nil {
		return bits
	}
	return r.value.Mask(bits)
}

// carry gives c.to all entries of c.from, and what describes them.
func (c *conversion) carry(r *rewriting) error {
	from, to := c.from, c.to
	proves := c.isInPlace(from) && from.Boot != "" && from.entries.Behind == nil
	for slot := range from.entries.Store.Slots() {
		if slot%convertSlots == 0 && c.ctx.Err() != nil {
			return context.Cause(c.ctx)
		}
		if err := c.carryEntry(r, slot, proves); err != nil {
			return err
		}
	}
	if from.shape().IsArray() && !to.shape().IsArray() && from.counts != nil {
		c.addCountedElements()
	}
	c.carryProgress(r)
	to.entries.Complete = from.entries.Complete || !from.Released || from.WasFilled
	to.entries.LoaderSeen = from.entries.LoaderSeen
	to.Unstamped = from.Unstamped
	to.refills = !proves
	if to.shape().Evicts() {
		to.Horizon = from.Horizon
	}
	if proves {
		to.Boot, to.Policies, to.KeptKeys, to.EvictedNone = from.Boot, from.Policies, from.KeptKeys, from.EvictedNone
	}
	if c.isInPlace(from) {
		to.Tables = from.Tables
	}
	converted := from.Conversion.Converted // The first scan after an earlier conversion may still be due.
	if r.plan != nil {
		converted = restore.Converted{Added: r.plan.Added(), Resized: r.plan.Resized()}
	}
	to.Conversion.Converted = restore.Converted{Added: r.mask(converted.Added), Resized: r.mask(converted.Resized)}
	return nil
}

// carryEntry is carry for one slot. proves says whether the entry needs its Standing.
func (c *conversion) carryEntry(r *rewriting, slot crdt.Slot, proves bool) (err error) {
	from := &c.from.entries
	e, known := from.Store.At(slot)
	if !known || !c.takes(e) {
		return nil
	}
	key := e.Key
	if r.changesKeys() {
		if e.Key, known = r.key.Shared(nil, nil, key, r.host); !known { // No scan replicates such a key, either.
			return nil
		}
	}
	translated := false
	if !e.Deleted {
		e.Value, translated, err = r.rewriteValue(key, e.Value)
	}
	if err != nil {
		whole := fmt.Errorf("at key %s, %w", inspect.KeyText(c.kernel, c.declared, e.Key), err)
		return private.Hide(whole, "at a key that the agent's log names, "+err.Error())
	}
	// Only the writer's host knows what a copied time or index meant, so its translation wins over
	// those of the other hosts, and over nothing else.
	if translated && e.Version.Member == c.self && !e.Version.Time.IsPreexisting() {
		e.Version.Time = e.Version.Time.Next()
	}
	var s restore.Standing
	if proves {
		s = from.Standing(slot)
		s.Older = slices.Clone(s.Older)
	}
	for i, older := range s.Older {
		if older.Present {
			s.Older[i].Value, _, _ = r.rewriteValue(key, older.Value) // The kernel map stays, so there is no plan that could fail.
		}
	}
	note := from.LoaderNote(slot)
	if r.plan != nil { // Another value can be the loader's way to convert, see restore.FirstRead.Migrated.
		note = min(note, restore.NoteWritten)
	}
	_, err = c.to.entries.Add(e, s, note)
	return err
}

// takes reports whether an entry may go into the new store. A drop only frees space in the store of
// an LRU map, and would delete the key on each host that has another type of map.
func (c *conversion) takes(e crdt.Entry) bool { return c.to.shape().Evicts() || !e.IsDrop() }

// carryProgress gives the new store the Progress of the old one. In two cases that would take keys of
// other members for deleted, so the store begins its own, as a new host does: if the old store has
// dropped entries, and if each host has translated the keys in its own way.
func (c *conversion) carryProgress(r *rewriting) {
	store := c.to.entries.Store
	hasDropped := c.from.Horizon > 0 && !c.to.shape().Evicts()
	switch {
	case !hasDropped && !r.changesKeys():
		resumeProgress(store, c.from.Progress)
	case restore.IsComplete(c.from.entries.Store):
		restore.MarkCarriedOver(store)
	}
}

// addCountedElements gives each element of an array that has only counts an entry of zeros, because
// a hash map has no element without an entry. The entry loses to each later write of any host.
func (c *conversion) addCountedElements() {
	store := c.to.entries.Store
	zeros := make([]byte, c.to.ValueBytes)
	found := crdt.Version{Time: crdt.Found(c.wall), Member: c.self}
	for share := range c.from.counts.sums.Store.All() {
		element, _, _ := counter.Split(share)
		e, known := store.Get(element)
		if share.Deleted || (known && !e.Deleted) {
			continue
		}
		version := found
		if known {
			version = crdt.Version{Time: e.Version.Time.Next(), Member: e.Version.Member}
		}
		_, _, _ = store.Merge(crdt.Entry{Key: element, Value: zeros, Version: version}) // It has the store's sizes.
	}
}

// carryTombstones gives the new store the deletes of c.from, which have no value that needs a
// conversion. The store's Progress claims none of the entries that are left out.
func (c *conversion) carryTombstones() {
	if !c.converts || c.hasConnections || c.hasCopies || !convert.SameKey(c.from.layout(), c.layout) {
		return
	}
	for e := range c.from.entries.Store.All() {
		if e.Deleted && c.takes(e) {
			_, _ = c.to.entries.Add(e, restore.Standing{}, restore.NoteNone) // An empty store takes each key of its size.
		}
	}
}
