package reconcile

import (
	"hash/maphash"
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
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
	noted     slotSet // See savedStandings.noted.
	loader    loaderNotes
	lastRead  int64 // See Map.SetLastRead.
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
	Updates      Fate `json:"updates,omitempty"`
	Deletes      Fate `json:"deletes,omitempty"`
	EvictDeletes bool `json:"evict_deletes,omitempty"`
}

// Policies returns those of the present options.
func (m *Map) Policies() Policies {
	return Policies{Updates: m.options.Updates, Deletes: m.options.Deletes, EvictDeletes: m.options.EvictDeletes}
}

// Then returns the policies that explain the differences which have arisen under was or under later ones.
// was may be nil.
func (was *Policies) Then(later Policies) *Policies {
	if was == nil {
		return &later
	}
	both := later
	if was.Updates.isLocal() {
		both.Updates = was.Updates
	}
	if was.Deletes.isLocal() {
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
		p.noted.add(slot)
	}
	return slot, nil
}

// Standing returns what the kernel map may hold in place of the entry in a slot.
func (p *Past) Standing(slot crdt.Slot) Standing { return p.standings.at(slot) }

// TakeUnsaved yields the slots whose Standing the caller must save before it tells the disk that
// the kernel has all entries.
func (p *Past) TakeUnsaved() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for slot := range p.standings.unwritten.all() {
			if p.noted.has(slot) {
				continue
			}
			p.noted.add(slot)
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
	return !s.isUnwritten() && e.Deleted && !e.IsDrop() && floor > 0 && e.Version.Time.Wall <= floor
}

// Open returns the Map that continues a Past, and takes over its memory. The kernel map needs a first
// scan. member is this member's ID. Open reads each entry once.
func Open(shape mapwatch.Shape, options Options, member string, clock *crdt.Clock, seed maphash.Seed, past Past, how Opening) *Map {
	hasEntries := past.Store != nil
	if !hasEntries {
		past.Store = NewStore(shape)
	}
	m := assemble(past.Store, shape, options, member, clock, seed)
	m.unbound = how.Closed
	m.keys.saved.noted = past.noted
	m.lastRead = past.lastRead
	m.List.maxLasting = how.MaxLasting
	m.Loader.begin(&past, how)
	m.FirstRead.resume(&past)
	if hasEntries && past.Earlier == nil {
		m.restore(&past, how)
	}
	return m
}

// Close returns the Past of m, which must not be used afterwards. Carry out each Ready first.
func (m *Map) Close() Past {
	past := Past{Store: m.Store, Complete: m.FirstRead.complete, Exchanged: !m.FirstRead.isolated, noted: m.keys.saved.noted, lastRead: m.lastRead}
	past.loader, past.LoaderSeen = m.Loader.notes, m.Loader.seen
	past.Earlier, past.SameLayout = m.FirstRead.earlier, m.FirstRead.sameLayout
	if m.restored.stayed() {
		past.standings = m.restored.keys
		past.Behind = m.restored.behind
	}
	if !m.restored.replaced() {
		m.addStandings(&past.standings)
	}
	return past
}
