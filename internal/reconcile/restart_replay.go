package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The capture is the BPF programs and the ring buffer that report each change of a map as a record.
// If it is pinned, it outlives the agent, and keeps each record until its change is on disk. So a
// run begins with records of the time before it, and gets all of them before its first scan.
//
// Most of these changes were made while no agent ran. They are newer than the saved entries, like
// any change that follows a write. The other records are replayed: the earlier run may have saved
// their change already, or written an entry over it. It is unknown when that run wrote which key.
// So the later timestamp wins, as it does between two hosts, and a lookup shows whether the kernel
// map must be written. A second replay of a record changes nothing.

// ExpectReplay announces that a pinned ring buffer has records of changes from before this run,
// which began at the boot time now. Call it after Open. It reports whether the Map needs
// these records before its first scan.
func (m *Map) ExpectReplay(now int64) bool {
	if m.restored.stayed() {
		m.restored.began = now
		m.restored.written = make(map[crdt.Slot][]fingerprint)
	}
	return m.restored.stayed()
}

// overrules reports whether a record is from before this run, and may be of a change that the earlier
// policies kept on this host. The first scan then judges the key.
func (r *restored) overrules(c *mapwatch.Change) bool {
	return r != nil && r.otherPolicies && c.Captured <= r.began
}

// replays reports whether the order of a recorded change and the saved entry in slot is unknown.
// That is so if the earlier run may have handled the record already. It is also so if that run may
// have been killed between saving the entry and writing it to the kernel. The record cannot show
// that, but the Standing that was saved with the entry does.
func (m *Map) replays(c *mapwatch.Change, slot crdt.Slot) bool {
	r := m.restored
	replaying := r != nil && r.written != nil
	if !replaying {
		return false
	}
	if c.Inherited {
		return true
	}
	beforeThisRun := c.Captured <= r.began
	return beforeThisRun && r.mayBeUnwritten(slot) && !m.options.SendOnly
}

// replay handles a record that the earlier run may have handled already: it merges the change if it is
// later than the entry, and schedules a lookup of the key. The arguments are those of stampRecord.
func (m *Map) replay(c *mapwatch.Change, slot crdt.Slot, same bool, crossed []fingerprint, wall, now int64) (_ crdt.Slot, won bool) {
	r := m.restored
	got := Content{c.Kind == mapwatch.Updated, c.Value}
	cur, _ := m.Store.At(slot)
	written, seen := r.written[slot]
	if !seen {
		written = append(written, m.Values.fingerprint(contentOf(cur)))
		for _, older := range r.keys.at(slot).Older {
			written = append(written, m.Values.fingerprint(older))
		}
	}
	since := m.keys.recent(slot).since // since is nonzero if the entry stems from an earlier replayed record.
	followsReplayed := since != 0 && c.Captured >= since
	later := wall > cur.Version.Time.Wall || followsReplayed
	if later {
		_, won = m.mergeRecord(c, m.Stamps.ofReplay(got, wall, cur.Version.Time), same, m.before(slot), crossed, now)
	}
	m.Unsettled.again(c.Key, now)
	u := m.Unsettled.add(c.Key, now)
	switch f := m.Values.fingerprint(got); {
	case later:
	case r.mayBeUnwritten(slot) && cur.Version.Member != m.member: // The saved entry may never have reached the kernel map.
		written = append(written, f)
	default: // If the kernel map still holds the recorded change, that change is newer than the entry, whatever the clocks say.
		u.scanned = &scanRead{f, c.Captured}
	}
	r.written[slot] = written
	u.written = written
	u.removedBy[byProgram] = !got.Present
	m.out.Lookup = append(m.out.Lookup, slot)
	return slot, won
}

// ofReplay returns the version of a recorded change that the earlier run may have handled already.
// The version gets the time of the record, as it did in that run. The hybrid clock would return a
// time after all versions of that run, and so make an old change look new.
func (s *Stamps) ofReplay(c Content, wall int64, after crdt.Timestamp) crdt.Version {
	t := crdt.Timestamp{Wall: wall}
	if t.Compare(after) <= 0 {
		t = after.Next()
	}
	if t.Compare(s.watermark) <= 0 {
		return s.ofChange(c, wall, after)
	}
	backdatedDelete := !c.Present && (s.options.connects() || after.IsPreexisting())
	if backdatedDelete {
		return s.ofChange(c, wall, after)
	}
	return crdt.Version{Time: t, Member: s.member}
}
