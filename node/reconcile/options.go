package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Options say which changes count. With the zero value all do, in both directions.
type Options struct {
	Updates      Fate // of this host
	Deletes      Fate // likewise; FateUndo for both makes this host only receive
	OneHost      bool // only one host uses an element, and the others would take it for idle
	EvictDeletes bool // an eviction is a delete
	SendOnly     bool // never write to the kernel map
	Copies       bool // the kernel map can have several copies of a key, see copies.go
	Apart        bool // entries of other members are written to another kernel map; only with Copies, for an LRU map

	PerCPU bool // the kernel map has a value for each CPU
	AnyCPU bool // likewise, and a CPU with zeros has no element yet

	Refresh time.Duration // a new version at most this often if a program only uses an element; 0: none
	Expire  time.Duration // delete entries that have had no new version for so long; 0: none
	Kept    time.Duration // within this time, Keep is called for what something in use refers to here; 0: nothing refers to this map
	Keeps   bool          // elements refer to those of other maps
	Timer   time.Duration // a timer ends each element of this host that is idle for so long, see timers.go; 0: none
	Pair    bool          // unless this host is on standby, all elements are in use here
	Beside  bool          // elements of other maps may be parts of the same connections, and nothing says which: see Signs

	IdleTimeout time.Duration // delete entries whose owner is not alive and that no host has used for so long; 0: none

	Deadlines   bool // the elements or their keepers have deadlines; not with SendOnly or Apart
	Connections bool // options or types suggest that the elements are connections: see Signs
	HasTimer    bool // the values have a bpf_timer
	Static      bool // the values have no field in which Refresh could see a use
}

// Fate is what becomes of a change that a program makes on this host.
type Fate uint8

const (
	FateSpread Fate = iota // it becomes a version
	FateStay               // it stays on this host
	FateUndo
	FateOwn // only in Options: FateSpread if this member wrote the entry last, else FateUndo
)

// isLocal reports whether a change with this fate never becomes a version.
func (f Fate) isLocal() bool { return f == FateStay || f == FateUndo }

// sendsAll reports whether every local change becomes a version.
func (o Options) sendsAll() bool { return o.Updates == FateSpread && o.Deletes != FateStay }

// SetOptions replaces the options. If Updates, EvictDeletes or SendOnly is another one, or Deletes
// becomes FateStay or was that, call Found.Reconfigured next: the kernel map came about by that of before.
func (m *Map) SetOptions(o Options) {
	m.Conns.optionsChanging(&o)
	m.options, m.Values.refreshed = m.Standby.adjust(o), o.Refresh > 0
}

// fate returns what becomes of a local change to c. slot has the key's entry if that is known.
func (m *Map) policy(c Content, slot crdt.Slot, known bool) Fate {
	policy := m.Standby.deletes(m.options.Deletes)
	if c.Present {
		policy = m.options.Updates
	}
	if policy != FateOwn {
		return policy
	}
	return m.Conns.ownersPolicy(slot, known)
}
