package restore

import (
	"bytes"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Two marks in a store's Progress say whether the store continues the entries of the map's earlier
// layouts. They are no node IDs. Like any watermark, they pass only to a store that has received all
// entries. No member waits for a member that was never seen.
const (
	completeMark = "(complete)" // Its Has is founded or carriedOver.
	refusedMark  = "(refused)"  // The stores that began before its Has have entries that wait for an operator.
)

const (
	founded     = 1 // No member with an earlier layout was known when the store began.
	carriedOver = 2 // The store has got those entries, or the operator does without them.
)

func isLayoutMark(m crdt.Mark) bool { return m.Member == completeMark || m.Member == refusedMark }

func setMark(store *crdt.Store, name string, has int64) {
	p := store.Progress()
	p.Learn(crdt.Report{Origin: p.Report().Origin, Marks: []crdt.Mark{{Member: name, Has: has}}}, true, has)
}

// MarkFounded notes that a store lacks no entry of an earlier layout, as far as its member knows.
func MarkFounded(store *crdt.Store) {
	if store.Progress().Has(completeMark) == 0 {
		setMark(store, completeMark, founded)
	}
}

// MarkCarriedOver notes that a store has the entries of the earlier layouts. That ends each refusal.
func MarkCarriedOver(store *crdt.Store) { setMark(store, completeMark, carriedOver) }

// MarkRefused notes that a store lacks the entries of the stores that began before a wall time, and
// takes back its other marks. No member may have read the store yet.
func MarkRefused(store *crdt.Store, before int64) {
	r := store.Progress().Report()
	r.Marks = slices.DeleteFunc(r.Marks, isLayoutMark)
	store.Resume(r, func(crdt.Slot) bool { return true })
	setMark(store, refusedMark, before)
}

// AwaitsOperator reports whether this store, or one whose entries it has, lacks refused entries. A
// host that joins founds a store, too, but only one that is old enough has those entries.
func AwaitsOperator(store *crdt.Store) bool {
	p := store.Progress()
	switch refused := p.Has(refusedMark); p.Has(completeMark) {
	case 0:
		return refused != 0
	case founded:
		return refused != 0 && p.Report().Origin >= refused
	}
	return false
}

// IsComplete reports whether a store lacks no entry because of a change of the layout.
func IsComplete(store *crdt.Store) bool {
	return store.Progress().Has(completeMark) != 0 && !AwaitsOperator(store)
}

// Converted marks bits of the values that a conversion has made. Agents save it as JSON.
type Converted struct {
	Added   []byte `json:"added,omitempty"`   // Added has the new struct members, which are zero. It may be nil.
	Resized []byte `json:"resized,omitempty"` // Resized has the numbers with another size or sign.
}

// Expect makes the first read compare the converted entries with the elements that a loader has written.
func (f *FirstRead) Expect(c Converted) { f.converted = c }

// Expected returns the argument of Expect until the first read is over, and then the zero value.
func (f *FirstRead) Expected() Converted { return f.converted }

// Migrated reports whether the first read has replaced a value that the loader seems to have migrated.
func (f *FirstRead) Migrated() bool {
	return f.migration.certain || f.migration.altered > f.migration.copied
}

// migration has the signs that a loader has migrated values. A difference from a converted entry is
// none if the loader may have written a default, which an operator has since replaced.
type migration struct {
	// certain means that a number differs whose type has changed, or that an entry differs which is
	// still what this host's earlier loader wrote.
	certain bool
	// These count the elements under keys that the earlier loader did not write, which it can only have
	// taken from the old map. A plain copy alters a few, too, if programs write meanwhile.
	altered, copied int
}

// compareConverted handles a loader's element whose key has a converted entry. The entry takes the
// new struct members from the element, and keeps its version. The value only gains bits, so it wins
// over the plain conversion on every member (crdt.Entry.Compare).
func (f *FirstRead) compareConverted(slot crdt.Slot, kernel engine.Content) {
	added := f.converted.Added
	if added == nil && f.converted.Resized == nil {
		return
	}
	e, _ := f.m.Store.At(slot)
	if e.Deleted {
		return
	}
	if len(added) == len(e.Value) { // A damaged state directory can have another size.
		e.Value = bytes.Clone(e.Value)
		for i, bits := range added {
			e.Value[i] |= kernel.Value[i] & bits
		}
		_, won, _ := f.m.Store.Merge(e) // The key is known and the sizes stay, so there is no error.
		if won {
			f.m.Save(slot)
		}
	}
	f.weighMigration(slot, e, kernel)
}

// weighMigration compares a loader's element with its converted entry.
func (f *FirstRead) weighMigration(slot crdt.Slot, e crdt.Entry, kernel engine.Content) {
	m := f.m
	resized := f.converted.Resized
	if len(resized) != len(e.Value) || m.Options.SendOnly || m.Values.IsZero(kernel) {
		return
	}
	relevant := m.Values.WithoutTimes()
	loaded := m.Values.Reduce(relevant, kernel, 0)
	converted := m.Values.Reduce(relevant, engine.ContentOf(e), 1)
	differs := !bytes.Equal(loaded, converted)
	signs := &f.migration
	switch {
	case e.Version.Time.IsPreexisting() && e.Version.Member == m.Member:
		signs.certain = signs.certain || differs
	case !f.start.Loader.reports() || f.start.Loader.notes.at(slot) >= NoteWritten:
	case differs:
		signs.altered++
	default:
		signs.copied++
	}
	for i, bits := range resized {
		signs.certain = signs.certain || (loaded[i]^converted[i])&bits != 0
	}
}
