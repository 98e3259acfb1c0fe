package edit

import (
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// An agent saves the entries that it cannot convert as a dump. A load of that dump finishes the
// conversion by hand, so its entries keep their versions. With new ones, they would undo each change
// that was made since, on either side of the roll-out.

const doubtUntyped keytext.Doubt = "the agent has saved it without types: check what its bytes mean in the map's layout, and add --allow=untyped to load them as they are"

// savedVersion is what a load reads of an inspect.SavedEntry, besides its time.
type savedVersion struct {
	KeepsVersion bool   `json:"keeps_version"`
	Node         string `json:"node"`
	Logical      uint32 `json:"logical"`
	Found        bool   `json:"found"`
}

// noteVersion records the version of the key that was added last, if it keeps one.
func (l *list) noteVersion(saved savedVersion, at time.Time) error {
	delete(l.versions, l.last) // Of two lines with one key, the later one counts.
	if !saved.KeepsVersion {
		return nil
	}
	l.ofFormerLayout = true
	version := crdt.Version{Member: saved.Node, Time: crdt.Timestamp{Wall: at.UnixNano(), Logical: saved.Logical}}
	if saved.Found {
		version.Time.Wall = 0
	}
	isNamed := saved.Node != "" && len(saved.Node) <= wire.MaxNodeBytes && wire.Printable(saved.Node)
	if !isNamed || at.IsZero() || version.Time.Wall < 0 {
		return errors.New("keeps_version needs the node and the time that the agent has saved: restore them, or remove keeps_version")
	}
	if l.versions == nil {
		l.versions = make(map[int]crdt.Version)
	}
	l.versions[l.last] = version
	return nil
}

// restoreKey is writeKey for an entry that keeps its version.
func (w *writer) restoreKey(it Iteration, key, value []byte, version crdt.Version) {
	// The version of a connection names its owner, and one from the future would block later writes.
	if it.State.Options.HasOwners() || version.Time.Wall > it.Wall {
		w.writeKey(it, key, value)
		return
	}
	cur, known := it.State.Store.Get(key)
	effect := it.State.PreviewEdit(key, w.list.contentOf(value))
	isUnchanged := effect == reconcile.EffectRenewed || effect == reconcile.EffectAbsent
	switch order := version.Compare(cur.Version); {
	case !known || order > 0:
		w.writeAs(it, key, value, version)
	case isUnchanged:
		if w.hasOtherSums(it, key, value) { // They stay, because programs may have counted on.
			w.report.Outdated++
		}
	case order == 0: // Somebody has corrected the file after its first load.
		w.writeKey(it, key, value)
	default:
		w.report.Outdated++
	}
	if errors.Is(w.err, crdt.ErrDeleted) {
		w.err = nil
		w.report.Outdated++
	}
}

// hasOtherSums reports whether a value sets the counters to other numbers than their sums.
func (w *writer) hasOtherSums(it Iteration, key, value []byte) bool {
	numbers := w.list.numbers(value)
	if numbers == nil {
		return false
	}
	sums := make([]uint64, len(numbers))
	copy(sums, it.Counts.Sum(key))
	return !slices.Equal(sums, numbers)
}
