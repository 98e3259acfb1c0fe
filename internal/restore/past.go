package restore

import (
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// A Map keeps its kernel map and its policies for life. When either changes, the caller closes the
// Map to a Past, and opens a new one. A start opens a Map from the Past that the disk has.

// Past is what is known of a map before a Map takes it over. The zero Past knows nothing.
type Past struct {
	Store *crdt.Store
	// Complete means that Store has each element that this member has replicated, so an unknown key is new.
	Complete bool
	// Exchanged means that Store has got the entries of another member since it was saved or converted.
	Exchanged bool
	// LoaderSeen is the result of LoaderKeys.Seen.
	LoaderSeen bool
	// Behind is nil unless the disk had stalled, so that Store lacks recent changes.
	Behind *Behind
	// Earlier has entries that only date the elements of the same kernel map, and are not restored.
	// SameLayout says whether their values can be compared with the elements.
	Earlier    *Past
	SameLayout bool

	standings standings
	noted     slots.Set // See Start.noted.
	loader    loaderNotes
	lastRead  int64 // See engine.Map.SetLastRead.
}

// Opening says how the kernel map and the options of a new Map relate to its Past.
type Opening struct {
	// Closed means that there is no kernel map. The Map merges entries, and writes nothing.
	Closed bool
	// Proved means that the kernel map had the entries of the Past, apart from those with a Standing.
	// Only then is a difference a change by a program. Otherwise the entries win.
	Proved bool
	// Fresh means that a loader has just made the kernel map, and that no agent has written to it.
	Fresh bool
	// TombstoneMinAge is how long a delete wins over every loader, which may be restoring a backup.
	TombstoneMinAge time.Duration
	// MaxLasting limits List.Lasting.
	MaxLasting int
	// Was has the policies under which the kernel map was last compared, or is nil if they are unknown.
	Was *Policies
	// Moved has one function for each clock change after which the kernel map may still hold outdated
	// times, the latest last. These are the functions that were passed to ClocksMoved.
	Moved []func(dst, value []byte) []byte
}

// Policies are the Options that decide whether a difference between an element and its entry can
// last. Agents save them as JSON.
type Policies struct {
	Updates      policy.Fate `json:"updates,omitempty"`
	Deletes      policy.Fate `json:"deletes,omitempty"`
	EvictDeletes bool        `json:"evict_deletes,omitempty"`
}

// PoliciesOf returns the Policies among some options.
func PoliciesOf(o *policy.Options) Policies {
	return Policies{Updates: o.Updates, Deletes: o.Deletes, EvictDeletes: o.EvictDeletes}
}

// Then returns the policies that explain the differences which have arisen under was or under later ones.
// was may be nil.
func (was *Policies) Then(later Policies) *Policies {
	if was == nil {
		return &later
	}
	both := later
	if was.Updates.IsLocal() {
		both.Updates = was.Updates
	}
	if was.Deletes.IsLocal() {
		both.Deletes = was.Deletes
	}
	both.EvictDeletes = was.EvictDeletes && later.EvictDeletes
	return &both
}

// Add merges an entry, and retains the memory of s. The error is that of crdt.Store.Merge.
func (p *Past) Add(e crdt.Entry, s Standing, note LoaderNote) (crdt.Slot, error) {
	slot, won, err := p.Store.Merge(e)
	if !won {
		return slot, err
	}
	p.standings.set(slot, s)
	p.loader.set(slot, note)
	if !s.isPlain() {
		p.noted.Add(slot)
	}
	return slot, nil
}

// Standing returns what the kernel map may hold in place of the entry in a slot.
func (p *Past) Standing(slot crdt.Slot) Standing { return p.standings.at(slot) }

// TakeUnsaved yields the slots whose Standing the caller must save before it tells the disk that
// the kernel has all entries.
func (p *Past) TakeUnsaved() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for slot := range p.standings.unwritten.All() {
			if p.noted.Has(slot) {
				continue
			}
			p.noted.Add(slot)
			if !yield(slot) {
				return
			}
		}
	}
}

// LoaderNote returns the note of the entry in a slot.
func (p *Past) LoaderNote(slot crdt.Slot) LoaderNote { return p.loader.at(slot) }

// SetLoaderNote sets the note of the entry in a slot.
func (p *Past) SetLoaderNote(slot crdt.Slot, n LoaderNote) { p.loader.set(slot, n) }

// IsObsolete reports whether e is a saved tombstone that the kernel map has got, and that the store
// would collect at once. The journal of a busy map has more such tombstones than the store ever held
// at one time, and the store would not release the memory that they took.
func IsObsolete(e crdt.Entry, s Standing, floor int64) bool {
	return !s.IsUnwritten() && e.Deleted && !e.IsDrop() && floor > 0 && e.Version.Time.Wall <= floor
}

// Start is what a map knows from its Past, and what it will pass on to the next one.
type Start struct {
	FirstRead FirstRead
	Loader    LoaderKeys
	// AlsoPreexisting has the keys that pre-existed on this host, too, although their entries come from
	// another member that has found them in the same way.
	AlsoPreexisting slots.Set
	// Resumed means that the kernel map is that of the Past, which has live entries of this member.
	Resumed bool

	m        *policy.Map
	restored *restored // restored is nil if the Phase is Running.
	// noted has the entries whose Standing on disk may not be plain. An outdated Standing does harm: the
	// next run would overwrite what programs wrote while the agent was down.
	noted   slots.Set
	undated []*engine.UnsettledKey // These keys may get a version from before this run.
}

// Begin makes m continue a Past, and takes over its memory. m has the Store of the Past, if there is one.
// The kernel map needs a first scan. Begin reads each entry once.
func Begin(m *policy.Map, past Past, how Opening) *Start {
	s := &Start{m: m, noted: past.noted}
	s.FirstRead, s.Loader = FirstRead{m: m, start: s}, LoaderKeys{m: m, start: s}
	m.Closed = how.Closed
	m.SetLastRead(past.lastRead)
	s.Loader.begin(&past, how)
	s.FirstRead.resume(&past)
	if past.Store != nil && past.Earlier == nil {
		s.restore(&past, how)
	}
	return s
}

// Close ends the use of the map, and returns its Past. Carry out each Ready first.
func (s *Start) Close() Past {
	m := s.m
	past := Past{Store: m.Store, Complete: s.FirstRead.complete, Exchanged: !s.FirstRead.isolated, noted: s.noted, lastRead: m.LastRead()}
	past.loader, past.LoaderSeen = s.Loader.notes, s.Loader.seen
	past.Earlier, past.SameLayout = s.FirstRead.earlier, s.FirstRead.sameLayout
	if m.Phase == policy.Resuming {
		past.standings = s.restored.keys
		past.Behind = s.restored.behind
	}
	if m.Phase != policy.Refilling {
		s.addStandings(&past.standings)
	}
	return past
}

// Imported notes that the first scan of the kernel map is over.
func (s *Start) Imported() {
	s.restored, s.m.Phase = nil, policy.Running
	s.Loader.imported()
	s.FirstRead.earlier = nil
	s.FirstRead.converted = Converted{}
	s.resaveImported()
}

// The caller passes these events of the engine to the methods of the same names.

// Judge keeps a late entry from yielding to an element that the Past explains, or that a new kernel map has.
func (s *Start) Judge(seen *engine.Sighting) {
	if seen.Source == engine.FromCheck && (s.m.Phase == policy.Refilling || s.HasOlder(seen.Slot, seen.Content)) {
		seen.Holds = engine.HoldsOlder
	}
}

// Stamp gives a change from before this run its version.
func (s *Start) Stamp(c *engine.Change) bool {
	if c.Sighting.Source == engine.FromLookup {
		s.backdate(c)
		return true
	}
	return s.restored == nil || s.stampReplayed(c)
}

func (s *Start) Decided(seen *engine.Sighting) {
	switch {
	case seen.Source == engine.FromRecord:
		s.Loader.recorded(seen)
		if s.restored != nil && s.restored.replayed != nil {
			s.lookUpReplayed(seen)
		}
	case seen.Source != engine.FromLookup:
		s.noteUndated(seen)
	}
}

func (s *Start) Merged(c *engine.Change) {
	if s.m.Closed && s.m.Phase == policy.Resuming {
		s.mergedUnwritten(c)
	}
	s.Loader.merged(c)
	if s.AlsoPreexisting.Has(c.Slot) && (c.Deleted || !c.Version.Time.IsPreexisting()) {
		s.AlsoPreexisting.Remove(c.Slot)
	}
}

func (s *Start) Written(w *engine.Write) {
	if w.Op.Err == nil && s.AlsoPreexisting.Has(w.Slot) {
		s.m.Resave(w.Slot)
	}
}

func (s *Start) Arrived(slot crdt.Slot) {
	if s.noted.Has(slot) {
		s.m.Resave(slot)
	}
}

func (s *Start) Freed(slot crdt.Slot) {
	s.FirstRead.judge(slot)
	s.Loader.forget(slot)
	s.noted.Remove(slot)
}
