package conn

import "github.com/mapgossip/mapgossip/crdt"

// If the configuration changes a map's fields, the map gets a new store, because the old entries no
// longer fit. The first scan then takes all elements for pre-existing, so an outdated replica on
// another host would be as good as the original. To prevent that, the writes and deletes of this host
// retain their times from the old store. Such a version is called recalled. It is no sign of present
// traffic. It wins over a pre-existing element, unless only that element's host carries traffic.
//
// HAZARD: the change may also give the keys another form, or a tombstone may be collected before
// the last host is reconfigured. The key then counts as pre-existing, and the rules of
// preexisting.go decide.

// recalled is what is remembered of an entry from before a change of the fields.
type recalled struct {
	time         crdt.Timestamp
	own, deleted bool
}

// recall returns the time of the entry in a slot of the other layout's store, if its element is to keep that age.
func (f *Preexisting) recall(slot crdt.Slot) (_ recalled, keeps bool) {
	o := &f.m.Options
	former := f.cs.start.FirstRead.OtherLayout()
	e, known := former.Store.At(slot)
	own := e.Version.Member == f.m.Member
	switch {
	case !known || e.Version.Time.IsPreexisting():
		// Of other members' entries, remember only the tombstones whose keys the agent has deleted from
		// this kernel map. If the kernel map has such a key again, a program of this host has written it.
	case !own && (!e.Deleted || e.IsDrop() || o.SendOnly || former.Standing(slot).IsUnwritten()):
	case e.Deleted && e.Version.Time.Wall <= former.Store.Progress().Floor():
	case o.Expire > 0: // With the old time, an element could expire although it is in use: the old fields may have hidden the use.
	case !e.Deleted && o.MovesTimers(): // A running timer shows which host owns the element, so the old time is not needed.
	default:
		return recalled{e.Version.Time, own, e.Deleted}, true
	}
	return recalled{}, false
}

// versionOf returns the version of an element for which the store has no entry: a pre-existing
// version, or one based on the time that recall returns. That time is advanced by two
// logical steps, because a program may have changed the element since. A standby uses no remembered
// time of a live entry, because its connections have moved to the other host.
func (f *Preexisting) versionOf(key []byte) crdt.Version {
	former := f.cs.start.FirstRead.OtherLayout()
	if former == nil {
		return f.versionOfImport()
	}
	slot, known := former.Store.Find(key)
	r, keeps := f.recall(slot)
	if !known || !keeps || (!r.deleted && f.m.Standby.Idle()) {
		return f.versionOfImport()
	}
	return crdt.Version{Time: r.time.Recalled(), Member: f.m.Member}
}

// versionOfImport returns the version of an element of which nothing is remembered.
func (f *Preexisting) versionOfImport() crdt.Version {
	m := f.m
	if m.ImportTime.IsFound() {
		return m.ImportVersion()
	}
	return m.Stamps.Version(m.ImportTime.Wall, crdt.Timestamp{}) // The time must be later than what this member has promised.
}

// endRecall puts this member's tombstones from before the reconfiguration of the fields into the
// new store, unless the first scan has found their keys. The active host of a pair does so for the
// tombstones of all members: if the standby was reconfigured first, the active host has meanwhile
// deleted entries in the standby's name.
func (f *Preexisting) endRecall() {
	m := f.m
	former := f.cs.start.FirstRead.OtherLayout()
	if former == nil || !m.Options.SendsAll() {
		return
	}
	active := m.Options.Pair && m.Standby.Alone()
	for formerSlot := range former.Store.Slots() {
		r, keeps := f.recall(formerSlot)
		if !keeps || !r.deleted || (!r.own && !active) {
			continue
		}
		e, _ := former.Store.At(formerSlot)
		if _, known := m.Store.Find(e.Key); known {
			continue
		}
		// Merge fails only if the reconfiguration has changed the size of the keys.
		slot, won, _ := m.Store.Merge(crdt.Entry{Key: e.Key, Deleted: true, Version: crdt.Version{Time: r.time, Member: m.Member}})
		if won {
			m.Save(slot)
		}
	}
}
