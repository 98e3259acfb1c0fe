package reconcile

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A stale connection is one that has ended on the host that carries the traffic, or that never was
// there. Writing it to that host's kernel map does harm: the program may have given its port to
// another client, a client can come back to half a connection, and the cleanup of a stale
// connection deletes parts of a live one. So the agent withholds two kinds of entries from the
// kernel map, until it has observed which host carries traffic.
//
// Foreign entries are the pre-existing entries of another member that shows no traffic. That member's
// host carried the traffic earlier, or its agent has restarted without state. A host with traffic
// withholds all foreign entries. A host without traffic withholds a foreign entry only if the host has
// an element of its own under the key of one of the entry's dependents. The stores still converge. An
// entry stops being withheld once a host uses it, or its member writes any element.
//
// Own entries were in this very kernel map, and a program removed them while the agent had no saved
// state or had not been given its role. On a host with traffic, these removals count as deletes. If the
// host has no traffic or another one has carried some, the program may have flushed the map, and the
// host gets the entries back. All maps decide alike, or half of a connection would come back.
//
// HAZARD: a host whose programs change nothing while the agent observes it looks like a standby. A
// host that has only idle connections from before the first start looks like a standby, and a host
// with traffic withholds these connections.

// Stale decides which entries stay out of the kernel map because their connections may have ended.
type Stale struct {
	m      *Map
	pinned int64 // boot time: since when the kernel map has been pinned at its path; 0: unknown

	traffic   traffic
	writers   Writers // members that have shown traffic
	undecided bool    // an entry was withheld since the last Decide
	decided   int64   // boot time: Decide has handled this member's missing elements whose hadAt is no later than this
	moved     bool    // the traffic has moved before: the latest takeover was not the first one
	resumed   bool    // the kernel map is that of the earlier run, and the saved state has live entries of this member
	earlier   earlierRun
}

// earlierRun is the result of comparing the kernel map with the entries that this member made in an
// earlier run.
type earlierRun struct {
	missing  bool // the kernel map lacks the element of at least one of these entries
	matching bool // the kernel map has the element of at least one of these entries
	younger  bool // the kernel map was empty at the start, or may be newer than an entry that it lacks
}

// traffic says whether the agent has seen this host's programs write or use connections.
type traffic uint8

const (
	quiet   traffic = iota + 1 // no program has written or used a connection
	unknown                    // the agent has seen no write or use, but may be unable to detect a use
	busy
)

// Evidence collects from all maps of a host whether the host carries traffic, and why elements may be
// missing. The maps then agree on whether connections that may have ended are written to the kernel.
type Evidence struct {
	traffic      traffic
	inconclusive bool // an element of this host may be missing although no program has deleted it
	early        bool // some map withholds entries, and the agent has not watched that map long enough to detect traffic
	observed     []*Map
}

// Add adds the evidence of one map. scanned is the boot time at which the map's latest complete
// scan began.
func (e *Evidence) Add(m *Map, scanned, now int64) {
	l := &m.Conns.Stale
	seen := quiet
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
		// Packets change only timers, so scans cannot detect a use. After Options.IdleTimeout, only
		// the elements that get packets will be left.
		seen = unknown
	}
	e.traffic = max(e.traffic, seen)
	if !e.inconclusive && l.Applies() {
		mayBeFlushed := l.earlier.missing && !l.earlier.matching
		e.inconclusive = l.hasOtherCause() || mayBeFlushed
	}
}

// Withholds reports whether any map that Decide will handle keeps entries out of its kernel map
// because their connections may have ended.
func (e *Evidence) Withholds() bool {
	return slices.ContainsFunc(e.observed, func(m *Map) bool { return m.Conns.Stale.Withheld() > 0 })
}

// hasOtherCause reports whether an element of this host may be missing from the kernel map although
// its connection has not ended: the traffic has been on another host, the kernel map is newer than
// the element, or the kernel has evicted it.
func (l *Stale) hasOtherCause() bool {
	capacity := &l.m.Capacity
	// If an element of the earlier run is missing, it may have been evicted: nothing says how full
	// the map was then.
	evicted := capacity.evicts() && (l.earlier.missing || !capacity.evictsNothing(capacity.mostElements()))
	trafficElsewhere := l.moved || l.m.Conns.Preexisting.othersWrite
	return trafficElsewhere || l.earlier.younger || evicted
}

// SetPinned says since which boot time the kernel map has certainly been pinned at its path. 0
// means unknown.
func (l *Stale) SetPinned(at int64) { l.pinned = at }

// Applies reports whether the map holds connections, so that entries may have to stay out of it
// because they have ended.
func (l *Stale) Applies() bool {
	o := &l.m.options
	singleElements := !o.Copies && !l.m.array
	return o.IdleTimeout > 0 && o.Updates == FateSpread && singleElements
}

// had notes that this kernel map has held the element in a slot, although no saved state says so.
// at is the boot time at which the agent learned that.
func (l *Stale) had(slot crdt.Slot, at int64) {
	if l.Applies() && !l.hasOtherCause() {
		l.m.keys.advance(hadAt, slot, at)
	}
}

// noteMissing notes an entry of this member's earlier run that only other members still knew, and
// that the kernel map lacks.
func (l *Stale) noteMissing(slot crdt.Slot, e crdt.Entry, now int64) {
	m := l.m
	// An entry older than Options.IdleTimeout does not expire if its value has a time in the
	// future, for example a time that is read with a wrong unit. If the kernel map lacks such an
	// entry, that is no sign of a flush.
	expired := m.options.impliesExpiry() && m.Values.latest(e.Value) > m.Conns.booted+now && e.Version.Time.Age(m.Conns.booted+now) > m.options.IdleTimeout
	l.earlier.missing = l.earlier.missing || !expired
	if !l.earlier.younger {
		ageOfMapUnknown := !m.Conns.Preexisting.imported || l.pinned == 0
		l.earlier.younger = ageOfMapUnknown || e.Version.Time.MadeAt() <= m.Conns.booted+l.pinned
	}
	l.had(slot, now)
}

// compare notes whether the kernel map still has an element of this member's earlier run, which
// shows that the map was not flushed. e is an entry that another member has sent, and cur is what
// the first scan found under its key.
func (l *Stale) compare(cur, e crdt.Entry) {
	m := l.m
	ownLive := e.Version.Member == m.member && !e.Deleted
	if !l.earlier.matching && ownLive && cur.Version == m.Conns.Preexisting.version() {
		l.earlier.matching = e.Version != cur.Version && m.Values.Same(contentOf(cur), contentOf(e))
	}
}

// isOwn reports whether an entry that the kernel map lacks may be a stale connection that this
// host's program has removed.
func (l *Stale) isOwn(slot crdt.Slot, e crdt.Entry) bool {
	return e.Version.Member == l.m.member && !l.hasOtherCause() && l.m.keys.last(hadAt, slot) > l.decided
}

// isForeign reports whether an entry that the kernel map lacks may be a stale connection that
// pre-existed on another host.
func (l *Stale) isForeign(slot crdt.Slot, e crdt.Entry) bool {
	m := l.m
	switch {
	case !e.Version.Time.IsPreexisting() || e.Version.Member == m.member || l.writers[e.Version.Member]:
		return false
	// A host whose kernel map was empty at the start writes the entries that may be static, such as
	// port forwards.
	case !m.Conns.Preexisting.imported && m.Conns.ImpliedExpiry.mayBeStatic() && !m.options.Keeps:
	// A host whose kernel map was empty at the start writes the entries of connections, too, unless
	// it carries traffic.
	case !m.Conns.Preexisting.imported && !l.resumed:
		if l.traffic == busy && m.keys.is(slot, flagFresh) {
			return true
		}
	case l.traffic != quiet && !(l.traffic == unknown && m.Conns.Owners.isAbsent(e.Version.Member)):
		return true
	}
	// The host has taken over from another one. As a standby it reported that it was ready with
	// these entries, so it must write them.
	if l.moved {
		return false
	}
	for to, key := range m.Conns.links.dependents(e) {
		if to.Conns.Preexisting.holdsAgainst(key, e.Version.Member) {
			return true
		}
	}
	return false
}

// withhold keeps a queued entry out of the kernel map if it may be a stale connection, and reports
// whether it did.
func (l *Stale) withhold(slot crdt.Slot) bool {
	m := l.m
	if !l.Applies() || m.keys.prior(slot) != absence {
		return false
	}
	e, known := m.Store.At(slot)
	live := known && !e.Deleted
	mayBeStale := live && (l.isOwn(slot, e) || l.isForeign(slot, e))
	if !mayBeStale {
		return false
	}
	m.keys.unset(slot, flagFailed)
	m.keys.unset(slot, flagEvicted)
	m.keys.set(slot, flagWithheld)
	l.undecided = true
	return true
}

// Withheld returns how many entries are kept out of the kernel map because their connections may
// have ended.
func (l *Stale) Withheld() int { return l.m.keys.withheld }

// Undecided reports whether Decide has yet to judge entries that are kept out of the kernel map as
// possibly ended connections.
func (l *Stale) Undecided() bool { return l.undecided && l.Withheld() > 0 }

// Decide decides which of the entries that were held back as possibly ended connections are written
// to the kernel, and which are deleted. It handles all maps at once, because a packet must not meet
// half of a connection. writers has the members whose programs have changed any map, and matters
// only if Withholds is true.
func (e *Evidence) Decide(writers Writers, now int64) {
	for _, m := range e.observed {
		if !e.early {
			m.Conns.Stale.decide(e, writers, now)
		}
	}
}

// decide queues the withheld entries that are not stale, and schedules the lookups that delete this
// host's own stale connections.
func (l *Stale) decide(evidence *Evidence, writers Writers, now int64) {
	m := l.m
	// A standby counts as having no traffic even if packets reach it before its takeover, because
	// the takeover must write all entries.
	l.traffic = evidence.traffic
	if m.Standby.Idle() {
		l.traffic = quiet
	}
	if l.writers == nil {
		l.writers = Writers{}
	}
	maps.Copy(l.writers, writers)
	trusts := m.Standby.TrustsRemovals() // Until a takeover is complete, a lookup would not count a missing element as a delete.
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
