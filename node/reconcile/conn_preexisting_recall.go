package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// If the configuration changes a map's fields, the map gets a new store, because the old entries no longer fit. The first scan
// then takes all elements for pre-existing, and the old copies on other hosts would rank with their originals. So the writes
// and deletes of this host retain their times from the old store. Such a recalled version shows no traffic. It wins over a
// pre-existing element, unless only that element's host carries traffic.
//
// HAZARD: the change also gives keys another form, or a tombstone is collected before the last host has changed. The rules of
// conn_preexisting.go then decide.

// recalledBit marks a recalled version in its logical time.
const recalledBit = 1 << 24

func isRecalled(v crdt.Version) bool { return v.Time.Logical&recalledBit != 0 && !isPreexisting(v) }

// recalled is what is remembered of an entry from before a change of the fields.
type recalled struct {
	time         crdt.Timestamp
	own, deleted bool
}

// Recall takes an entry that the same kernel map had before its fields changed. Call it before the first scan. It does not
// retain the memory of e.
func (f *Preexisting) Recall(e crdt.Entry) {
	o, own := &f.m.options, e.Version.Member == f.m.member
	switch {
	case isPreexisting(e.Version):
	case !own && (!e.Deleted || Dropped(e) || o.SendOnly): // Another member's applied tombstone is recalled: an element under it is this host's write.
	case o.Expire > 0: // An old time could expire an element whose use the old fields did not show.
	case !e.Deleted && o.movesTimers(): // the timers show the owner
	default:
		if f.recalled == nil {
			f.recalled = make(map[string]recalled)
		}
		f.recalled[string(e.Key)] = recalled{e.Version.Time, own, e.Deleted}
	}
}

// versionOf returns the version of an element for which the store has no entry. A program may have changed the element since
// its recalled entry, so the version is two logical steps later, as in Conns.Keep. A standby recalls no live entry, because its
// connections have moved.
func (f *Preexisting) versionOf(key []byte) crdt.Version {
	if r, known := f.recalled[string(key)]; known && (r.deleted || !f.m.Standby.Idle()) {
		t := r.time.Next().Next()
		t.Logical |= recalledBit
		return crdt.Version{Time: t, Member: f.m.member}
	}
	return f.m.Stamps.imported()
}

// endRecall restores this member's recalled tombstones for the keys that the first scan has not read. The active host of a pair
// restores those of all members: it has deleted in the name of a standby that changed its fields first.
func (f *Preexisting) endRecall() {
	m := f.m
	active := m.options.Pair && m.Standby.alone()
	for key, r := range f.recalled {
		if _, known := m.Store.Find([]byte(key)); known || !r.deleted || !r.own && !active || !m.options.sendsAll() {
			continue
		}
		// The only error is another size of the keys.
		if slot, won, _ := m.Store.Merge(crdt.Entry{Key: []byte(key), Deleted: true, Version: crdt.Version{Time: r.time, Member: m.member}}); won {
			m.out.Save = append(m.out.Save, slot)
		}
	}
	f.recalled = nil
}
