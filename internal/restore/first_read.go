package restore

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// The first read of a kernel map finds elements of unknown age, such as those that a loader has
// written. The cluster's entries win over them, except as in loader.go, and their other
// keys are added to the cluster.
//
// A member that was absent for long may hold keys that the cluster has deleted and forgotten, so
// other members answer its pre-existing elements with tombstones (Map.Receive). That is a guess. A
// member with a complete state knows better: each element that it has ever replicated has its old
// version, so any other key is new. It ignores those answers, and stamps the new keys once the map is
// filled. An earlier stamp could win over an entry or a tombstone that has not arrived yet. A seed that
// starts alone counts as filled, so the stamp also waits for a complete exchange with another member.
//
// HAZARD: all members that know a key are down, and two that do not know it start together. The
// element of a loader is then stamped, and wins.
//
// None of this applies to tables of connections, see package conn.

const (
	judgeLimit = 256 << 10 // One call of FirstRead.Conclude judges at most this many elements.
	stampLimit = 32 << 10  // One call of FirstRead.StampNew stamps at most this many new keys.
)

// FirstRead follows the elements of unknown age from the first read of a kernel map until the map is
// filled.
type FirstRead struct {
	m       *policy.Map
	start   *Start
	began   int64                // The agent opened the kernel map at this wall time.
	read    []engine.Fingerprint // read has the content of each slot's element, or 0, until Conclude.
	outcome Outcome

	reported int // See TakeReported.

	// released has the keys that only this host had, if Release was called. A set is needed because
	// a scan can read a key in several kernel maps.
	released map[string]bool

	complete   bool      // See Past.Complete.
	earlier    *Past     // See Past.Earlier.
	sameLayout bool      // See Past.SameLayout.
	converted  Converted // See Expect.
	migration  migration
	isolated   bool             // See Isolated.
	pending    []crdt.Timestamp // This member's entries with these pre-existing times are new keys.
	next       crdt.Slot        // StampNew continues at this slot.
	disputed   slots.Set        // Other members take these new keys for deleted.
	disputes   int              // disputes is the size of disputed.
}

// Outcome is what the first read of a kernel map has done.
type Outcome struct {
	Replaced, Deleted int    // The cluster's entries have replaced or deleted this many elements.
	Added             int    // The cluster has taken this many keys from this host.
	Lost, New         []byte // These are the keys of one replaced or deleted element, and of one added element.
}

// Release notes that new keys have stayed on this host until now, and that the next first scan
// replicates them.
func (f *FirstRead) Release() { f.released = make(map[string]bool) }

// SawUnknown notes a key that the first scan has found, and that the store does not have.
func (f *FirstRead) SawUnknown(key []byte, kernel engine.Content) {
	if f.released != nil && !f.isBlank(kernel.Value) {
		f.released[string(key)] = true
	}
}

// TakeReleased returns how many keys the scan after Release has found, and the least of them. Call
// it when that scan has ended. It returns each key once.
func (f *FirstRead) TakeReleased() (keys int, example []byte) {
	keys = len(f.released)
	if keys > 0 {
		example = []byte(slices.Min(slices.Collect(maps.Keys(f.released))))
	}
	f.released = nil
	return keys, example
}

func (f *FirstRead) applies() bool { return !f.m.Options.HasOwners() && !f.m.Options.OneHost }

// Begin notes that the agent has opened the kernel map at the given wall time.
func (f *FirstRead) Begin(wall int64) { f.began = wall }

// Began returns the argument of Begin.
func (f *FirstRead) Began() int64 { return f.began }

// resume takes over what the Past says about keys that the store lacks.
func (f *FirstRead) resume(past *Past) {
	isOther := func(m crdt.Mark) bool { return m.Member != f.m.Member && !isLayoutMark(m) }
	f.earlier, f.sameLayout = past.Earlier, past.SameLayout
	f.complete = past.Complete || f.remembers()
	hadMembers := f.remembers() || slices.ContainsFunc(f.m.Store.Progress().Report().Marks, isOther)
	f.isolated = f.complete && hadMembers && !past.Exchanged
}

// ResumePending takes the result of Pending from the Map that this one continues.
func (f *FirstRead) ResumePending(pending []crdt.Timestamp) {
	if f.complete {
		f.pending = pending
	}
}

// Exchanged notes that the store has all entries of another member.
func (f *FirstRead) Exchanged() { f.isolated = false }

// Isolated reports whether a filled store may still lack what the cluster wrote during this member's absence.
func (f *FirstRead) Isolated() bool { return f.isolated && f.applies() }

// Pending returns what the next run must know about the new keys that are not stamped yet.
func (f *FirstRead) Pending() []crdt.Timestamp { return f.pending }

// remembers reports whether the map returns to the configuration with its kernel map. Programs and
// operators were free to change that map meanwhile, so an entry counts only if its element is unchanged.
// The cluster can then tell whether the key was deleted.
func (f *FirstRead) remembers() bool { return f.earlier != nil && f.sameLayout && f.applies() }

// Recall gives an unchanged element its earlier entry, and reports whether it did.
func (f *FirstRead) Recall(key []byte, kernel engine.Content) bool {
	if !f.remembers() {
		return false
	}
	m := f.m
	e, known := f.earlier.Store.Get(key)
	if !known || !m.Values.Same(kernel, engine.ContentOf(e)) {
		return false
	}
	slot, won, _ := m.Store.Merge(e) // After an error, the element is imported like any other.
	if !won {
		return false
	}
	f.saw(slot, kernel)
	m.Save(slot)
	if m.Options.Copies {
		m.OverwriteCopy(slot, kernel)
	}
	return true
}

// isBlank reports whether a value is the zeros of an array, which nobody has written.
func (f *FirstRead) isBlank(value []byte) bool {
	return f.m.Array && policy.IsZeros(value)
}

// SawKnown takes an element of unknown age whose key the store knows. It may change the entry.
func (f *FirstRead) SawKnown(slot crdt.Slot, kernel engine.Content, now int64) {
	f.compareConverted(slot, kernel)
	f.start.Loader.found(slot, kernel, now)
	f.saw(slot, kernel)
}

// OtherLayout returns the Past from before the map's fields were reconfigured, until the first scan is
// over. It returns nil if there is none.
func (f *FirstRead) OtherLayout() *Past {
	if f.sameLayout {
		return nil
	}
	return f.earlier
}

// saw notes an element of unknown age whose key has the given slot.
func (f *FirstRead) saw(slot crdt.Slot, kernel engine.Content) {
	if !f.applies() || f.isBlank(kernel.Value) {
		return
	}
	if missing := int(slot) + 1 - len(f.read); missing > 0 {
		f.read = append(f.read, make([]engine.Fingerprint, missing)...)
	}
	f.read[slot] = f.m.Values.Fingerprint(kernel)
}

// Imported is saw for an element that has just become the entry e.
func (f *FirstRead) Imported(slot crdt.Slot, e crdt.Entry) {
	if !f.applies() || f.isBlank(e.Value) {
		return
	}
	f.saw(slot, engine.ContentOf(e))
	f.start.Loader.loaded(slot, &e, engine.ContentOf(e))
	switch t := f.m.ImportTime; {
	case !t.IsFound(): // The map was filled before it got this kernel map.
		f.countAdded(e)
	case f.complete && e.Version.Time == t && !slices.Contains(f.pending, t):
		f.pending = append(f.pending, t)
	}
}

// agrees reports whether e, the entry in slot, is older than the kernel map and equals the element that
// the first read has found. It returns false after Conclude.
func (f *FirstRead) agrees(slot crdt.Slot, e *crdt.Entry) bool {
	wasRead := int(slot) < len(f.read) && f.read[slot] != 0
	return wasRead && e.Version.Time.Wall < f.began && f.read[slot] == f.m.Values.Fingerprint(engine.ContentOf(*e))
}

// Prevailed notes that the element of e has won over another host's pre-existing value, such as the
// zeros of an array. That counts as an added key.
func (f *FirstRead) Prevailed(slot crdt.Slot, e crdt.Entry) {
	if int(slot) < len(f.read) && f.read[slot] != 0 {
		f.read[slot] = 0
		f.countAdded(e)
	}
}

// isNew reports whether e is a new key that waits for its stamp.
func (f *FirstRead) isNew(e crdt.Entry) bool {
	return e.Version.Member == f.m.Member && !e.Deleted && slices.Contains(f.pending, e.Version.Time)
}

// IsWrongGuess reports whether e is another member's guess that the new key cur was deleted.
func (f *FirstRead) IsWrongGuess(cur, e crdt.Entry, from string) bool {
	isGuess := e.Deleted && e.Version == cur.Version && from != ""
	return isGuess && f.isNew(cur)
}

// Dispute notes that a wrong guess about the key in a slot was ignored.
func (f *FirstRead) Dispute(slot crdt.Slot) {
	if !f.disputed.Has(slot) {
		f.disputed.Add(slot)
		f.disputes++
	}
}

// Disputes returns how many new keys other members have rejected. Until those are stamped, a complete
// exchange does not make the stores equal.
func (f *FirstRead) Disputes() int { return f.disputes }

// Open reports whether Conclude or StampNew has work to do.
func (f *FirstRead) Open() bool { return len(f.read)+len(f.pending) > 0 }

// Conclude returns what the first read has done, once. Call it before StampNew, when the map is
// filled and not Isolated, and no dispute is open. It reads the entry of each element found, and
// returns false while elements are left for another call.
func (f *FirstRead) Conclude() (outcome Outcome, done bool) {
	left := max(0, len(f.read)-judgeLimit)
	for slot := left; slot < len(f.read); slot++ {
		f.judge(crdt.Slot(slot))
	}
	f.read = f.read[:left]
	if left > 0 {
		return Outcome{}, false
	}
	outcome = f.outcome
	f.reported = outcome.Replaced + outcome.Deleted
	f.read = nil
	f.outcome = Outcome{}
	return outcome, true
}

// TakeReported returns how many replaced and deleted elements Conclude has last counted, once. A
// member that was filled alone loses further elements later, when it meets the others.
func (f *FirstRead) TakeReported() int {
	reported := f.reported
	f.reported = 0
	return reported
}

// judge counts what has become of the element that the first read has found in a slot, if any. It
// must run before the store reuses the slot.
func (f *FirstRead) judge(slot crdt.Slot) {
	if int(slot) >= len(f.read) || f.read[slot] == 0 {
		return
	}
	m := f.m
	read := f.read[slot]
	f.read[slot] = 0
	switch e, known := m.Store.At(slot); {
	case !known || e.IsDrop():
	case e.Version.Time.Wall >= f.began: // A later write is ordinary replication.
	case e.Version == m.ImportVersion() && !e.Deleted:
		f.countAdded(e)
	case m.Options.SendOnly || m.Values.Fingerprint(engine.ContentOf(e)) == read:
	default:
		if e.Deleted {
			f.outcome.Deleted++
		} else {
			f.outcome.Replaced++
		}
		if f.outcome.Lost == nil {
			f.outcome.Lost = bytes.Clone(e.Key)
		}
	}
}

// countAdded counts a key that the cluster did not know, unless this member has founded the cluster.
// Origins are whole seconds, so members that start together are all founders.
func (f *FirstRead) countAdded(e crdt.Entry) {
	if origin := f.m.Store.Progress().Report().Origin; f.began-origin < int64(time.Second) {
		return
	}
	f.outcome.Added++
	if f.outcome.New == nil {
		f.outcome.New = bytes.Clone(e.Key)
	}
}

// StampNew gives new keys a version of the present wall time, at most stampLimit in each call. Call it
// after Conclude, for as long as Open is true.
func (f *FirstRead) StampNew(wall, now int64) {
	m := f.m
	for stamped := 0; len(f.pending) > 0 && f.next < m.Store.Slots(); f.next++ {
		if stamped == stampLimit {
			return
		}
		if e, known := m.Store.At(f.next); known && f.isNew(e) {
			note := f.start.Loader.notes.at(f.next)
			e.Version = m.Stamps.Version(wall, crdt.Timestamp{})
			_, _, _ = m.Merge(e, "", now)          // The entry comes from the store, so it fits.
			f.start.Loader.notes.set(f.next, note) // The entry is still the loader's.
			stamped++
		}
	}
	f.pending = nil
	f.next = 0
	f.disputed = nil
	f.disputes = 0
}
