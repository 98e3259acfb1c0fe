package conn

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Where an element's bpf_timer runs only on the owner's host, the timer of a pre-existing element
// tells where the element came from. The agent stops the timer of each element that it replicates
// from another host. So an element with a stopped timer is such a copy: an earlier run of the agent
// wrote it, that run's state is lost, and no packet has come here since. The host lets other
// members overwrite or delete that element and its dependents.
//
// A program can stop a timer, too. So the agent deletes such elements for being idle only if one of
// them has turned out to be another member's write, or if only other hosts carry traffic.

// NoteStopped notes that the first scan has found an element's timer stopped. It returns false if
// that does not matter, because the element is not pre-existing.
func (f *Preexisting) NoteStopped(key []byte, now int64) bool {
	slot, known := f.m.Store.Find(key)
	known = known && f.m.Store.VersionAt(slot).Time.IsPreexisting()
	if known {
		f.cs.keys.advance(stoppedCopyAt, slot, now)
	}
	return known
}

// NoteRunning cancels an earlier NoteStopped, because the element's timer is running after all.
func (f *Preexisting) NoteRunning(key []byte) {
	if slot, known := f.m.Store.Find(key); known {
		f.cs.keys.reset(stoppedCopyAt, slot)
	}
}

// isCopy reports whether the element in a slot is only a copy of another host's: its timer was
// stopped at the first scan, and no program of this host has used it.
func (f *Preexisting) isCopy(slot crdt.Slot) bool {
	return f.cs.keys.last(stoppedCopyAt, slot) != 0 && f.cs.keys.last(usedHere, slot) == 0
}

// isOwnCopy reports whether a live entry names this member only because the first scan found its
// element here, although the stopped timer shows that the element was replicated from another host.
func (f *Preexisting) isOwnCopy(slot crdt.Slot, e crdt.Entry) bool {
	liveCopy := f.isCopy(slot) && !e.Deleted
	return liveCopy && e.Version.Time.IsPreexisting() && e.Version.Member == f.m.Member
}

// yieldCopy notes that e is about to replace cur, whose stopped timer shows that it was replicated
// from another host. The dependents of cur have no timer to show that, so yieldCopy marks them as
// replicated, too.
func (f *Preexisting) yieldCopy(cur, e crdt.Entry, now int64) {
	if !f.copies {
		f.copies = !e.Version.Time.IsPreexisting() && e.Version.Member != f.m.Member
	}
	for to, key := range f.cs.links.dependents(cur) {
		to.Preexisting.NoteStopped(key, now)
	}
}

// copyTimedOut reports whether the agent may delete a pre-existing element that was replicated from
// another host, and whose timer is therefore stopped. The element must have been idle for
// Options.IdleTimeout.
func (f *Preexisting) copyTimedOut(slot crdt.Slot, now int64) bool {
	m := f.m
	trafficElsewhere := f.copies || (f.othersWrite && f.cs.Uses.Latest() == 0)
	return trafficElsewhere && time.Duration(now-f.cs.keys.last(stoppedCopyAt, slot)) >= m.Options.IdleTimeout
}

// costsTimer reports whether merging e, another host's pre-existing entry, would make the agent replace
// the timer that a program has set in the element of the stored entry cur. The program's timer callback
// would then never run. So e is not merged at once, even if it has the same value as cur.
func (f *Preexisting) costsTimer(cur, e crdt.Entry) bool {
	m := f.m
	if !m.Options.MovesTimers() || !m.Options.ImpliesExpiry() {
		return false
	}
	losesOwnership := cur.Version.Member == m.Member && e.Version.Member != m.Member
	return e.Version.Time.IsPreexisting() && losesOwnership
}

// setLapse notes until when this host refuses other hosts' deletes of a pre-existing element whose
// timer the agent is about to stop. It refuses them for as long as the program's timer could still
// have run, or not at all if the evidence against the element is strong, as when only the other
// host shows traffic.
func (f *Preexisting) setLapse(slot crdt.Slot, evidence evidence, now int64) {
	if evidence.isWeak() {
		now += int64(f.m.Options.Timer)
	}
	f.cs.keys.advance(lapsesAt, slot, now)
}

// lapsed reports whether this host has begun to accept other hosts' deletes of a pre-existing
// element whose timer the agent has stopped. setLapse sets the time at which that begins. After a
// restart, it begins Options.Timer after the first scan.
func (f *Preexisting) lapsed(slot crdt.Slot, now int64) bool {
	o := &f.m.Options
	keys := &f.cs.keys
	timerStopped := o.MovesTimers() && o.ImpliesExpiry() && keys.alsoPreexisting(slot)
	return timerStopped && now > cmp.Or(keys.last(lapsesAt, slot), f.watched+int64(o.Timer))
}
