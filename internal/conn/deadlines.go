package conn

import (
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Some programs store a deadline in each connection, and have a garbage collector that deletes the
// expired ones. The agent must not restore what that collector has deleted. A restored connection
// occupies its port. And the next collection deletes its dependents again, although a new
// connection may use them by then.
//
// So with Options.Deadlines, a removed element is not restored at once. Its entry is "deferred"
// until a Restorer has checked the deadline. The Restorer either writes the entry, or lets it
// "lapse": the entry stays in the store and out of the kernel map, and does not count as missing.
// It gets no tombstone, because its owner may have extended the deadline.
//
// HAZARD: an expired connection arrives that this kernel map has never held, as when the host
// joins. The agent writes it once all the same. The entries of a connection arrive in any order, so
// dependents may be written already, and the collector finds them only through their parent.

// Deadlines keeps expired connections from being restored to one kernel map. It knows which entries
// wait for a check of their deadline (deferred), which stay out of the kernel map (lapsed), and the
// results of the latest sweep. A sweep is a Restorer's pass over the connections of all maps.
type Deadlines struct {
	cs       *Conns
	m        *policy.Map
	deferred map[crdt.Slot]deferral
	roots    []crdt.Slot        // These deferred entries have a deadline, and no Restorer has queued them yet.
	admitted map[crdt.Slot]bool // These writes are queued, and must fail if a program has taken the key.
	swept    int64              // boot time: when the latest complete sweep began
	wanted   bool               // An entry waits for the next sweep.
	crowded  bool               // The kernel has evicted entries, which a sweep restores once there is space.
	scans    int                // This many scans have ended since the latest eviction.
	proven   bool               // An entry has had a deadline that was in the future when the entry was made.
	searched bool               // isProven has searched the whole store once.
}

type deferral struct {
	at     int64 // boot time: when the write was deferred
	undoes bool  // The write would undo a program's delete.
}

// of returns the deadline (wall time) of an entry, or 0 if it has none. Until some entry has had a
// deadline in the future, it returns math.MaxInt64 for every deadline. The field that is configured
// as a deadline may really hold the time of the last packet, and every idle connection would then
// count as expired.
func (d *Deadlines) of(e crdt.Entry) int64 {
	if d.m.Values.Deadline == nil || e.Deleted || !d.m.Options.Deadlines {
		return 0
	}
	deadline := d.m.Values.Deadline(e.Value)
	if deadline != 0 && !d.isProven() {
		return math.MaxInt64
	}
	return deadline
}

// isProven reports whether the configured field has turned out to be a deadline: in some entry, it
// lay in the future when the entry was made. Only the first call searches the store.
func (d *Deadlines) isProven() bool {
	if !d.searched {
		d.searched = true
		for slot := crdt.Slot(0); slot < d.m.Store.Slots() && !d.proven; slot++ {
			d.prove(slot)
		}
	}
	return d.proven
}

// prove checks whether the entry in a slot shows that the configured field really is a deadline. It
// does if the field lies more than a second after the time of the entry's version.
func (d *Deadlines) prove(slot crdt.Slot) {
	if d.proven || d.m.Values.Deadline == nil {
		return
	}
	if e, known := d.m.Store.At(slot); known && !e.Deleted {
		deadline := d.m.Values.Deadline(e.Value)
		d.proven = deadline != math.MaxInt64 && time.Duration(deadline-e.Version.Time.MadeAt()) > time.Second
	}
}

// isExpired reports whether the deadline of an entry has passed at wall. The owner publishes a
// later deadline only once in each Options.Refresh, so an entry gets that much more time.
func (d *Deadlines) isExpired(e crdt.Entry, wall int64) bool {
	deadline := d.of(e)
	return deadline != 0 && time.Duration(wall-deadline) > d.m.Options.Refresh
}

// checksFirst reports whether the Restorer must check a deadline before the entry e is restored. It must
// if the entry has a deadline, or may have a parent with one.
func (d *Deadlines) checksFirst(e crdt.Entry) bool {
	m := d.m
	if !m.Options.Deadlines || m.Standby.On() {
		return false
	}
	return d.of(e) != 0 || (!e.Deleted && m.Options.Kept > 0)
}

// postpone leaves an entry for which checksFirst is true to the Restorer. The argument undoes says that
// the write would revert a program's delete.
func (d *Deadlines) postpone(slot crdt.Slot, undoes bool, now int64) {
	if e, _ := d.m.Store.At(slot); d.of(e) != 0 {
		d.roots = append(d.roots, slot)
	}
	if d.deferred == nil {
		d.deferred = make(map[crdt.Slot]deferral)
	}
	if _, is := d.deferred[slot]; !is {
		d.deferred[slot] = deferral{now, undoes}
	}
}

// isOmitted reports whether the agent leaves an entry out of the kernel map on purpose: its
// deadline is not checked yet (deferred), or its connection is over (lapsed).
func (d *Deadlines) isOmitted(slot crdt.Slot) bool {
	_, deferred := d.deferred[slot]
	return d.m.Keys.Base(slot) == engine.Absent && (deferred || d.m.Keys.Reason(slot) == policy.Lapsed)
}

// hasSpace reports whether an LRU map is so far from full that writes evict nothing, as after the
// program's garbage collection. Elements that are not replicated take space, too, and only a scan
// counts them. So a whole scan must have followed the latest eviction.
func (d *Deadlines) hasSpace() bool {
	return d.scans >= 2 && d.m.Capacity.IsRoomy()
}

// fitsAgain reports whether the kernel has evicted the copy of another member's element, and has space
// for it now. An idle connection gets no new version, so nothing else would bring the copy back.
func (d *Deadlines) fitsAgain(slot crdt.Slot) bool {
	m := d.m
	evicted := m.Keys.Is(slot, engine.Evicted) && m.Keys.Base(slot) == engine.Absent
	return evicted && d.hasSpace() && d.undoesDelete(slot)
}

// undoesDelete reports whether the agent would now revert a program's delete of the element in a
// slot. It would not before the first scan has ended, nor on standby.
func (d *Deadlines) undoesDelete(slot crdt.Slot) bool {
	m := d.m
	return m.Phase == policy.Running && !m.Standby.On() && m.FateOf(engine.Content{}, slot, true) == policy.FateUndo
}

// evicted notes that the kernel has evicted an element. A later sweep over all connections may
// restore the element, or delete its entry if no parent is left.
func (d *Deadlines) evicted(slot crdt.Slot) {
	d.crowded = true
	d.scans = 0
	d.checkOrphan(slot)
}

// admit queues the write of an entry that the kernel map lacks. If the write was deferred for a
// check of the deadline, it stops being deferred.
func (d *Deadlines) admit(slot crdt.Slot) {
	m := d.m
	if d.deferred[slot].undoes || !m.Keys.Waits(slot) {
		m.Counters.Undeleted++
	}
	delete(d.deferred, slot)
	m.Keys.Wait(slot, engine.Absent)
	m.Keys.Release(slot, engine.Evicted)
	m.Write(slot)
	if m.Inserts(slot) && !m.Array {
		if d.admitted == nil {
			d.admitted = make(map[crdt.Slot]bool)
		}
		d.admitted[slot] = true
	}
}

// takeAdmitted reports once whether admit has queued a write. That write must fail if a program has
// meanwhile given the key to a new connection.
func (d *Deadlines) takeAdmitted(slot crdt.Slot) bool {
	if len(d.admitted) == 0 {
		d.admitted = nil // A Go map never shrinks.
		return false
	}
	defer delete(d.admitted, slot)
	return d.admitted[slot]
}

// lapse leaves an entry out of the kernel map, if the map is known to lack its key. Either the
// entry's connection has expired, or a new connection has taken one of its dependents.
func (d *Deadlines) lapse(slot crdt.Slot) {
	m := d.m
	delete(d.deferred, slot)
	if m.Keys.Base(slot) != engine.Absent || m.Keys.Reason(slot) == policy.Lapsed {
		return
	}
	m.Keys.Synced(slot)
	m.Evict(slot)
	m.Keys.SetReason(slot, policy.Lapsed)
	d.cs.Undone.ended(slot)
	if m.Capacity.IsLRU() {
		m.LRU.Cache.Vacated(slot)
	}
}

// changed notes that an entry has a new version, and forgets whether the earlier version was
// expired, without a parent, or waiting to be restored.
func (d *Deadlines) changed(slot crdt.Slot) {
	d.prove(slot)
	d.cs.keys.reset(expiredAt, slot)
	d.cs.keys.reset(orphanedAt, slot)
	delete(d.deferred, slot)
	delete(d.admitted, slot)
}

// kept notes that a parent of the entry in a slot has a new version, so that the entry is still needed.
func (d *Deadlines) kept(slot crdt.Slot, now int64) {
	if d.m.Options.Deadlines {
		d.cs.keys.advance(neededAt, slot, now)
		d.cs.keys.reset(orphanedAt, slot)
		d.wanted = d.wanted || d.m.Keys.Reason(slot) == policy.Lapsed
	}
}

// hasPassed reports whether all connections that contain an entry were past their deadline in the
// latest sweep. It is false if the sweep found the entry in no connection.
func (d *Deadlines) hasPassed(slot crdt.Slot) bool {
	return d.swept != 0 && d.cs.keys.last(expiredAt, slot) >= d.swept && d.cs.keys.last(neededAt, slot) < d.swept
}

// IsOver reports whether the entry in a slot belongs to a connection that has ended, so that no
// failover needs it, as of the latest sweep. Unlike the decision to restore an entry, IsOver allows
// no extra time for the owner to publish a later deadline. The program's garbage collector allows
// none either, and most connections past their deadline are closed.
func (d *Deadlines) IsOver(slot crdt.Slot) bool {
	return d.m.Keys.Reason(slot) == policy.Lapsed || d.hasPassed(slot) || d.awaitsTombstone(slot)
}

// Lapsed returns how many entries stay out of the kernel map because their connections have expired
// or have lost a dependent.
func (d *Deadlines) Lapsed() int { return d.m.Keys.Count(policy.Lapsed) }

// Applies reports whether the map's elements, or their parents, store a deadline that the agent
// checks before it restores them.
func (d *Deadlines) Applies() bool { return d.m.Options.Deadlines }

// Refills reports whether the kernel map has been replaced by a new one that the agent has yet to
// fill. The agent writes the stored entries after the first scan of the new map.
func (d *Deadlines) Refills() bool { return d.m.Phase == policy.Refilling && !d.m.Closed }

// WantsSweep reports whether the agent must read all deadlines, to decide which absent entries it
// restores or reports.
func (d *Deadlines) WantsSweep() bool {
	if !d.Applies() {
		return false
	}
	if d.wanted || (d.crowded && d.hasSpace()) {
		return true
	}
	absent := len(d.deferred) + d.m.Keys.Count(policy.Missed) + d.m.LRU.Cache.SweptMissed + d.m.Backlog.Refused()
	return absent > 0
}

// BeginSweep clears the requests for a sweep, because a pass of Restorer.Sweep over all entries is
// about to begin.
func (d *Deadlines) BeginSweep() {
	d.wanted = false
	d.crowded = d.crowded && !d.hasSpace()
}

// EndSweep notes that Restorer.Sweep has read all entries of all maps since the boot time began,
// and decides about the entries that the kernel map lacks. Those of expired connections stay out.
// Evicted dependents of this member that have lost their connection are deleted. Other entries that
// waited for the sweep, such as static port forwards, are written.
func (d *Deadlines) EndSweep(began, now int64) {
	if !d.Applies() {
		return
	}
	d.swept = max(d.swept, began)
	d.endOrphans(now)
	for slot := range d.m.Keys.All() {
		if e, _ := d.m.Store.At(slot); e.Version.Member == d.m.Member && d.hasSpace() {
			// The map has space again, so the evicted entry stops counting as missing: no takeover
			// needs an evicted entry that this member owns.
			d.excuseMissed(slot)
		}
		switch {
		case !d.hasPassed(slot), d.m.Standby.On():
			// On a standby, a sweep must not change which entries a later takeover writes. A
			// standby sweeps, for example, in a rehearsal (a dry run of a failover).
		case d.cs.keys.last(graceAt, slot) < d.swept:
			d.lapse(slot)
		default:
			d.excuseMissed(slot)
		}
	}
	for slot, deferred := range d.deferred {
		if !d.isOmitted(slot) {
			delete(d.deferred, slot)
		} else if deferred.at < began {
			d.admit(slot)
		}
	}
	d.m.LRU.Cache.SweptMissed = d.m.Keys.Count(policy.Missed)
	if !d.crowded {
		d.crowded = d.m.Backlog.Evicted() > 0 && !d.hasSpace()
	}
	if len(d.deferred) == 0 {
		d.deferred = nil // A Go map never shrinks.
	}
}

// excuseMissed makes an evicted entry stop counting as one that a failover would miss.
func (d *Deadlines) excuseMissed(slot crdt.Slot) {
	if d.m.Keys.Reason(slot) == policy.Missed {
		d.m.Keys.SetReason(slot, engine.Evicted)
	}
}

// clear queues the writes of all entries that were left out of the kernel map because of deadlines,
// and forgets the results of the sweeps.
func (d *Deadlines) clear() {
	for slot := range d.m.Keys.All() {
		if d.isOmitted(slot) {
			d.admit(slot)
		}
	}
	*d = Deadlines{cs: d.cs, m: d.m, admitted: d.admitted}
}
