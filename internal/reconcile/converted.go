package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// completeMark is no node ID. A Progress has this mark if its store continues the entries of the
// map's earlier layouts. Like any watermark, the mark passes only to a store that has received all
// entries. No member waits for a member that was never seen.
const completeMark = "(complete)"

// MarkComplete notes that the store lacks no entry because of a change of the layout.
func (m *Map) MarkComplete() {
	p := m.Store.Progress()
	p.Learn(crdt.Report{Origin: p.Report().Origin, Marks: []crdt.Mark{{Member: completeMark, Has: 1}}}, true, 1)
}

// IsComplete reports whether MarkComplete was called for this store, or for one whose entries it has.
func (m *Map) IsComplete() bool { return m.Store.Progress().Has(completeMark) != 0 }

// TakeAdded makes the first read take the marked bits of each value from the element that a loader
// has written. These are the bits of new struct members, which a conversion leaves zero.
func (f *FirstRead) TakeAdded(bits []byte) { f.added = bits }

// Added returns the argument of TakeAdded until the first read is over, and then nil.
func (f *FirstRead) Added() []byte { return f.added }

// takeAdded takes those bits for one entry. The version stays. The value only gains bits, so it wins
// over the plain conversion on every member (crdt.Entry.Compare).
func (f *FirstRead) takeAdded(slot crdt.Slot, kernel Content) {
	if f.added == nil {
		return
	}
	e, _ := f.m.Store.At(slot)
	if e.Deleted || len(e.Value) != len(f.added) { // A damaged state directory can have another size.
		return
	}
	e.Value = bytes.Clone(e.Value)
	for i, bits := range f.added {
		e.Value[i] |= kernel.Value[i] & bits
	}
	_, won, _ := f.m.Store.Merge(e) // The key is known and the sizes stay, so there is no error.
	if won {
		f.m.out.Save = append(f.m.out.Save, slot)
	}
}
