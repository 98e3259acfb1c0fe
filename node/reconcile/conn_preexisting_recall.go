package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Other fields make another store, because the entries of the old one no longer fit. The first scan then finds all elements
// anew, and the old copies on other hosts would rank with their originals. So the writes and deletes of this host keep their times.
// Such a recalled version shows no traffic. It wins over a found element, unless only that element's host carries traffic.
//
// HAZARD: the change also gives keys another form, or a tombstone is forgotten before the last host has changed. The rules of
// found.go then decide.

// recalledBit marks a recalled version in its logical time.
const recalledBit = 1 << 24

func isRecalled(v crdt.Version) bool { return v.Time.Logical&recalledBit != 0 && !isPreexisting(v) }

// recalled is an entry of the old store, without its key and value.
type recalled struct {
	time         crdt.Timestamp
	own, deleted bool
}

// Recall takes an entry that the same kernel map had with other fields. Call it before the first scan. It keeps no memory of e.
func (f *Preexisting) Recall(e crdt.Entry) {
	o, own := &f.m.options, e.Version.Member == f.m.member
	switch {
	case isPreexisting(e.Version):
	case !own && (!e.Deleted || Dropped(e) || o.SendOnly): // an element under an applied tombstone is this host's write
	case o.Expire > 0: // an old time could end an element whose use the old fields did not show
	case !e.Deleted && o.movesTimers(): // the timers show the owner
	default:
		if f.recalled == nil {
			f.recalled = make(map[string]recalled)
		}
		f.recalled[string(e.Key)] = recalled{e.Version.Time, own, e.Deleted}
	}
}

// versionOf returns the version of an element that the store does not know. A program may have changed it since the recalled
// entry, so that version is two steps later, as in Map.Keep. The connections of a standby have moved.
func (f *Preexisting) versionOf(key []byte) crdt.Version {
	if r, known := f.recalled[string(key)]; known && (r.deleted || !f.m.Standby.Idle()) {
		t := r.time.Next().Next()
		t.Logical |= recalledBit
		return crdt.Version{Time: t, Member: f.m.member}
	}
	return f.m.Stamps.imported()
}

// endRecall restores this member's tombstones of the keys that the first scan has not read. The active host of a pair
// restores all: it has deleted in the name of a standby that changed its fields first.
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
