package reconcile

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A stale connection is one that has ended on the host that carries the traffic, or that never was there. It harms that host:
// the program has given its port to another client, a client can come back to half a connection, and the cleanup of a stale
// connection deletes parts of a live one. So the agent withholds two kinds of entries from the kernel map, until it has
// observed which host carries traffic.
//
// Foreign: the pre-existing entries of a member that shows no traffic. That host carried the traffic earlier, or its agent has
// restarted without state. A busy host withholds them all. A quiet host withholds those whose dependent is an element of its
// own. The stores still converge. A use of the entry, or any write of that member, ends the wait.
//
// Own: entries that were in this very kernel map, and that a program removed while the agent had no state or no role. On a busy
// host, these removals count as deletes. If the host is quiet or another one has carried traffic, they may be a flush, and the
// host gets the entries back. All maps decide alike, or half of a connection would come back.
//
// HAZARD: a host whose programs change nothing while the agent observes it cannot be told from a standby. A host that has only
// idle connections from before the first start looks like a standby, and a busy host withholds these connections.

// Stale decides which entries stay out of the kernel map because their connections may have ended.
type Stale struct {
	m      *Map
	pinned int64 // boot time: since when the kernel map has been pinned at its path; 0: unknown

	traffic   traffic
	writers   Writers // members that have shown traffic
	undecided bool    // an entry was withheld since the last Decide
	decided   int64   // boot time: Decide has handled the own entries that were noted until this time
	moved     bool    // the traffic has moved before: the latest takeover was not the first one
	resumed   bool    // the saved state has elements of this member in this very kernel map
	earlier   earlierRun
}

// earlierRun is what the entries of this member's earlier run say about the kernel map.
type earlierRun struct {
	missing  bool // the kernel map lacks an entry of the earlier run
	matching bool // the kernel map has an entry of the earlier run
	younger  bool // the kernel map was empty, or may have been pinned after a missing entry was made
}

// traffic is what the agent has seen of this host's programs.
type traffic uint8

const (
	quiet   traffic = iota + 1 // no program has written or used a connection
	unknown                    // no write or use has shown, but a use may be invisible
	busy
)

// Evidence collects what all maps of a host show about stale connections, so that they decide alike.
type Evidence struct {
	traffic      traffic
	inconclusive bool // an own entry may be missing for another reason than a delete
	early        bool // a map that withholds entries has had no scan since the observation period
	observed     []*Map
}

// Add adds the evidence of one map. scanned is the boot time at which the map's latest complete scan began.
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
		seen = unknown // Only packets keep a pre-existing element from timing out, so one timeout will show whether there are any.
	}
	e.traffic = max(e.traffic, seen)
	e.inconclusive = e.inconclusive || l.Applies() && (l.hasOtherCause() || l.earlier.missing && !l.earlier.matching)
}

// Withholds reports whether one of the maps that Decide will handle has withheld entries.
func (e *Evidence) Withholds() bool {
	return slices.ContainsFunc(e.observed, func(m *Map) bool { return m.Conns.Stale.Withheld() > 0 })
}

// hasOtherCause reports whether something other than the end of a connection may have removed an own entry from the kernel map.
func (l *Stale) hasOtherCause() bool {
	capacity := &l.m.Capacity
	evicted := capacity.evicts() && (l.earlier.missing || !capacity.evictsNothing(capacity.mostElements())) // Nothing says how full the map was before this run.
	return l.moved || l.earlier.younger || l.m.Conns.Preexisting.othersWrite || evicted
}

// SetPinned says since which boot time the kernel map has certainly been pinned at its path. 0 means unknown.
func (l *Stale) SetPinned(at int64) { l.pinned = at }

// Applies reports whether the map holds connections.
func (l *Stale) Applies() bool {
	o := &l.m.options
	return o.IdleTimeout > 0 && o.Updates == FateSpread && !o.Copies && !l.m.array
}

// had notes at the boot time at that this kernel map has had an element, although no saved state says so.
func (l *Stale) had(slot crdt.Slot, at int64) {
	if l.Applies() && !l.hasOtherCause() {
		l.m.keys.advance(hadAt, slot, at)
	}
}

// noteMissing notes an entry of this member's earlier run that only other members still knew, and that the kernel map lacks.
func (l *Stale) noteMissing(slot crdt.Slot, e crdt.Entry, now int64) {
	m := l.m
	// Only a time in the future, such as one with a wrong unit, lets an entry of this age outlast implied expiry. Its absence suggests no
	// flush.
	expired := m.options.impliesExpiry() && m.Values.latest(e.Value) > m.Conns.booted+now && ageOf(e.Version, m.Conns.booted+now) > m.options.IdleTimeout
	l.earlier.missing = l.earlier.missing || !expired
	l.earlier.younger = l.earlier.younger || !m.Conns.Preexisting.imported || l.pinned == 0 || madeAt(e.Version) <= m.Conns.booted+l.pinned
	l.had(slot, now)
}

// compare notes whether e, which another member offers, is an entry of this member's earlier run that matches the pre-existing
// cur. That shows that the kernel map was not flushed.
func (l *Stale) compare(cur, e crdt.Entry) {
	if m := l.m; !l.earlier.matching && e.Version.Member == m.member && !e.Deleted && cur.Version == m.Conns.Preexisting.version() {
		l.earlier.matching = e.Version != cur.Version && m.Values.Same(contentOf(cur), contentOf(e))
	}
}

// isOwn reports whether an entry that the kernel map lacks may be a stale connection that this host's program has removed.
func (l *Stale) isOwn(slot crdt.Slot, e crdt.Entry) bool {
	return e.Version.Member == l.m.member && !l.hasOtherCause() && l.m.keys.last(hadAt, slot) > l.decided
}

// isForeign reports whether an entry that the kernel map lacks may be a stale connection that pre-existed on another host.
func (l *Stale) isForeign(slot crdt.Slot, e crdt.Entry) bool {
	m := l.m
	switch {
	case !isPreexisting(e.Version) || e.Version.Member == m.member || l.writers[e.Version.Member]:
		return false
	case !m.Conns.Preexisting.imported && m.Conns.ImpliedExpiry.mayBeStatic() && !m.options.Keeps: // A host that began with an empty map accepts entries that may be port forwards.
	case !m.Conns.Preexisting.imported && !l.resumed: // Such a host also accepts the other entries, unless it carries traffic.
		if l.traffic == busy && m.keys.is(slot, flagFresh) {
			return true
		}
	case l.traffic != quiet && !(l.traffic == unknown && m.Conns.Owners.isAbsent(e.Version.Member)):
		return true
	}
	if l.moved { // As a standby, this host has reported that it is fit to take over these entries.
		return false
	}
	for to, key := range m.Conns.links.dependents(e) {
		if to.Conns.Preexisting.holdsAgainst(key, e.Version.Member) {
			return true
		}
	}
	return false
}

// withhold keeps a queued entry out of the kernel map if it may be a stale connection, and reports whether it did.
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

// Decide decides about the withheld entries of all maps at once, because a packet must not meet half of a connection. writers
// are those of all maps, and matter only if entries are withheld.
func (e *Evidence) Decide(writers Writers, now int64) {
	for _, m := range e.observed {
		if !e.early {
			m.Conns.Stale.decide(e, writers, now)
		}
	}
}

// decide queues the withheld entries that are not stale, and schedules the lookups that delete this host's own stale
// connections.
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
	trusts := m.Standby.TrustsRemovals() // Until that is true, a lookup would attribute a removal to the standby.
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
