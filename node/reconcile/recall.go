package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Other fields make another store, because the entries of the old one no longer fit. The first scan then finds all elements
// anew, and the old copies on other hosts would rank with their originals. So the writes and deletes of this member keep their versions.
//
// HAZARD: the change also gives keys another form, or a tombstone is forgotten before the last host has changed. The rules of
// found.go then decide.

// Recall takes an entry that the same kernel map had with other fields. Call it before the first scan. It keeps no memory of e.
func (f *Found) Recall(e crdt.Entry) {
	// With Expire, the old version could end an element whose use the old fields did not show.
	if e.Version.Member != f.m.member || isFound(e.Version) || f.m.options.Expire > 0 {
		return
	}
	if f.recalled == nil {
		f.recalled = make(map[string]recalled)
	}
	f.recalled[string(e.Key)] = recalled{e.Version.Time, e.Deleted}
}

// recalled is this member's last change of a key.
type recalled struct {
	time    crdt.Timestamp
	deleted bool
}

// versionOf returns the version of an element that the store does not know.
func (f *Found) versionOf(key []byte) crdt.Version {
	if r, known := f.recalled[string(key)]; known && !r.deleted {
		return crdt.Version{Time: r.time, Member: f.m.member}
	}
	return f.m.Stamps.imported()
}

// endRecall restores the tombstones of the keys that the first scan has not read.
func (f *Found) endRecall() {
	m := f.m
	for key, r := range f.recalled {
		if _, known := m.Store.Find([]byte(key)); known || !r.deleted || !m.options.sendsAll() {
			continue
		}
		// The only error is another size of the keys.
		if slot, won, _ := m.Store.Merge(crdt.Entry{Key: []byte(key), Deleted: true, Version: crdt.Version{Time: r.time, Member: m.member}}); won {
			m.out.Save = append(m.out.Save, slot)
		}
	}
	f.recalled = nil
}
