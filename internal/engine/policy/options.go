package policy

import "time"

// Options say which changes are replicated, and how long entries live. With the zero value, all
// changes travel in both directions.
type Options struct {
	Updates      Fate // the policy for updates by programs of this host
	Deletes      Fate // the policy for their deletes; with FateUndo for both, this host only receives
	OneHost      bool // only one host at a time uses an element, which looks idle on all others
	EvictDeletes bool // an eviction by the kernel is replicated as a delete
	SendOnly     bool // the agent never writes to the kernel map
	Copies       bool // the kernel map can have several copies of a key, see copies.go
	Apart        bool // entries of other members go to a separate fallback map; only with Copies, for an LRU map

	PerCPU bool // the kernel map has a value for each CPU
	AnyCPU bool // with PerCPU: a write on any one CPU is a change of the key, see copies_anycpu.go

	Refresh time.Duration // an element that is only used, not changed, gets a new version at most this often; 0: never
	Expire  time.Duration // entries are deleted once they have had no new version for this long; 0: never
	// Kept is the longest time that may pass before conn.Conns.Keep reports a use of a parent. It is set
	// only if the elements are dependents, which live as long as a parent that links to them is in use.
	Kept   time.Duration
	Keeps  bool          // the elements are parents: links lead from them to other elements
	Timer  time.Duration // a bpf_timer deletes each element of this host that is idle for this long, see package conn; 0: no timer
	Pair   bool          // two hosts have the roles active and standby, and the active host uses all elements
	Beside bool          // other maps may hold parts of the same connections, even if no link says so: see conn.Activity

	IdleTimeout time.Duration // entries are deleted if their owner is absent and no host has used them for this long; 0: never

	// Deadlines says that each element or its parent stores when the connection expires. It
	// excludes SendOnly and Apart.
	Deadlines   bool
	Connections bool // options or types suggest that the elements are connections: see conn.Activity
	TakesPorts  bool // the elements hold ports of an allocator, so they are connections
	HasTimer    bool // the values have a bpf_timer
	HasCounts   bool // the values have count fields
	Static      bool // the values have no field that packets change, so Refresh cannot see a use
}

// Access is the most that any BPF program does to a map, as its code shows.
type Access uint8

const (
	AccessUnknown Access = iota // The code was not read.
	AccessReads                 // Only user space changes the map.
	AccessStores                // Programs change elements, and insert none.
	AccessInserts
)

// SendsAll reports whether every local change becomes a version.
func (o *Options) SendsAll() bool { return o.Updates == FateSpread && o.Deletes != FateStay }

// SetOptions replaces the options that follow from other maps, from the programs or from a handover.
// Other fates, or another SendOnly, need a new Map: the contents of the kernel map reflect them.
func (m *Map) SetOptions(o Options) {
	m.Options = m.Standby.adjust(o)
	m.Values.setRefreshed(o.Refresh > 0)
}

// HasConnections reports whether options or types suggest that the elements are connections.
func (o *Options) HasConnections() bool { return o.TracksUse() || o.Keeps || o.Pair || o.Connections }

// Ages reports whether the age of an entry matters in this map. It does if a use renews entries, if
// they live only as long as a parent, or if an idle time or a timer deletes them.
func (o *Options) Ages() bool {
	renewedByUse := o.Refresh > 0 || o.Kept > 0
	deletedIfIdle := o.Expire > 0 || o.IdleTimeout > 0 || o.MovesTimers()
	return renewedByUse || deletedIfIdle
}

// Connects reports whether the elements are parts of connections: each has one owner, and gets new
// versions while it is in use.
func (o *Options) Connects() bool { return (o.OneHost && o.Ages()) || o.Kept > 0 }

// Owned reports whether each entry belongs to the one host that last wrote or used it, its owner.
// An example of entries without owners is a table of rules that an active host and its standby
// share: a delete on the active host is always replicated.
func (o *Options) Owned() bool {
	declared := o.Deletes == FateOwn || o.IdleTimeout > 0
	followsUse := o.Refresh > 0 || o.Kept > 0 || o.AdoptsTimers()
	return declared || (o.OneHost && followsUse)
}

// HasOwners reports whether the entries have owners, or are parts of connections that do.
func (o *Options) HasOwners() bool { return o.Owned() || o.Kept > 0 || o.Keeps }

// IsList reports whether the map is a list, settings or counters, and no table of connections.
func (o *Options) IsList() bool {
	isLinked := o.Kept > 0 || o.Keeps
	return !o.Owned() && !o.OneHost && !isLinked && !o.AdoptsTimers() && !o.TakesPorts && !o.Connections
}

// KeepsDeletes reports whether the map is a list whose entries stay until they are deleted.
func (o *Options) KeepsDeletes() bool { return o.IsList() && o.Expire == 0 }

// ImpliesExpiry reports whether the agent deletes the entries that no program will ever delete,
// such as the idle connections of a host that has died. Options.IdleTimeout turns this implied
// expiry on, unless Options.Expire deletes all old entries anyway.
func (o *Options) ImpliesExpiry() bool { return o.IdleTimeout > 0 && o.Expire == 0 }

// EndsByOthers reports whether this host's programs cannot be relied on to delete an element that
// was replicated from another host. They cannot find a dependent once its parent is gone, and a
// timer that the agent has stopped never fires.
func (o *Options) EndsByOthers() bool { return o.Kept > 0 || o.MovesTimers() }

// TracksUse reports whether the options, or a bpf_timer in the value, suggest that elements are
// deleted once no packet uses them.
func (o *Options) TracksUse() bool {
	renewedByUse := o.Refresh > 0 || o.Kept > 0
	timesOut := o.IdleTimeout > 0 || o.Timer > 0 || o.HasTimer
	return renewedByUse || timesOut
}

// AdoptsTimers reports whether the agent starts the bpf_timers of elements.
func (o *Options) AdoptsTimers() bool { return o.Timer > 0 }

// MovesTimers reports whether an element's timer runs only on the host that owns the element.
func (o *Options) MovesTimers() bool { return o.Timer > 0 && !o.Pair }
