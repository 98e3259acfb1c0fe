package restore

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The cluster's entries win over what a loader writes into a new kernel map, unless the loader has
// changed its mind since it filled the previous one:
//
//   - It adds a key whose tombstone is old, and was applied to the previous kernel map. A loader that
//     restores a saved list therefore revives nothing.
//   - It writes another value, and the entry is still what it wrote before.
//
// A key that the loader omits is restored and reported, because a slow loader looks the same.
//
// HAZARD: a loader copies the old kernel map at one start, and writes its defaults at the next. That
// looks like a change of mind, so the defaults win.

// LoaderNote says what this host's loader has to do with a key. Versions cannot: if every host's loader
// writes a key, its entry has the version of only one host. Agents save the numbers with the entries.
type LoaderNote uint8

const (
	NoteNone      LoaderNote = iota // The loader has not written the key.
	NoteOverruled                   // The loader may list the key, but it is deleted, or an operator's.
	NoteWritten                     // The loader has written the key.
	NoteCurrent                     // The loader has written the key, and nobody has since.
)

// loaderNotes has a LoaderNote for each slot.
type loaderNotes []LoaderNote

func (all loaderNotes) at(slot crdt.Slot) LoaderNote {
	if int(slot) < len(all) {
		return all[slot]
	}
	return NoteNone
}

func (all *loaderNotes) set(slot crdt.Slot, n LoaderNote) {
	if all.at(slot) == n {
		return
	}
	if missing := int(slot) + 1 - len(*all); missing > 0 {
		*all = append(*all, make(loaderNotes, missing)...)
	}
	(*all)[slot] = n
}

// LoaderKeys follows what this host's loader writes: the elements that the first scan of a new kernel
// map finds, and the keys that programs write until EndStart.
type LoaderKeys struct {
	// Detached means that the target no longer leads to the kernel map, so no loader reads it any more.
	Detached bool

	m         *policy.Map
	start     *Start
	minAge    time.Duration // See Opening.TombstoneMinAge.
	fresh     bool          // See Opening.Fresh.
	starting  bool          // A write by a program counts as the loader's.
	loadedAny bool          // The first scan has found an element.
	// stale has the keys whose note stems from an earlier kernel map, until EndStart. omitted has those
	// that were live and no operator's, for the report.
	stale, omitted slots.Set
	notes          loaderNotes
	seen           bool // See Seen.
}

// reports says whether an omitted key means anything. Programs add counters by themselves, a send-only
// map is not restored, and copies come and go.
func (l *LoaderKeys) reports() bool {
	o := &l.m.Options
	return o.IsList() && !o.HasCounts && !o.SendOnly && !o.Copies
}

// begin continues the notes of a Past. A kernel map that has stayed has the keys of all hosts.
func (l *LoaderKeys) begin(past *Past, how Opening) {
	l.notes, l.seen = past.loader, past.LoaderSeen
	l.minAge = how.TombstoneMinAge
	l.fresh = how.Fresh
	l.starting = !how.Proved && past.Earlier == nil
	if !l.starting {
		return
	}
	reports := l.reports()
	for slot, note := range l.notes {
		l.stale.Put(crdt.Slot(slot), note != NoteNone)
		l.omitted.Put(crdt.Slot(slot), note >= NoteWritten && reports)
	}
}

// imported notes that the first scan is over.
func (l *LoaderKeys) imported() {
	if l.starting {
		l.seen = l.fresh
	}
}

// Seen reports whether the notes stem from a kernel map that only the loader had written. What an agent
// finds at its very first start can be anybody's.
func (l *LoaderKeys) Seen() bool { return l.seen }

// Note returns what the caller must save with the entry in a slot.
func (l *LoaderKeys) Note(slot crdt.Slot) LoaderNote { return l.notes.at(slot) }

// renote changes a note, and has it saved.
func (l *LoaderKeys) renote(slot crdt.Slot, n LoaderNote) {
	if l.notes.at(slot) != n {
		l.notes.set(slot, n)
		l.m.Save(slot)
	}
}

// Starting reports whether EndStart is still due for the present kernel map.
func (l *LoaderKeys) Starting() bool { return l.starting }

// EndStart notes that the loader has had the time to write its keys. It forgets at most stampLimit
// keys, so call it for as long as Starting is true.
func (l *LoaderKeys) EndStart() {
	// No scan sees a slow loader write a value that the agent has just restored.
	mayBeUnseen := l.m.NoRecords && !l.loadedAny
	forgotten := 0
	for slot := range l.stale.All() {
		if forgotten == stampLimit {
			return
		}
		forgotten++
		l.stale.Remove(slot)
		if e, _ := l.m.Store.At(slot); mayBeUnseen && l.isLive(&e) {
			l.renote(slot, NoteOverruled)
		} else {
			l.renote(slot, NoteNone)
		}
	}
	l.starting = false
	l.stale = nil
	if l.omitted.Len() == 0 {
		l.omitted = nil
	}
}

// Omitted returns how many keys of the previous kernel map the loader has not written again, and at
// most limit of them. A key that is deleted, or that an operator writes on this host, stops counting.
// The keys are valid until the next event.
func (l *LoaderKeys) Omitted(limit int) (n int, keys [][]byte) {
	for slot := range l.omitted.All() {
		if len(keys) == limit {
			break
		}
		e, _ := l.m.Store.At(slot)
		keys = append(keys, e.Key)
	}
	return l.omitted.Len(), keys
}

// isLive reports whether an entry has a value that somebody has written.
func (l *LoaderKeys) isLive(e *crdt.Entry) bool {
	return !e.Deleted && !l.start.FirstRead.isBlank(e.Value)
}

// found takes an element of unknown age whose key the store knows. If the loader has changed its mind,
// the element becomes the entry.
func (l *LoaderKeys) found(slot crdt.Slot, kernel engine.Content, now int64) {
	m := l.m
	e, _ := m.Store.At(slot)
	// An entry that has stopped waiting may have arrived, and been written, during the first scan.
	mayBeAgents := m.Phase == policy.Refilling && !e.Deleted && !m.Keys.Waits(slot)
	if mayBeAgents || l.start.FirstRead.isBlank(kernel.Value) || !m.Options.IsList() {
		return
	}
	if l.hasChangedMind(slot, &e, kernel) {
		l.publish(slot, e, kernel, now)
		e, _ = m.Store.At(slot)
	}
	l.loaded(slot, &e, kernel)
}

// loaded notes that the first scan has read an element whose key has the entry e.
func (l *LoaderKeys) loaded(slot crdt.Slot, e *crdt.Entry, kernel engine.Content) {
	if !l.starting || !l.m.Options.IsList() {
		return
	}
	l.loadedAny = true
	l.stale.Remove(slot)
	l.omitted.Remove(slot)
	switch {
	case !l.isLive(e):
		l.renote(slot, NoteOverruled)
	case l.fresh && l.m.Values.Timeless(kernel) == l.m.Values.Timeless(engine.ContentOf(*e)):
		l.renote(slot, NoteCurrent)
	default:
		l.renote(slot, NoteWritten)
	}
}

// hasChangedMind reports whether the loader's element wins over the entry e.
func (l *LoaderKeys) hasChangedMind(slot crdt.Slot, e *crdt.Entry, kernel engine.Content) bool {
	m := l.m
	if !l.fresh || !l.seen || m.Options.Updates != policy.FateSpread {
		return false
	}
	if e.Deleted {
		isOld := e.Version.Time.Age(l.start.FirstRead.began) >= l.minAge
		return l.notes.at(slot) == NoteNone && isOld && !e.IsDrop() && m.Options.KeepsDeletes()
	}
	// A key can be read several times, with the values of several CPUs or copies.
	wasCurrent := l.notes.at(slot) == NoteCurrent && l.stale.Has(slot)
	// Times that a loader restores after a reboot mean other moments.
	return wasCurrent && m.Values.Timeless(kernel) != m.Values.Timeless(engine.ContentOf(*e))
}

// publish makes the loader's element the successor of the entry e. A changed value loses to each write
// that may not have arrived yet. An added key must be later than this member's watermark, or members that
// have forgotten its tombstone would take it for deleted.
func (l *LoaderKeys) publish(slot crdt.Slot, e crdt.Entry, kernel engine.Content, now int64) {
	m := l.m
	since := m.Store.Progress().Complete(m.Member)
	if e.Deleted {
		since = l.start.lastWatched()
		l.start.FirstRead.countAdded(e)
	}
	m.KeepNames(slot, kernel)
	e = crdt.Entry{Key: e.Key, Value: kernel.Value, Version: m.VersionOfUnseen(max(since, e.Version.Time.MadeAt()))}
	e.Version = m.MarkInitial(e)
	if _, won, _ := m.Merge(e, "", now); won { // The sizes fit.
		m.Counters.Local++
		m.Out.Announce(slot)
	}
}

// recorded notes a record, which counts as a write even if it gets no version.
func (l *LoaderKeys) recorded(s *engine.Sighting) {
	if !l.starting && len(l.omitted) == 0 {
		return
	}
	r := &s.Record
	if isWrite := r.Kind == mapwatch.Updated || r.Kind == mapwatch.Touched; !isWrite || !s.Known {
		return
	}
	if l.isNoted(s.Slot) {
		return
	}
	h := l.m.Keys.History(s.Slot)
	mayBeEcho := r.Context == mapwatch.ContextUnknown && h.ApplyStart <= r.Captured && r.Captured <= h.ApplyEnd
	if !mayBeEcho {
		e, _ := l.m.Store.At(s.Slot)
		l.wrote(s.Slot, &e)
	}
}

// isNoted reports whether wrote would change nothing for a key, which saves reading its entry.
func (l *LoaderKeys) isNoted(slot crdt.Slot) bool {
	return l.notes.at(slot) >= NoteWritten && !l.stale.Has(slot) && !l.omitted.Has(slot)
}

// wrote notes that a program has written a key after the first scan. e is the key's entry. That program
// can be an operator's tool, so the loader cannot take such a value back.
func (l *LoaderKeys) wrote(slot crdt.Slot, e *crdt.Entry) {
	isLoaders := l.starting || l.omitted.Has(slot)
	if !isLoaders || !l.m.Options.IsList() {
		return
	}
	l.omitted.Remove(slot)
	if l.isLive(e) {
		l.stale.Remove(slot)
		l.renote(slot, max(l.notes.at(slot), NoteWritten))
	}
}

func (l *LoaderKeys) merged(c *engine.Change) {
	l.changed(c)
	switch c.Cause {
	case engine.ByProgram:
		l.wrote(c.Slot, &c.Entry)
	case engine.ByOperator:
		l.edited(c.Slot)
	}
}

// changed notes that a key has a new entry, which the caller saves.
func (l *LoaderKeys) changed(c *engine.Change) {
	slot := c.Slot
	m := l.m
	note := l.notes.at(slot)
	missesDeletes := m.Closed || l.Detached || m.Phase == policy.Refilling || m.Options.SendOnly
	isFollowed := note != NoteNone || l.omitted.Has(slot)
	if !isFollowed && !(missesDeletes && m.Options.IsList()) {
		return
	}
	onlyBringsTimes := m.Values.Steady != nil && c.Known && c.Was.Version == c.Version
	switch {
	case !l.isLive(&c.Entry):
		l.omitted.Remove(slot)
		// A list that the loader has saved still has a key whose delete has missed the kernel map.
		if note != NoteNone || missesDeletes {
			l.notes.set(slot, NoteOverruled)
		}
		if note == NoteNone && m.Phase == policy.Refilling && !m.Options.SendOnly {
			l.stale.Add(slot)
		}
	case l.fresh && note != NoteNone && l.start.FirstRead.agrees(slot, &c.Entry):
		l.notes.set(slot, NoteCurrent)
	case note == NoteCurrent && !onlyBringsTimes:
		l.notes.set(slot, NoteWritten)
	}
}

// edited notes that an operator has written the key in a slot.
func (l *LoaderKeys) edited(slot crdt.Slot) {
	l.omitted.Remove(slot)
	l.notes.set(slot, min(l.notes.at(slot), NoteOverruled))
}

// forget notes that the store is about to reuse a slot.
func (l *LoaderKeys) forget(slot crdt.Slot) {
	l.stale.Remove(slot)
	l.omitted.Remove(slot)
	l.notes.set(slot, NoteNone)
}
