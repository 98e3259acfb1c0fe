package reconcile

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Where timers follow the owner, the timer of a found element is evidence, too. The agent stops the timer of each copy that it writes, so
// an element with a stopped timer is the copy of an earlier run without state, and no packet has come here since. The host defends neither
// that element nor what it keeps.
//
// A program can stop a timer, too. So implied expiry ends such elements only if one of them has turned out to be another member's write,
// or if only other hosts carry traffic.

// NoteStopped notes an element whose timer the first scan found stopped. It returns false if that does not matter.
func (f *Preexisting) NoteStopped(key []byte, now int64) bool {
	slot, known := f.m.Store.Find(key)
	if known = known && isPreexisting(f.m.Store.VersionAt(slot)); known {
		f.m.keys.advance(stoppedCopyAt, slot, now)
	}
	return known
}

// NoteRunning takes back a NoteStopped.
func (f *Preexisting) NoteRunning(key []byte) {
	if slot, known := f.m.Store.Find(key); known {
		f.m.keys.reset(stoppedCopyAt, slot)
	}
}

// isCopy reports whether NoteStopped has noted the element in a slot, and no program of this host has used it.
func (f *Preexisting) isCopy(slot crdt.Slot) bool {
	return f.m.keys.last(stoppedCopyAt, slot) != 0 && f.m.keys.last(usedHere, slot) == 0
}

// isOwnCopy is isCopy for a live entry that no other member has claimed.
func (f *Preexisting) isOwnCopy(slot crdt.Slot, e crdt.Entry) bool {
	return f.isCopy(slot) && !e.Deleted && isPreexisting(e.Version) && e.Version.Member == f.m.member
}

// yieldCopy notes that e is about to replace cur, of which isOwnCopy is true.
func (f *Preexisting) yieldCopy(cur, e crdt.Entry, now int64) {
	f.copies = f.copies || !isPreexisting(e.Version) && e.Version.Member != f.m.member
	for to, key := range f.m.Conns.links.dependents(cur) {
		to.Conns.Preexisting.NoteStopped(key, now)
	}
}

// outlived reports whether implied expiry ends an entry of which isOwnCopy is true at now (boot).
func (f *Preexisting) copyTimedOut(slot crdt.Slot, now int64) bool {
	m := f.m
	return (f.copies || f.othersWrite && m.Conns.Uses.Latest() == 0) && time.Duration(now-m.keys.last(stoppedCopyAt, slot)) >= m.options.IdleTimeout
}

// costsTimer reports whether the found entry e would make the agent replace the timer that a program has given to cur's element. The
// program's callback would then never run, so even an equal value is disputed.
func (f *Preexisting) costsTimer(cur, e crdt.Entry) bool {
	m := f.m
	return m.options.movesTimers() && m.options.impliesExpiry() && isPreexisting(e.Version) && cur.Version.Member == m.member && e.Version.Member != m.member
}

// setLapse notes until when the host defends an element whose timer the agent is about to stop: while the program's timer may still
// have run, unless only the other host shows traffic.
func (f *Preexisting) setLapse(slot crdt.Slot, by evidence, now int64) {
	if by > byTraffic {
		now += int64(f.m.options.Timer)
	}
	f.m.keys.advance(lapsesAt, slot, now)
}

// lapsed reports whether that time has passed at now (boot). After a restart, it counts from the first scan.
func (f *Preexisting) lapsed(slot crdt.Slot, now int64) bool {
	o, keys := &f.m.options, &f.m.keys
	return o.movesTimers() && o.impliesExpiry() && keys.alsoPreexisting(slot) && now > cmp.Or(keys.last(lapsesAt, slot), f.watched+int64(o.Timer))
}
