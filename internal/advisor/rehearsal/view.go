package rehearsal

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// View is the replicator as a rehearsal sees it. No method changes a store or a kernel map. Once the
// replicator has stopped, Host, Read and Audit fail.
type View interface {
	// Host returns the facts about this host that a rehearsal treats as constant.
	Host(ctx context.Context) (Host, error)
	// Read runs f in one iteration of the event loop. lookup never returns nil, and its results are
	// valid until f returns.
	Read(ctx context.Context, f func(lookup func(name string) *Map)) error
	// Sweep finds the connections whose deadline has passed, so that Store.IsOver reports them.
	Sweep(ctx context.Context) error
	// Audit compares the configuration with the loaded programs, as far as this process may read them.
	Audit(ctx context.Context) (*audit.Result, error)
	// Survey queries another member about its map with this pin or name. If both are empty, it asks
	// which maps the member replicates.
	Survey(ctx context.Context, member, pin, name string) (status.Survey, error)

	// Members returns all known members, this one included.
	Members() []gossip.Member
	// Carriers says, by map name, which member handles the traffic of each entry.
	Carriers() map[string]gossip.Carriers
	// Summaries queries living members for a summary of each of their maps: the named ones, or else all.
	Summaries(ctx context.Context, members ...string) (byMember map[string][]gossip.MapView)
	// Differing passes chunks of a member's entries to a callback, including all entries that
	// differ from this member's. It passes none if either member lacks the map.
	Differing(ctx context.Context, member, mapName string, each func([]crdt.Entry) error) error
}

// Host describes the local host, which would take over the connections.
type Host struct {
	Node string
	Maps option.Set // Maps is the configuration in force, with patterns expanded.
	// HasRole is true if the host was made active or standby since it booted, so something is
	// likely to order a takeover.
	HasRole bool
	Kernel  mapwatch.Kernel

	Findings status.Findings // Findings are the agent's own problems, as its health probes report them.
}

// Map is the state of one map during one View.Read.
type Map struct {
	option.Parsed // Only Name is set if the configuration lacks the map.

	Store    Store    // Store is nil if this host has never had the map.
	Elements Elements // Elements is nil if there is no kernel map.
	Unusable error    // Unusable says why there is no kernel map, or why the target does not lead to it.

	Shape   mapwatch.Shape
	Frozen  bool
	Standby bool
	// Capacity is, for an LRU map, how many of the most recent entries should be in the kernel map.
	// Older entries may be absent.
	Capacity int
	Refusal  error  // Refusal says why the kernel has refused the pending entries.
	Compiled []Link // Compiled has the lines of the option keeps, compiled for this kernel map.

	Writable       int    // Writable is how many elements the agent can insert, if WritableReason is set.
	WritableReason string // WritableReason says why Writable is less than Shape.MaxEntries, and gives the remedy.

	AllocatorFault error  // AllocatorFault says why the option free does not work.
	NeedsFields    string // NeedsFields lists the fields that sampling has found to be missing.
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
	Text     string // Text is the whole line.
	To       string // To is the name of the map that the link refers to.
	Parts    string // Parts is the expression that builds that map's key, as written.
	Resolved bool   // Resolved is true once the link has led the replicator to an element.
	Misfit   error  // Misfit says why the link cannot build a key of that map.
}

// Store holds the entries of a map in shared form, which is the host-independent form that members
// exchange. Len, Slots, At and Find match the methods of crdt.Store.
type Store interface {
	Len() (entries, tombstones int)
	Slots() crdt.Slot
	At(crdt.Slot) (crdt.Entry, bool)
	Find(key []byte) (crdt.Slot, bool)
	// IsOld reports whether the entry belongs to an LRU map and is so old that its absence from the
	// kernel map is no loss.
	IsOld(crdt.Slot, crdt.Entry) bool
	// IsOver reports whether no failover needs the entry, because its connections are past their
	// deadline or a cleanup has just deleted them.
	IsOver(crdt.Slot) bool
}

// Elements relates the entries of a store to the elements of this host's kernel map.
type Elements interface {
	// Has reports whether programs find an element for the entry.
	Has(crdt.Entry) bool
	// Lacks reports whether the entry in a slot is still to be written, or was evicted.
	Lacks(crdt.Slot) (pending, evicted bool)
	// MayEvict reports whether the map is a full LRU map, and the entry is so old that its eviction
	// is expected.
	MayEvict(crdt.Slot, crdt.Entry) bool
	// Translate converts the entry to host form, and returns only the errors for the key and the value.
	Translate(crdt.Entry) (keyErr, valueErr error)
	// IsTaken reports whether the entry's key is occupied by an element that the option "only"
	// excludes from replication.
	IsTaken(crdt.Entry) bool
	// PassedWithin reports whether a time in the entry has passed within the last d, by this host's
	// clock.
	PassedWithin(e crdt.Entry, d time.Duration) bool
	// Idle returns how long ago the entry was last used, by this host's clock. A time in the future
	// makes the result negative. known is false if the entry does not record its last use, or has a
	// declared deadline.
	Idle(crdt.Entry) (idle time.Duration, known bool)
	// Refer returns the key to which Map.Compiled[link] leads from the entry. The other map must
	// have Elements.
	Refer(link int, e crdt.Entry) (key []byte, fits bool)
}
