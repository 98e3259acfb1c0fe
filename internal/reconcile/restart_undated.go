package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Nobody has seen when a program made a change that the first scan finds. In a list, such a change
// ranks from the start of the downtime, so it loses to each write that another agent has seen since.
// Where times, owners or expiry make an old version delete an element, it gets the present time.
//
// A saved state is behind if the agent went on while its disk stalled. The saved versions are true, but
// a difference between the kernel map and a saved entry is undated: a program may have made it, or the
// agent may have written an entry that never reached the disk. So the difference gets a version that
// wins over the saved entry, and loses to each write that the state may be missing. An element without
// a saved entry gets a pre-existing version instead. An early ordinary version would not do, because
// members refuse a new key that is older than the tombstones they have collected.
//
// HAZARD: a key changes during the stall, and a program changes it again while no agent runs and
// the kernel reports nothing. The first change then wins, if another member has it.

// Behind describes a saved state that lacks the latest changes of the kernel map, because the disk
// had stalled.
type Behind struct {
	Progress crdt.Report // Progress is the replication progress that was saved with the state.
	Now      int64       // Now is the present wall time.
	TookOver bool        // TookOver means that the state was saved before a takeover ended. A missing element is then not a delete.
}

// undated is a difference of unknown age between the kernel map and the saved state. It has the
// element's content, and the latest version that the difference may get.
type undated struct {
	content fingerprint
	version crdt.Version
}

func (r *restored) isBehind() bool { return r != nil && r.behind != nil }

// completeUntil returns the wall time up to which a member's saved state has the writes of all members.
func (b *Behind) completeUntil(member string) int64 {
	for _, mark := range b.Progress.Marks {
		if mark.Member == member {
			return max(mark.Stable, b.Progress.Floor)
		}
	}
	return b.Progress.Floor
}

// WouldExpire reports whether a saved entry is old enough to expire at once. Its element may still
// be in use, because the disk may have missed the entry's later versions. b may be nil.
func (b *Behind) WouldExpire(e crdt.Entry, expire time.Duration) bool {
	return b != nil && !e.Deleted && expire > 0 && e.Version.Time.Age(b.Now) >= expire
}

// noteUndated handles a difference between the kernel map and the saved state, until the first scan
// is over. It sets the latest version that the difference may get. That cannot wait for the lookup
// that confirms the difference, because other members can replace the saved entry meanwhile.
func (m *Map) noteUndated(key []byte, u *unsettledKey, kernel Content) {
	if !m.restored.stayed() || u.undated != nil {
		return
	}
	slot, known := m.Store.Find(key)
	showsUse := m.Values.steady != nil || m.options.Refresh > 0
	var v crdt.Version
	switch {
	case m.restored.isBehind() && known:
		v = m.versionIfBehind(m.Store.VersionAt(slot), kernel)
	case m.restored.isBehind(), m.restored.watched == 0, showsUse, !m.options.keepsDeletes():
		return
	case known && m.keys.hadEntry(slot):
		v = m.Stamps.ofUnseen(max(m.restored.watched, m.Store.VersionAt(slot).Time.MadeAt()))
	default:
		v = m.Stamps.ofUnseen(m.restored.watched)
	}
	u.undated = &undated{m.Values.fingerprint(kernel), v}
	m.Unsettled.undated++
}

// versionIfBehind returns the version of an element that differs from a saved entry that may be outdated.
func (m *Map) versionIfBehind(saved crdt.Version, kernel Content) crdt.Version {
	b := m.restored.behind
	t := crdt.Timestamp{Wall: max(b.completeUntil(m.member)+1, saved.Time.MadeAt())}
	if m.options.Refresh > 0 && kernel.Present {
		// Give the change the time of the element's last packet, so that an element in use does not
		// expire early. Subtract Options.Refresh, so that an element that was merely replicated
		// here loses to the owner's entry.
		if packet := m.Values.latest(kernel.Value) - int64(m.options.Refresh); packet <= b.Now {
			t.Wall = max(t.Wall, packet)
		}
	}
	if t.Compare(saved.Time) <= 0 {
		t = saved.Time.Next()
	}
	return crdt.Version{Time: t, Member: m.member}
}

// backdate returns the version of the change that a lookup has read. That is v, unless the change
// has an unknown age: it then gets the earlier version that noteUndated has set.
func (m *Map) backdate(key []byte, u *unsettledKey, v crdt.Version) crdt.Version {
	// Call noteUndated here, too: a record from before this run can cause a lookup before the first
	// scan has read the key.
	m.noteUndated(key, u, *u.lookup)
	d := u.undated
	stillUndated := d != nil && u.touched == 0 && d.content == m.Values.fingerprint(*u.lookup)
	if stillUndated && d.version.Compare(v) < 0 {
		return d.version
	}
	return v
}
