package rehearsal

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// View is the replicator as a rehearsal sees it. No method changes a store or a kernel map. Once the
// replicator has stopped, Host, Read and Audit fail.
type View interface {
	// Host returns the facts that a rehearsal takes for constant.
	Host(ctx context.Context) (Host, error)
	// Read runs f in one iteration of the event loop. lookup never returns nil, and its results are valid
	// until f returns.
	Read(ctx context.Context, f func(lookup func(name string) *Map)) error
	// Sweep brings Store.IsOver up to date.
	Sweep(ctx context.Context) error
	// Audit compares the configuration with the loaded programs, as far as this process may read them.
	Audit(ctx context.Context) (*audit.Result, error)
	// Survey is an audit.Ask for a member.
	Survey(ctx context.Context, member, pin, name string) (audit.Survey, error)

	// Members returns all known members, this one included.
	Members() []gossip.Member
	// Summaries queries the living members for a summary of each of their maps.
	Summaries(ctx context.Context) (byMember map[string][]gossip.MapView)
	// Differing passes chunks of a member's entries to each: at least those that differ from this member's.
	// It passes none if either member lacks the map.
	Differing(ctx context.Context, member, mapName string, each func([]crdt.Entry) error) error
}

// Host is the host that is to take over.
type Host struct {
	Node    string
	Maps    option.Set // in force, with patterns expanded
	HasRole bool       // something has given the host a role since it booted, and so is likely to order a takeover
	Kernel  mapwatch.Kernel

	Findings finding.List // about the agent, as its probes have them
}

// Map is the state of one map during one View.Read.
type Map struct {
	option.Parsed // zero but for Name if the configuration lacks the map

	Store    Store    // nil: this host has never had the map
	Elements Elements // nil: there is no kernel map
	Unusable error    // why there is no kernel map, or why the target no longer leads to it

	Shape    mapwatch.Shape
	Frozen   bool
	Standby  bool
	Capacity int    // of an LRU map: how many entries are recent
	Refusal  error  // why the kernel has refused the pending entries
	Compiled []Link // the lines of the option keeps, in this kernel map

	Writable       int    // how many elements the agent can insert, if WritableReason is set
	WritableReason string // why that is less than Shape.MaxEntries, and the remedy

	AllocatorFault error  // why the option free does not work
	NeedsFields    string // the fields that sampling has found to be missing
}

// limit returns how many elements the agent can insert.
func (m *Map) limit() int {
	if m.WritableReason != "" {
		return m.Writable
	}
	return m.Shape.MaxEntries
}

// Link is one line of the option keeps.
type Link struct {
	Text     string // the line
	To       string // name of the map that it refers to
	Parts    string // of the key, as written
	Resolved bool   // it has led the replicator to an element
	Misfit   error  // why it makes no keys of that map
}

// Store is the entries of a map, in shared form. The methods are those of crdt.Store.
type Store interface {
	Len() (entries, tombstones int)
	Slots() crdt.Slot
	At(crdt.Slot) (crdt.Entry, bool)
	Find(key []byte) (crdt.Slot, bool)
	// IsOld reports whether the entry is too old for the LRU map of any member.
	IsOld(crdt.Slot, crdt.Entry) bool
	// IsOver reports whether an entry belongs only to connections that are past their deadline, or were just collected.
	IsOver(crdt.Slot) bool
}

// Elements says what becomes of entries in a kernel map, in host form.
type Elements interface {
	// Has reports whether programs find an element for the entry.
	Has(crdt.Entry) bool
	// Lacks reports whether the entry in a slot is still to be written, or was evicted.
	Lacks(crdt.Slot) (pending, evicted bool)
	// MayEvict reports whether the map is a full LRU map, and the entry in a slot is too old to be missed there.
	MayEvict(crdt.Slot, crdt.Entry) bool
	// Translate returns why the key and the value of the entry have no host form.
	Translate(crdt.Entry) (keyErr, valueErr error)
	// IsTaken reports whether an element that the option only leaves out has the key of the entry.
	IsTaken(crdt.Entry) bool
	// PassedWithin reports whether a time in the entry has passed within the last d, by this host's clock.
	PassedWithin(e crdt.Entry, d time.Duration) bool
	// Idle returns how long ago the entry was last used, by this host's clock. A time in the future makes the result
	// negative. known is false if the entry cannot show a use, or has a declared deadline.
	Idle(crdt.Entry) (idle time.Duration, known bool)
	// Refer returns the key to which Map.Compiled[link] leads from the entry. The other map must have Elements.
	Refer(link int, e crdt.Entry) (key []byte, fits bool)
}
