package reconcile

import (
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Some programs store a deadline in each connection, and leave expired connections to a collector. The agent must not undo that
// collector: a restored connection occupies its port, and the next collection deletes its dependents, whoever has them by then.
//
// So with Options.Deadlines, a removed element is not restored at once. Its entry is deferred, and a Restorer then writes the
// entry or lets it lapse. A lapsed entry stays in the store like an evicted one, but does not count as missing. It gets no
// tombstone, because its owner may have extended the deadline.
//
// HAZARD: the kernel map has never had an expired connection, as when its host joins. The agent writes that connection once,
// because the entries of a connection arrive in any order, and no collector finds dependents without their parent.

// Deadlines knows which entries of one map are deferred or lapsed, and what the sweeps of a Restorer have found.
type Deadlines struct {
	// Of returns the deadline (wall time) of a value, or 0 if the value has none. It is nil if no value has one.
	Of func(value []byte) int64

	m        *Map
	deferred map[crdt.Slot]deferral
	roots    []crdt.Slot        // These deferred entries have a deadline, and no Restorer has queued them yet.
	admitted map[crdt.Slot]bool // These queued writes must not replace an element.
	swept    int64              // boot time: when the latest complete sweep began
	wanted   bool               // An entry waits for the next sweep.
	crowded  bool               // The kernel has evicted entries, which wait for a sweep that finds space.
	scans    int                // This many scans have ended since the latest eviction.
	proven   bool               // An entry has had a deadline that was in the future when the entry was made.
	searched bool               // All entries were checked for such a deadline.
}

type deferral struct {
	at     int64 // boot time: when the write was deferred
	undoes bool  // The write would undo a program's delete.
}

// of returns the deadline (wall time) of an entry, or 0. No deadline passes until one has been in the future: the field
// may really hold the time of the last packet, and every idle connection would then count as expired.
func (d *Deadlines) of(e crdt.Entry) int64 {
	if d.Of == nil || e.Deleted || !d.m.options.Deadlines {
		return 0
	}
	deadline := d.Of(e.Value)
	if deadline != 0 && !d.isProven() {
		return math.MaxInt64
	}
	return deadline
}

// isProven reports whether any entry has had a deadline in the future. Only its first call searches the store.
func (d *Deadlines) isProven() bool {
	if !d.searched {
		d.searched = true
		for slot := crdt.Slot(0); slot < d.m.Store.Slots() && !d.proven; slot++ {
			d.prove(slot)
		}
	}
	return d.proven
}

// prove sets proven if the deadline of the entry in a slot lies clearly after the time of its version.
func (d *Deadlines) prove(slot crdt.Slot) {
	if d.proven || d.Of == nil {
		return
	}
	if e, known := d.m.Store.At(slot); known && !e.Deleted {
		deadline := d.Of(e.Value)
		d.proven = deadline != math.MaxInt64 && time.Duration(deadline-madeAt(e.Version)) > time.Second
	}
}

// isExpired reports whether the deadline of an entry has passed at wall. The owner publishes a later deadline only once in each
// Options.Refresh, so an entry gets that much more time.
func (d *Deadlines) isExpired(e crdt.Entry, wall int64) bool {
	deadline := d.of(e)
	return deadline != 0 && time.Duration(wall-deadline) > d.m.options.Refresh
}

// defers leaves the write of a waiting entry to the Restorer if a deadline may govern the entry, and reports whether it did.
func (d *Deadlines) defers(slot crdt.Slot, undoes bool, now int64) bool {
	m := d.m
	if !m.options.Deadlines || m.keys.prior(slot) != absence || m.Standby.now {
		return false
	}
	switch e, _ := m.Store.At(slot); {
	case d.of(e) != 0:
		d.roots = append(d.roots, slot)
	case e.Deleted || m.options.Kept == 0:
		return false
	}
	if d.deferred == nil {
		d.deferred = make(map[crdt.Slot]deferral)
	}
	if _, is := d.deferred[slot]; !is {
		d.deferred[slot] = deferral{now, undoes}
	}
	return true
}

// isOmitted reports whether the kernel map lacks an entry because it is deferred or lapsed.
func (d *Deadlines) isOmitted(slot crdt.Slot) bool {
	_, deferred := d.deferred[slot]
	return d.m.keys.prior(slot) == absence && (deferred || d.m.keys.is(slot, flagLapsed))
}

// hasSpace reports whether an LRU map is so far from full that writes displace nothing, as after a collection. Only
// scans count private elements, so a whole scan must have followed the latest eviction.
func (d *Deadlines) hasSpace() bool {
	return d.scans >= 2 && d.m.Capacity.holds(d.m.Capacity.evictsFrom/4)
}

// fitsAgain reports whether the kernel has evicted the copy of another member's element, and has space for it now. An idle
// connection gets no new version, so nothing else would bring the copy back.
func (d *Deadlines) fitsAgain(slot crdt.Slot) bool {
	m := d.m
	return m.keys.is(slot, flagEvicted) && m.keys.prior(slot) == absence && d.hasSpace() &&
		m.restored == nil && !m.Standby.now && m.policy(Content{}, slot, true) == FateUndo
}

// evicted notes that the kernel has evicted an element, which a later sweep may restore or find orphaned.
func (d *Deadlines) evicted(slot crdt.Slot) {
	d.crowded, d.scans = true, 0
	d.checkOrphan(slot)
}

// admit queues the write of an entry whose key the kernel map lacks, and so ends its deferral.
func (d *Deadlines) admit(slot crdt.Slot) {
	m := d.m
	if d.deferred[slot].undoes || !m.keys.waits(slot) {
		m.Counters.Undeleted++
	}
	delete(d.deferred, slot)
	m.keys.wait(slot, absence)
	m.keys.unset(slot, flagEvicted)
	if m.Backlog.write(slot); m.Backlog.inserts(slot) && !m.array {
		if d.admitted == nil {
			d.admitted = make(map[crdt.Slot]bool)
		}
		d.admitted[slot] = true
	}
}

// protect sets Op.IfAbsent for the admitted entries in Ready.Write, so that their writes fail if a program has taken their
// keys.
func (d *Deadlines) protect() {
	if len(d.admitted) == 0 {
		return
	}
	for i, slot := range d.m.Backlog.writing {
		d.m.out.Write[i].IfAbsent = d.admitted[slot]
	}
	if d.m.Backlog.writes.Len() == 0 {
		d.admitted = nil
	}
}

// lapse leaves an entry out of the kernel map, if the map is known to lack its key. Either the entry's connection has expired,
// or a new connection has taken one of its dependents.
func (d *Deadlines) lapse(slot crdt.Slot) {
	m := d.m
	if delete(d.deferred, slot); m.keys.prior(slot) != absence || m.keys.is(slot, flagLapsed) {
		return
	}
	if m.keys.is(slot, flagFailed) {
		m.Backlog.restated = append(m.Backlog.restated, slot)
	}
	m.keys.synced(slot)
	m.Backlog.evict(slot)
	m.keys.set(slot, flagLapsed)
	m.Conns.Undone.ended(slot)
	if m.Capacity.lru {
		m.LRU.Cache.vacated(slot)
	}
}

// changed discards what sweeps have found about an entry, because the entry has a new version.
func (d *Deadlines) changed(slot crdt.Slot) {
	if d.m.options.Deadlines {
		d.prove(slot)
		d.m.keys.reset(expiredAt, slot)
		d.m.keys.reset(orphanedAt, slot)
		delete(d.deferred, slot)
		delete(d.admitted, slot)
	}
}

// kept notes that a parent of the entry in a slot has a new version, so that the entry is still needed.
func (d *Deadlines) kept(slot crdt.Slot, now int64) {
	if d.m.options.Deadlines {
		d.m.keys.advance(neededAt, slot, now)
		d.m.keys.reset(orphanedAt, slot)
		d.wanted = d.wanted || d.m.keys.is(slot, flagLapsed)
	}
}

// noteWrite notes that a program has given a dependent another value at the boot time at, before the change is merged. See
// part.isTaken.
func (d *Deadlines) noteWrite(slot crdt.Slot, c Content, at int64) {
	if m := d.m; m.options.Deadlines && m.options.Kept > 0 && c.Present {
		if cur, _ := m.Store.At(slot); d.of(cur) == 0 && !m.Values.Same(contentOf(cur), c) {
			m.keys.advance(takenAt, slot, at)
		}
	}
}

// hasPassed reports whether the latest sweep has found an entry only in connections whose deadline has passed.
func (d *Deadlines) hasPassed(slot crdt.Slot) bool {
	return d.swept != 0 && d.m.keys.last(expiredAt, slot) >= d.swept && d.m.keys.last(neededAt, slot) < d.swept
}

// IsOver reports whether no failover needs the entry in a slot, as of the latest sweep. Unlike a restore, this check allows no
// time for the owner to publish a later deadline: this host's collector does not either, and most such connections are closed.
func (d *Deadlines) IsOver(slot crdt.Slot) bool {
	return d.m.keys.is(slot, flagLapsed) || d.hasPassed(slot) || d.awaitsTombstone(slot)
}

// Lapsed returns how many entries stay out of the kernel map because their connections have expired or have lost a dependent.
func (d *Deadlines) Lapsed() int { return d.m.keys.lapsed }

// Applies reports whether deadlines govern the entries.
func (d *Deadlines) Applies() bool { return d.m.options.Deadlines }

// Refills reports whether the kernel map is a new one, which gets the entries at the end of its first scan.
func (d *Deadlines) Refills() bool { return d.m.restored.replaced() && !d.m.unbound }

// WantsSweep reports whether the agent must read all deadlines, to decide which absent entries it restores or reports.
func (d *Deadlines) WantsSweep() bool {
	return d.Applies() && (d.wanted || d.crowded && d.hasSpace() || len(d.deferred)+d.m.keys.missed+d.m.LRU.Cache.sweptMissed+d.m.Backlog.Refused() > 0)
}

// BeginSweep clears the requests for a sweep, because a pass of Restorer.Sweep over all entries is about to begin.
func (d *Deadlines) BeginSweep() { d.wanted, d.crowded = false, d.crowded && !d.hasSpace() }

// EndSweep notes that Restorer.Sweep has read all entries of all maps since the boot time began. The absent entries of expired
// connections lapse, and evicted orphans are deleted. Other deferred entries, such as port forwards, are written.
func (d *Deadlines) EndSweep(began, now int64) {
	if !d.Applies() {
		return
	}
	d.swept = max(d.swept, began)
	d.endOrphans(now)
	for slot := range d.m.keys.all() {
		if e, _ := d.m.Store.At(slot); e.Version.Member == d.m.member && d.hasSpace() {
			d.m.keys.unset(slot, flagMissed) // The overflow is over, and no takeover needs what this host has lost of its own.
		}
		switch {
		case !d.hasPassed(slot), d.m.Standby.now: // The sweep of a rehearsal must not change what a takeover writes.
		case d.m.keys.last(graceAt, slot) < d.swept:
			d.lapse(slot)
		default:
			d.m.keys.unset(slot, flagMissed)
		}
	}
	for slot, deferred := range d.deferred {
		if !d.isOmitted(slot) {
			delete(d.deferred, slot)
		} else if deferred.at < began {
			d.admit(slot)
		}
	}
	d.m.LRU.Cache.sweptMissed = d.m.keys.missed
	d.crowded = d.crowded || d.m.Backlog.Evicted() > 0 && !d.hasSpace()
	if len(d.deferred) == 0 {
		d.deferred = nil // A Go map never shrinks.
	}
}

// clear hands the deferred and lapsed entries back to the Backlog, and forgets the sweeps.
func (d *Deadlines) clear() {
	for slot := range d.m.keys.all() {
		if d.isOmitted(slot) {
			d.admit(slot)
		}
	}
	*d = Deadlines{Of: d.Of, m: d.m, admitted: d.admitted}
}
