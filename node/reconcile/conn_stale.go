package reconcile

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A leftover is a connection that has ended on the host that carries the traffic, or never was there. It harms that host: the program
// has given its port to another client, a client can come back to half a connection, and the cleanup of a leftover deletes the parts of a
// live connection. So the agent withholds two kinds of entries from the kernel map, until it has watched which host carries traffic.
//
// Foreign: the found entries of a member that shows no traffic. That host carried the traffic earlier, or its agent has restarted
// without state. A busy host withholds them all. A quiet host withholds those that keep an element of its own. The stores still
// converge. A use of the entry, or any write of that member, ends the wait.
//
// Own: entries that were in this very kernel map, and that a program removed while the agent had no state or no role. On a busy
// host, these removals count as deletes. If the host is quiet or another one has carried traffic, they may be a flush, and the host
// gets the entries back. All maps decide alike, or half of a connection would come back.
//
// HAZARD: a host whose programs change nothing while the agent watches cannot be told from a standby. A host that has only idle
// connections from before the first start looks like a standby, and a busy host withholds these connections.

// Leftovers decides which entries stay out of the kernel map because their connections may have ended.
type Stale struct {
	m      *Map
	pinned int64 // see SetPinned

	traffic   traffic
	writers   Writers // members that have shown traffic
	undecided bool    // an entry was withheld since the last Decide
	decided   int64   // boot: Decide has dealt with the own entries that were noted until then
	moved     bool    // the latest takeover was not the first one
	resumed   bool    // the state shows elements of this member in this very kernel map
	earlier   earlierRun
}

// earlierRun is what the entries of this member's earlier run say about the kernel map.
type earlierRun struct {
	missing  bool // the kernel map lacks such an entry
	matching bool // it has one
	younger  bool // the map is empty, or its pin may be younger than a missing entry
}

// traffic is what the agent has seen of this host's programs.
type traffic uint8

const (
	quiet   traffic = iota + 1 // no program has written or used a connection
	unknown                    // likewise, but a use may not have shown
	busy
)

// Evidence is what all maps of a host say about its leftovers.
type Evidence struct {
	traffic      traffic
	inconclusive bool // the removal of an own entry may be no delete
	early        bool // a map that withholds entries has had no scan after the observation
	observed     []*Map
}

// Add adds what a map shows at now (boot). scanned is when its latest complete scan began.
func (e *Evidence) Add(m *Map, scanned, now int64) {
	l, seen := &m.Conns.Stale, quiet
	if m.Conns.Preexisting.Observed(scanned) && m.restored == nil && !m.unbound {
		e.observed = append(e.observed, m)
	} else if l.Undecided() && !m.unbound {
		e.early = true
	}
	switch {
	case !l.Applies():
	case m.Conns.Uses.Latest() != 0:
		seen = busy
	case m.Conns.Uses.onlyTimers() && m.Conns.Preexisting.imported && time.Duration(now-m.Conns.Preexisting.watched) < m.options.IdleTimeout:
		seen = unknown // packets keep a found element from ending, so one timeout settles that
	}
	e.traffic = max(e.traffic, seen)
	e.inconclusive = e.inconclusive || l.Applies() && (l.hasOtherCause() || l.earlier.missing && !l.earlier.matching)
}

// Withholds reports whether a map for which Decide decides has withheld entries.
func (e *Evidence) Withholds() bool {
	return slices.ContainsFunc(e.observed, func(m *Map) bool { return m.Conns.Stale.Withheld() > 0 })
}

// doubts reports whether something other than the end of a connection may have removed an own entry.
func (l *Stale) hasOtherCause() bool {
	capacity := &l.m.Capacity
	evicted := capacity.evicts() && (l.earlier.missing || !capacity.evictsNothing(capacity.mostElements())) // Nothing says how full the map was before this run.
	return l.moved || l.earlier.younger || l.m.Conns.Preexisting.othersWrite || evicted
}

// SetPinned says since when (boot) the kernel map has certainly been at its target; 0: unknown.
func (l *Stale) SetPinned(at int64) { l.pinned = at }

// Applies reports whether the map holds connections.
func (l *Stale) Applies() bool {
	o := &l.m.options
	return o.IdleTimeout > 0 && o.Updates == FateSpread && !o.Copies && !l.m.array
}

// had notes at some time (boot) that the kernel map has had an element, although no state says so.
func (l *Stale) had(slot crdt.Slot, at int64) {
	if l.Applies() && !l.hasOtherCause() {
		l.m.keys.advance(hadAt, slot, at)
	}
}

// noteMissing notes at now (boot) an entry of this member that only other members still knew.
func (l *Stale) noteMissing(slot crdt.Slot, e crdt.Entry, now int64) {
	m := l.m
	// Only a time in the future, as of a wrong unit, lets such an entry outlast implied expiry. Its absence suggests no flush.
	expired := m.options.impliesExpiry() && m.Values.latest(e.Value) > m.Conns.booted+now && ageOf(e.Version, m.Conns.booted+now) > m.options.IdleTimeout
	l.earlier.missing = l.earlier.missing || !expired
	l.earlier.younger = l.earlier.younger || !m.Conns.Preexisting.imported || l.pinned == 0 || madeAt(e.Version) <= m.Conns.booted+l.pinned
	l.had(slot, now)
}

// compare notes e, which another member offers for the key of cur.
func (l *Stale) compare(cur, e crdt.Entry) {
	if m := l.m; !l.earlier.matching && e.Version.Member == m.member && !e.Deleted && cur.Version == m.Conns.Preexisting.version() {
		l.earlier.matching = e.Version != cur.Version && m.Values.Same(contentOf(cur), contentOf(e))
	}
}

// isOwn reports whether the entry in a slot may be an own leftover, if the kernel map lacks it.
func (l *Stale) isOwn(slot crdt.Slot, e crdt.Entry) bool {
	return e.Version.Member == l.m.member && !l.hasOtherCause() && l.m.keys.last(hadAt, slot) > l.decided
}

// isForeign is isOwn for the entries of other members.
func (l *Stale) isForeign(slot crdt.Slot, e crdt.Entry) bool {
	m := l.m
	switch {
	case !isPreexisting(e.Version) || e.Version.Member == m.member || l.writers[e.Version.Member]:
		return false
	case !m.Conns.Preexisting.imported && m.Conns.ImpliedExpiry.mayBeStatic() && !m.options.Keeps: // a host that began empty takes port forwards
	case !m.Conns.Preexisting.imported && !l.resumed: // and fills at once
		if l.traffic == busy && m.keys.is(slot, flagFresh) {
			return true
		}
	case l.traffic != quiet && !(l.traffic == unknown && m.Conns.Owners.isAbsent(e.Version.Member)):
		return true
	}
	if l.moved { // the standby has said that it is fit
		return false
	}
	for to, key := range m.Conns.links.dependents(e) {
		if to.Conns.Preexisting.holdsAgainst(key, e.Version.Member) {
			return true
		}
	}
	return false
}

// withhold keeps an entry that is about to be written out of the kernel map if it may be a leftover, and reports whether it did.
func (l *Stale) withhold(slot crdt.Slot) bool {
	m := l.m
	if !l.Applies() || m.keys.prior(slot) != absence {
		return false
	}
	if e, known := m.Store.At(slot); !known || e.Deleted || !l.isOwn(slot, e) && !l.isForeign(slot, e) {
		return false
	}
	m.keys.unset(slot, flagFailed)
	m.keys.unset(slot, flagEvicted)
	m.keys.set(slot, flagWithheld)
	l.undecided = true
	return true
}

// Withheld returns how many entries are withheld.
func (l *Stale) Withheld() int { return l.m.keys.withheld }

// Undecided reports whether withheld entries wait for Decide.
func (l *Stale) Undecided() bool { return l.undecided && l.Withheld() > 0 }

// Decide decides for all maps at once, because a packet can meet half of a connection. writers are those of all maps, and matter only if
// entries are withheld.
func (e *Evidence) Decide(writers Writers, now int64) {
	for _, m := range e.observed {
		if !e.early {
			m.Conns.Stale.decide(e, writers, now)
		}
	}
}

// decide queues the entries that are no leftovers, and schedules the lookups that delete own ones.
func (l *Stale) decide(evidence *Evidence, writers Writers, now int64) {
	m := l.m
	// Packets can reach a standby before its takeover, which must then write all entries.
	if l.traffic = evidence.traffic; m.Standby.Idle() {
		l.traffic = quiet
	}
	if l.writers == nil {
		l.writers = Writers{}
	}
	maps.Copy(l.writers, writers)
	trusts := m.Standby.TrustsRemovals() // until then, a lookup would blame the standby for a removal
	waits := !evidence.inconclusive && (!trusts || l.traffic == unknown)
	l.undecided = false
	for slot := range l.withheld() {
		e, _ := m.Store.At(slot)
		switch own := !e.Deleted && !evidence.inconclusive && l.isOwn(slot, e); {
		case own && waits:
			l.undecided = !trusts && !m.Standby.now
		case own && l.traffic == busy:
			m.keys.synced(slot)
			m.Unsettled.add(e.Key, now)
		case e.Deleted || !l.isForeign(slot, e):
			m.Backlog.write(slot)
		}
	}
	if !waits {
		l.decided = now
	}
}

// withheld yields the slots of the withheld entries.
func (l *Stale) withheld() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		if l.Withheld() == 0 {
			return
		}
		for slot := range l.m.keys.all() {
			if l.m.keys.is(slot, flagWithheld) && !yield(slot) {
				return
			}
		}
	}
}
