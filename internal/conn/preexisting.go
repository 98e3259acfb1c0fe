package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
//	preexisting_receive.go   whether a received entry is merged, refused or disputed
//	preexisting_dispute.go   how a dispute ends
//	preexisting_evidence.go  which of two values has the better evidence
//	preexisting_timers.go    what an element's bpf_timer adds to these rules
//	preexisting_recall.go    elements from before a change of the map's fields

// Preexisting decides which host's element wins if hosts had the same key before their agents ran.
type Preexisting struct {
	cs       *Conns
	m        *policy.Map
	watched  int64 // boot time: when the first scan read its last element
	imported bool  // the first scan has found a pre-existing element
	disputes map[crdt.Slot]dispute
	tied     int // how many disputes were tied after the latest Resolve
	// copies is set once an element whose timer was stopped at the first scan has turned out to be
	// another member's write.
	copies      bool
	othersWrite bool // another member has written or used an element
}

// Import makes an entry with a pre-existing version for an element whose age is unknown.
func (f *Preexisting) Import(key []byte, kernel engine.Content) {
	m := f.m
	e := crdt.Entry{Key: key, Value: kernel.Value, Version: f.versionOf(key)}
	e.Version = m.MarkInitial(e)
	slot, won, _ := m.Store.Merge(e) // The only error is a wrong size, which cannot happen here.
	if !won {
		return
	}
	f.cs.start.FirstRead.Imported(slot, e)
	f.imported = true
	f.cs.Stale.had(slot, f.watched)
	m.Save(slot)
	m.Out.Announce(slot)
	if m.Options.Copies {
		m.Level(slot, m.Values.Fingerprint(kernel))
	}
}

// HasImported reports whether the first scan has found elements from before the agent ran.
func (f *Preexisting) HasImported() bool { return f.imported }

// next returns a version of this member that just wins over v. If v marks a pre-existing element,
// so does the result, which therefore still loses to any write since v.
func (f *Preexisting) next(v crdt.Version) crdt.Version {
	switch {
	case !v.Time.IsPreexisting():
		return f.m.Stamps.Version(0, v.Time)
	case !v.Time.IsFound():
		return f.m.AfterPreexisting(v)
	}
	return crdt.Version{Time: v.Time.Next(), Member: f.m.Member}
}

// publish gives cur the version v, which must win over the stored entry, and sends it to all members.
func (f *Preexisting) publish(cur crdt.Entry, v crdt.Version, now int64) {
	m := f.m
	adopted := cur.Version.Member != m.Member
	cur.Version = v
	slot, _ := m.Store.Find(cur.Key)
	f.cs.start.FirstRead.Prevailed(slot, cur)
	_, won, _ := m.Merge(cur, "", now) // The only error is a wrong size, and cur comes from the store.
	// If the element was replicated from another host, its timer is stopped. The new owner must start it.
	if won && adopted && m.Options.MovesTimers() {
		m.Out.Use(slot, true)
	}
}

// predates reports whether an entry is from before this agent began to watch the kernel map.
func (f *Preexisting) predates(e crdt.Entry) bool {
	start, found := f.m.ImportTime.FoundAt()
	return found && e.Version.Time.Wall < start+int64(time.Second) // start is rounded down to a second.
}

// startedWith reports whether the element of cur, the entry in slot, pre-existed on this host.
func (f *Preexisting) startedWith(slot crdt.Slot, cur crdt.Entry) bool {
	m := f.m
	if !cur.Version.Time.IsPreexisting() || cur.Deleted {
		return false
	}
	foundHere := cur.Version.Member == m.Member || f.cs.keys.alsoPreexisting(slot)
	return foundHere && m.Options.Updates == policy.FateSpread
}

// defends reports whether this host insists on its element when another host sends a different
// value or a delete. It does if the element pre-existed here and is still in the kernel map, unless
// a stopped timer shows that it was replicated from elsewhere.
func (f *Preexisting) defends(slot crdt.Slot, cur crdt.Entry) bool {
	return f.startedWith(slot, cur) && f.m.Keys.Base(slot) != engine.Absent && !f.isCopy(slot)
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
	return f.defends(slot, e) || f.cs.Owners.owns(e)
}

// deleted notes that a program has deleted an element whose entry stays. If the key pre-existed both
// here and on the host of the entry's owner, this host accepts the owner's delete from then on.
func (f *Preexisting) deleted(slot crdt.Slot) {
	if f.cs.keys.alsoPreexisting(slot) {
		f.cs.keys.setAlsoPreexisting(slot, false)
		f.m.Resave(slot)
		f.cs.Overrides.unreported.Shared++
	}
}

// Changing reports whether programs of this host have changed the map since the agent started.
func (f *Preexisting) Changing() bool { return f.m.Counters.Local+f.m.Counters.Refreshed > 0 }

// reconsider schedules a lookup of each pre-existing element that a program has removed or changed
// on standby. The takeover would restore such an element from its entry. With the lookup, the
// program's change is replicated instead.
func (f *Preexisting) reconsider(now int64) {
	m := f.m
	found := f.m.ImportVersion()
	for slot := range m.Keys.All() {
		if e, _ := m.Store.At(slot); m.Keys.IsPending(slot) && e.Version == found && !e.Deleted {
			m.Keys.Synced(slot)
			m.Unsettled.Add(e.Key, now)
		}
	}
}
