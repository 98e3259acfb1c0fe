package restore

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
	content engine.Fingerprint
	version crdt.Version
}

// IsBehind reports whether the first scan is still to correct a saved state that is behind.
func (s *Start) IsBehind() bool { return s.restored != nil && s.restored.behind != nil }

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
func (s *Start) noteUndated(seen *engine.Sighting) {
	m, u := s.m, seen.Unsettled
	if m.Phase != policy.Resuming || engine.Note[undated](u) != nil {
		return
	}
	slot, known, kernel := seen.Slot, seen.Known, seen.Content
	showsUse := m.Values.Steady != nil || m.Options.Refresh > 0
	var v crdt.Version
	switch {
	case s.IsBehind() && known:
		v = s.versionIfBehind(m.Store.VersionAt(slot), kernel)
	case s.IsBehind(), s.restored.watched == 0, showsUse, !m.Options.KeepsDeletes():
		return
	case known && m.Keys.HadEntry(slot):
		v = m.VersionOfUnseen(max(s.restored.watched, m.Store.VersionAt(slot).Time.MadeAt()))
	default:
		v = m.VersionOfUnseen(s.restored.watched)
	}
	*engine.MakeNote[undated](u) = undated{m.Values.Fingerprint(kernel), v}
	s.undated = append(s.undated, u)
}

// versionIfBehind returns the version of an element that differs from a saved entry that may be outdated.
func (s *Start) versionIfBehind(saved crdt.Version, kernel engine.Content) crdt.Version {
	m := s.m
	b := s.restored.behind
	t := crdt.Timestamp{Wall: max(b.completeUntil(m.Member)+1, saved.Time.MadeAt())}
	if m.Options.Refresh > 0 && kernel.Present {
		// Give the change the time of the element's last packet, so that an element in use does not
		// expire early. Subtract Options.Refresh, so that an element that was merely replicated
		// here loses to the owner's entry.
		if packet := m.Values.Latest(kernel.Value) - int64(m.Options.Refresh); packet <= b.Now {
			t.Wall = max(t.Wall, packet)
		}
	}
	if t.Compare(saved.Time) <= 0 {
		t = saved.Time.Next()
	}
	return crdt.Version{Time: t, Member: m.Member}
}

// backdate gives a change that a lookup has read the earlier version that noteUndated has set, if any.
func (s *Start) backdate(c *engine.Change) {
	seen := c.Sighting
	s.noteUndated(seen) // A record from before this run can cause a lookup before the first scan has read the key.
	d := engine.Note[undated](seen.Unsettled)
	stillUndated := d != nil && seen.Unsettled.Touched == 0 && d.content == s.m.Values.Fingerprint(seen.Content)
	if stillUndated && d.version.Compare(c.Version) < 0 {
		c.Version = d.version
	}
}

// MayBackdate reports whether a change may still get a version from before this run. This member must
// not promise a later time meanwhile, or other members could take a new key for deleted.
func (s *Start) MayBackdate() bool {
	s.undated = slices.DeleteFunc(s.undated, (*engine.UnsettledKey).IsSettled)
	if len(s.undated) == 0 {
		s.undated = nil
	}
	return s.undated != nil
}
