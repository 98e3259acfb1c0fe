package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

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
	// Kept is the longest time that may pass before Conns.Keep reports a use of a parent. It is set
	// only if the elements are dependents, which live as long as a parent that links to them is in use.
	Kept   time.Duration
	Keeps  bool          // the elements are parents: links lead from them to other elements
	Timer  time.Duration // a bpf_timer deletes each element of this host that is idle for this long, see conn_timers.go; 0: no timer
	Pair   bool          // two hosts have the roles active and standby, and the active host uses all elements
	Beside bool          // other maps may hold parts of the same connections, even if no link says so: see Activity

	IdleTimeout time.Duration // entries are deleted if their owner is absent and no host has used them for this long; 0: never

	// Deadlines says that each element or its parent stores when the connection expires. It
	// excludes SendOnly and Apart.
	Deadlines   bool
	Connections bool // options or types suggest that the elements are connections: see Activity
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

// Fate is the policy for a change that a program makes on this host. Agents save the numbers.
type Fate uint8

const (
	FateSpread Fate = iota // the change gets a version, and is replicated
	FateStay               // the change stays on this host
	FateUndo               // the agent writes the entry back over the change
	FateOwn                // only in Options: FateSpread if this member wrote the entry last, and otherwise FateUndo
)

// isLocal reports whether a change under this policy is never replicated.
func (f Fate) isLocal() bool { return f == FateStay || f == FateUndo }

// sendsAll reports whether every local change becomes a version.
func (o Options) sendsAll() bool { return o.Updates == FateSpread && o.Deletes != FateStay }

// SetOptions replaces the options that follow from other maps, from the programs or from a handover.
// Other Policies, or another SendOnly, need a new Map: the contents of the kernel map reflect them.
func (m *Map) SetOptions(o Options) {
	m.Conns.optionsChanging(&o)
	m.options = m.Standby.adjust(o)
	m.Values.refreshed = o.Refresh > 0
	m.hasOptions = !m.options.isPlain()
}

// policy returns whether a local change to the content c is replicated, stays local or is undone.
// slot is valid only if the store has the key, which the argument known says.
func (m *Map) policy(c Content, slot crdt.Slot, known bool) Fate {
	if known && m.changesOnlyInitial(c, slot) {
		return FateStay
	}
	policy := m.Standby.deletes(m.options.Deletes)
	if c.Present {
		policy = m.options.Updates
	}
	if policy != FateOwn {
		return policy
	}
	return m.Conns.ownersPolicy(slot, known)
}
