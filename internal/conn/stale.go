package conn

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
	cs     *Conns
	m      *policy.Map
	pinned int64 // boot time: since when the kernel map has been pinned at its path; 0: unknown

	traffic   traffic
	writers   Writers // members that have shown traffic
	undecided bool    // an entry was withheld since the last Decide
	decided   int64   // boot time: Decide has handled this member's missing elements whose hadAt is no later than this
	moved     bool    // the traffic has moved before: the latest takeover was not the first one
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

// Observations collects from all maps of a host whether the host carries traffic, and why elements may be
// missing. The maps then agree on whether connections that may have ended are written to the kernel.
type Observations struct {
	traffic      traffic
	inconclusive bool // an element of this host may be missing although no program has deleted it
	early        bool // some map withholds entries, and the agent has not watched that map long enough to detect traffic
	observed     []*Conns
}

// Add adds the observations of one map. scanned is the boot time at which the map's latest complete
// scan began.
func (e *Observations) Add(cs *Conns, scanned, now int64) {
	m := cs.m
	l := &cs.Stale
	seen := quiet
	if cs.Preexisting.Observed(scanned) && m.Phase == policy.Running && !m.Closed {
		e.observed = append(e.observed, cs)
	} else if l.Undecided() && !m.Closed {
		e.early = true
	}
	switch {
	case !l.Applies():
	case cs.Uses.Latest() != 0:
		seen = busy
	case cs.Uses.onlyTimers() && cs.Preexisting.imported && time.Duration(now-cs.Preexisting.watched) < m.Options.IdleTimeout:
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
func (e *Observations) Withholds() bool {
	return slices.ContainsFunc(e.observed, func(cs *Conns) bool { return cs.Stale.Withheld() > 0 })
}

// hasOtherCause reports whether an element of this host may be missing from the kernel map although
// its connection has not ended: the traffic has been on another host, the kernel map is newer than
// the element, or the kernel has evicted it.
func (l *Stale) hasOtherCause() bool {
	capacity := &l.m.Capacity
	// If an element of the earlier run is missing, it may have been evicted: nothing says how full
	// the map was then.
	evicted := capacity.Evicts() && (l.earlier.missing || !capacity.EvictsNothing(capacity.MostElements()))
	trafficElsewhere := l.moved || l.cs.Preexisting.othersWrite
	return trafficElsewhere || l.earlier.younger || evicted
}

// SetPinned says since which boot time the kernel map has certainly been pinned at its path. 0
// means unknown.
func (l *Stale) SetPinned(at int64) { l.pinned = at }

// Applies reports whether the map holds connections, so that entries may have to stay out of it
// because they have ended.
func (l *Stale) Applies() bool {
	o := &l.m.Options
	singleElements := !o.Copies && !l.m.Array
	return o.IdleTimeout > 0 && o.Updates == policy.FateSpread && singleElements
}

// had notes that this kernel map has held the element in a slot, although no saved state says so.
// at is the boot time at which the agent learned that.
func (l *Stale) had(slot crdt.Slot, at int64) {
	if l.Applies() && !l.hasOtherCause() {
		l.cs.keys.advance(hadAt, slot, at)
	}
}

// noteMissing notes an entry of this member's earlier run that only other members still knew, and
// that the kernel map lacks.
func (l *Stale) noteMissing(slot crdt.Slot, e crdt.Entry, now int64) {
	m := l.m
	// An entry older than Options.IdleTimeout does not expire if its value has a time in the
	// future, for example a time that is read with a wrong unit. If the kernel map lacks such an
	// entry, that is no sign of a flush.
	expired := m.Options.ImpliesExpiry() && m.Values.Latest(e.Value) > l.cs.booted+now && e.Version.Time.Age(l.cs.booted+now) > m.Options.IdleTimeout
	l.earlier.missing = l.earlier.missing || !expired
	if !l.earlier.younger {
		ageOfMapUnknown := !l.cs.Preexisting.imported || l.pinned == 0
		l.earlier.younger = ageOfMapUnknown || e.Version.Time.MadeAt() <= l.cs.booted+l.pinned
	}
	l.had(slot, now)
}

// compare notes whether the kernel map still has an element of this member's earlier run, which
// shows that the map was not flushed. e is an entry that another member has sent, and cur is what
// the first scan found under its key.
func (l *Stale) compare(cur, e crdt.Entry) {
	m := l.m
	ownLive := e.Version.Member == m.Member && !e.Deleted
	if !l.earlier.matching && ownLive && cur.Version == m.ImportVersion() {
		l.earlier.matching = e.Version != cur.Version && m.Values.Same(engine.ContentOf(cur), engine.ContentOf(e))
	}
}

// isOwn reports whether an entry that the kernel map lacks may be a stale connection that this
// host's program has removed.
func (l *Stale) isOwn(slot crdt.Slot, e crdt.Entry) bool {
	return e.Version.Member == l.m.Member && !l.hasOtherCause() && l.cs.keys.last(hadAt, slot) > l.decided
}

// isForeign reports whether an entry that the kernel map lacks may be a stale connection that
// pre-existed on another host.
func (l *Stale) isForeign(slot crdt.Slot, e crdt.Entry) bool {
	m := l.m
	switch {
	case !e.Version.Time.IsPreexisting() || e.Version.Member == m.Member || l.writers[e.Version.Member]:
		return false
	// A host whose kernel map was empty at the start writes the entries that may be static, such as
	// port forwards.
	case !l.cs.Preexisting.imported && l.cs.ImpliedExpiry.mayBeStatic() && !m.Options.Keeps:
	// A host whose kernel map was empty at the start writes the entries of connections, too, unless
	// it carries traffic.
	case !l.cs.Preexisting.imported && !l.cs.start.Resumed:
		if l.traffic == busy && m.Keys.IsFresh(slot) {
			return true
		}
	case l.traffic != quiet && !(l.traffic == unknown && l.cs.Owners.isAbsent(e.Version.Member)):
		return true
	}
	// The host has taken over from another one. As a standby it reported that it was ready with
	// these entries, so it must write them.
	if l.moved {
		return false
	}
	for to, key := range l.cs.links.dependents(e) {
		if to.Preexisting.holdsAgainst(key, e.Version.Member) {
			return true
		}
	}
	return false
}

// withhold keeps a queued entry out of the kernel map if it may be a stale connection, and reports
// whether it did.
func (l *Stale) withhold(slot crdt.Slot) bool {
	m := l.m
	if !l.Applies() || m.Keys.Base(slot) != engine.Absent {
		return false
	}
	e, known := m.Store.At(slot)
	live := known && !e.Deleted
	mayBeStale := live && (l.isOwn(slot, e) || l.isForeign(slot, e))
	if !mayBeStale {
		return false
	}
	m.Keys.SetReason(slot, engine.Held)
	l.undecided = true
	return true
}

// Withheld returns how many entries are kept out of the kernel map because their connections may
// have ended.
func (l *Stale) Withheld() int { return l.m.Keys.Count(engine.Held) }

// Undecided reports whether Decide has yet to judge entries that are kept out of the kernel map as
// possibly ended connections.
func (l *Stale) Undecided() bool { return l.undecided && l.Withheld() > 0 }

// Decide decides which of the entries that were held back as possibly ended connections are written
// to the kernel, and which are deleted. It handles all maps at once, because a packet must not meet
// half of a connection. writers has the members whose programs have changed any map, and matters
// only if Withholds is true.
func (e *Observations) Decide(writers Writers, now int64) {
	for _, cs := range e.observed {
		if !e.early {
			cs.Stale.decide(e, writers, now)
		}
	}
}

// decide queues the withheld entries that are not stale, and schedules the lookups that delete this
// host's own stale connections.
func (l *Stale) decide(seen *Observations, writers Writers, now int64) {
	m := l.m
	// A standby counts as having no traffic even if packets reach it before its takeover, because
	// the takeover must write all entries.
	l.traffic = seen.traffic
	if m.Standby.Idle() {
		l.traffic = quiet
	}
	if l.writers == nil {
		l.writers = Writers{}
	}
	maps.Copy(l.writers, writers)
	trusts := m.Standby.TrustsRemovals() // Until a takeover is complete, a lookup would not count a missing element as a delete.
	waits := !seen.inconclusive && (!trusts || l.traffic == unknown)
	l.undecided = false
	for slot := range l.withheld() {
		e, _ := m.Store.At(slot)
		switch own := !e.Deleted && !seen.inconclusive && l.isOwn(slot, e); {
		case own && waits:
			l.undecided = !trusts && !m.Standby.On()
		case own && l.traffic == busy:
			m.Keys.Synced(slot)
			m.Unsettled.Add(e.Key, now)
		case e.Deleted || !l.isForeign(slot, e):
			m.Write(slot)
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
		for slot := range l.m.Keys.All() {
			if l.m.Keys.Is(slot, engine.Held) && !yield(slot) {
				return
			}
		}
	}
}
