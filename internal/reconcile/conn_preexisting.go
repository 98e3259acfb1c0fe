package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A pre-existing element was in the kernel map before the first agent ran, and has no known age. It
// gets a pre-existing version, which loses to every write and every use. Of two such versions, that
// of the agent that started first is greater. But the order of the starts must not decide which
// host loses its element, so two rules apply, in every kind of map:
//
//   - A member does not merge a pre-existing entry at once if its own host holds another value. It
//     opens a dispute, which the evidence for the two values decides.
//   - Where only the owner's deletes are replicated (FateOwn), the delete of a pre-existing element
//     makes a tombstone with a pre-existing version. A member on whose host the same key
//     pre-existed defends its element: it refuses that tombstone, and publishes the element again.
//     So the element is deleted once each of those hosts has deleted it.
//
// This file says which elements are pre-existing, and gives them their versions. Read on in this
// order:
//
//	conn_preexisting_receive.go   whether a received entry is merged, refused or disputed
//	conn_preexisting_dispute.go   how a dispute ends
//	conn_preexisting_evidence.go  which of two values has the better evidence
//	conn_preexisting_timers.go    what an element's bpf_timer adds to these rules
//	conn_preexisting_recall.go    elements from before a change of the map's fields

// Preexisting decides which host's element wins if hosts had the same key before their agents ran.
type Preexisting struct {
	m        *Map
	watched  int64 // boot time: when the first scan read its last element
	imported bool  // the first scan has found a pre-existing element
	disputes map[crdt.Slot]dispute
	tied     int // how many disputes were tied after the latest Resolve
	// copies is set once an element whose timer was stopped at the first scan has turned out to be
	// another member's write.
	copies      bool
	othersWrite bool // another member has written or used an element
}

// importElement makes an entry with a pre-existing version for an element whose age is unknown.
func (f *Preexisting) importElement(key []byte, kernel Content) {
	m := f.m
	e := crdt.Entry{Key: key, Value: kernel.Value, Version: f.versionOf(key)}
	e.Version = m.versionOfChange(e)
	slot, won, _ := m.Store.Merge(e) // The only error is a wrong size, which cannot happen here.
	if !won {
		return
	}
	m.FirstRead.imported(slot, e)
	f.imported = true
	m.Conns.Stale.had(slot, f.watched)
	m.out.Save = append(m.out.Save, slot)
	m.out.Unrecorded = append(m.out.Unrecorded, slot)
	if m.options.Copies {
		m.has(slot, m.Values.fingerprint(kernel))
	}
}

// version returns the version that the first scan gave to this host's pre-existing elements.
func (f *Preexisting) version() crdt.Version {
	return crdt.Version{Time: f.m.Stamps.importTime, Member: f.m.member}
}

// next returns a version of this member that just wins over v. If v marks a pre-existing element,
// so does the result, which therefore still loses to any write since v.
func (f *Preexisting) next(v crdt.Version) crdt.Version {
	switch {
	case !v.Time.IsPreexisting():
		return f.m.Stamps.version(0, v.Time)
	case !v.Time.IsFound():
		return f.m.Stamps.afterPreexisting(v)
	}
	return crdt.Version{Time: v.Time.Next(), Member: f.m.member}
}

// publish gives cur the version v, and sends it to all members.
func (f *Preexisting) publish(cur crdt.Entry, v crdt.Version, now int64) {
	m := f.m
	adopted := cur.Version.Member != f.m.member
	cur.Version = v
	slot, won, _ := m.mergeChange(cur, now) // The only error is a wrong size, and cur comes from the store.
	if won {
		m.FirstRead.prevailed(slot, cur)
		// If the element was replicated from another host, its timer is stopped. As the new owner,
		// this host must start it.
		m.changed(slot, "")
		if adopted && m.options.movesTimers() {
			m.out.used(slot, true)
		}
	}
}

// predates reports whether an entry is from before this agent began to watch the kernel map.
func (f *Preexisting) predates(e crdt.Entry) bool {
	start, found := f.m.Stamps.importTime.FoundAt()
	return found && e.Version.Time.Wall < start+int64(time.Second) // start is rounded down to a second.
}

// startedWith reports whether the element of cur, the entry in slot, pre-existed on this host.
func (f *Preexisting) startedWith(slot crdt.Slot, cur crdt.Entry) bool {
	m := f.m
	if !cur.Version.Time.IsPreexisting() || cur.Deleted {
		return false
	}
	foundHere := cur.Version.Member == m.member || m.keys.alsoPreexisting(slot)
	return foundHere && m.options.Updates == FateSpread
}

// defends reports whether this host insists on its element when another host sends a different
// value or a delete. It does if the element pre-existed here and is still in the kernel map, unless
// a stopped timer shows that it was replicated from elsewhere.
func (f *Preexisting) defends(slot crdt.Slot, cur crdt.Entry) bool {
	return f.startedWith(slot, cur) && f.m.keys.prior(slot) != absence && !f.isCopy(slot)
}

// holdsAgainst reports whether this host has an element of its own under key, so that a connection
// of the given member must not use it as a dependent. The element pre-existed or was written here,
// and its entry does not name that member.
func (f *Preexisting) holdsAgainst(key []byte, member string) bool {
	slot, known := f.m.Store.Find(key)
	e, _ := f.m.Store.At(slot)
	live := known && !e.Deleted
	if !live || e.Version.Member == member {
		return false
	}
	return f.defends(slot, e) || f.m.Conns.Owners.owns(e)
}

// changed is called when the entry in a slot has changed. If the new entry is a tombstone, or stems
// from a write or a use, it clears the flag that says that the key pre-existed both on this host
// and on another one.
func (f *Preexisting) changed(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		e, _ := f.m.Store.At(slot)
		f.m.keys.setAlsoPreexisting(slot, e.Version.Time.IsPreexisting() && !e.Deleted)
	}
}

// deleted notes that a program has deleted an element whose entry stays. If the key pre-existed both
// here and on the host of the entry's owner, this host accepts the owner's delete from then on.
func (f *Preexisting) deleted(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		f.m.keys.setAlsoPreexisting(slot, false)
		f.m.keys.saved.restate(slot)
		f.m.Conns.Overrides.unreported.Shared++
	}
}

// Changing reports whether programs of this host have changed the map since the agent started.
func (f *Preexisting) Changing() bool { return f.m.Counters.Local+f.m.Counters.Refreshed > 0 }

// reconsider schedules a lookup of each pre-existing element that a program has removed or changed
// on standby. The takeover would restore such an element from its entry. With the lookup, the
// program's change is replicated instead.
func (f *Preexisting) reconsider(now int64) {
	m := f.m
	found := f.version()
	for slot := range m.keys.all() {
		if e, _ := m.Store.At(slot); m.keys.pending(slot) && e.Version == found && !e.Deleted {
			m.keys.synced(slot)
			m.Unsettled.add(e.Key, now)
		}
	}
}
