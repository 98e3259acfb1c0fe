package reconcile

import (
	"maps"

	"github.com/mapgossip/mapgossip/crdt"
)

// A host that carried the traffic earlier may still have those connections when its agent starts. So may a host whose agent
// restarts without state. Such leftovers harm the host that carries the traffic now: its program has given their ports to other
// clients, a client can come back to half a connection, and the cleanup of a leftover deletes the parts of a live connection.
//
// So a host that had connections of its own, and carries traffic, withholds from its kernel map the found entries of members that
// show no traffic. The stores still converge. A use of the entry, or any write of that member, ends the wait.
//
// HAZARD: a host whose programs change nothing while the agent watches cannot be told from a standby, and takes the leftovers. A host
// that has only idle connections from before the first start looks like a standby, and a busy host withholds these connections.

// Leftovers decides which found entries of other members stay out of the kernel map.
type Leftovers struct {
	m         *Map
	quiet     bool    // the agent has watched, and this host carries no traffic
	writers   Writers // members that have shown traffic
	undecided bool    // an entry was withheld since the last Decide
}

// Applies reports whether the map holds connections, and this host had some before its agent ran.
func (l *Leftovers) Applies() bool {
	o := &l.m.options
	return l.m.Found.imported && o.IdleTimeout > 0 && o.Updates == FateSpread && !o.Copies && !l.m.array
}

// suspects reports whether the entry in a slot may be a leftover that would harm this host.
func (l *Leftovers) suspects(slot crdt.Slot) bool {
	m := l.m
	if l.quiet || !l.Applies() || m.keys.prior(slot) != absence {
		return false
	}
	e, known := m.Store.At(slot)
	return known && !e.Deleted && isFound(e.Version) && e.Version.Member != m.member && !l.writers[e.Version.Member]
}

// withhold keeps an entry that is about to be written out of the kernel map if it is suspect, and reports whether it did.
func (l *Leftovers) withhold(slot crdt.Slot) bool {
	if !l.suspects(slot) {
		return false
	}
	l.m.keys.unset(slot, flagFailed)
	l.m.keys.unset(slot, flagEvicted)
	l.m.keys.set(slot, flagWithheld)
	l.undecided = true
	return true
}

// Withheld returns how many entries are withheld.
func (l *Leftovers) Withheld() int { return l.m.keys.withheld }

// Undecided reports whether entries were withheld since the last Decide.
func (l *Leftovers) Undecided() bool { return l.undecided && l.Withheld() > 0 }

// Decide takes the evidence of a scan that began after the observation, see Found.Observed, and queues the entries that are no
// longer suspect. busy means that any map is Changing. writers are those of all maps, and matter only if entries are withheld.
func (l *Leftovers) Decide(busy bool, writers Writers) {
	m := l.m
	// Packets can reach a standby before its takeover, which must then write all entries.
	l.quiet = !busy || m.Standby.Idle()
	l.undecided = false
	if l.Withheld() == 0 {
		return
	}
	if l.writers == nil {
		l.writers = Writers{}
	}
	maps.Copy(l.writers, writers)
	l.quiet = l.quiet || !l.writers[m.member] // a cleanup's deletes are no traffic
	for slot := range m.keys.all() {
		if m.keys.is(slot, flagWithheld) && !l.suspects(slot) {
			m.Backlog.write(slot)
		}
	}
}
