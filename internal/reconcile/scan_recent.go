package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Origin says why a key counts as recently inserted, and so is read again between two scans.
type Origin uint8

const (
	Inserted  Origin = iota // A program of this host has added the key.
	Received                // Another member has added the key. On an asymmetric route, the reply packet changes this host's copy.
	Rewritten               // A hook has reported another value, as when a client reuses the port of a closed connection.
	Origins                 // Origins is the number of kinds.
)

// RecentKey is a recently inserted element, which a program may soon change through a pointer,
// where no hook sees it.
type RecentKey struct {
	Slot   crdt.Slot
	Origin Origin
}

// A program often changes a new element through a pointer soon after its insertion, and no hook sees
// that. So the caller reads recently inserted elements again between two scans. A difference only makes
// the key unsettled, as the next scan would. These reads ignore missing elements, and elements that
// were only used. So they delete nothing, and only a program's write makes this host an owner.

// noteRecent adds a key to Ready.Recent, if a change of its element would be replicated.
func (m *Map) noteRecent(slot crdt.Slot, how Origin) {
	heldBack := how == Received && m.Standby.now
	if m.options.Updates == FateSpread && m.restored == nil && !heldBack {
		m.out.Recent = append(m.out.Recent, RecentKey{slot, how})
	}
}

// noteRecentRecord calls noteRecent for a change that a hook has reported. The key is new if the
// store has more live entries than entriesBefore.
func (m *Map) noteRecentRecord(slot crdt.Slot, c Content, entriesBefore int) {
	if entries, _ := m.Store.Len(); entries > entriesBefore {
		m.noteRecent(slot, Inserted)
	} else if c.Present {
		m.noteRecent(slot, Rewritten)
	}
}

// RecentKey returns the key in a slot of Ready.Recent, or nil if its entry is deleted or has not
// been written to the kernel map.
func (m *Map) RecentKey(slot crdt.Slot) []byte {
	e, known := m.Store.At(slot)
	live := known && !e.Deleted
	if live && (!m.keys.waits(slot) || m.Unsettled.find(e.Key) != nil) {
		return e.Key
	}
	return nil
}

// Reread takes what a lookup has just read at the RecentKey of a slot, with one content for each
// CPU. It reports whether that is a change which was not known yet. The key is then due for a
// lookup at once.
func (m *Map) Reread(slot crdt.Slot, kernel []Content, now int64) (changed bool) {
	e, _ := m.Store.At(slot)
	if m.Unsettled.find(e.Key) != nil {
		return false
	}
	for _, c := range kernel {
		if c.Present && decide(m.scanFacts(c, slot, true, false)) == verdictLookup {
			if !m.confirmsAtOnce(e.Key, c, now, nil) {
				m.unsettleScanned(e.Key, c, now, now-lookupDelay)
			}
			return true
		}
	}
	return false
}

// ScannedInserts works like Scanned, but handles only new keys. If the new keys are too many or the
// map is full, it leaves the rest to the next regular scan and returns false. A regular scan limits
// its pace, and sends deletes before new keys (see Scan.DeletesFirst).
func (m *Map) ScannedInserts(keys, values []byte, n int, at, now int64) (all bool) {
	kb := len(keys) / n
	vb := len(values) / n
	entries, _ := m.Store.Len()
	for i := range n {
		key := keys[i*kb:][:kb]
		kernel := Content{true, values[i*vb:][:vb]}
		slot, known := m.Store.Find(key)
		if e, _ := m.Store.At(slot); known && !e.Deleted && m.keys.prior(slot) != absence {
			continue
		}
		if m.Unsettled.find(key) != nil || decide(m.scanFacts(kernel, slot, known, false)) != verdictLookup {
			continue
		}
		pending := m.differing()
		full := !m.Capacity.lru && entries+pending >= m.Capacity.limit
		if pending >= scanAhead || full {
			return false
		}
		if !m.confirmsAtOnce(key, kernel, at, nil) {
			m.unsettleScanned(key, kernel, at, now)
		}
	}
	return true
}
