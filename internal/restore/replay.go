package restore

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
func (s *Start) ExpectReplay(now int64) bool {
	if s.m.Phase != policy.Resuming {
		return false
	}
	s.restored.began = now
	s.restored.written = make(map[crdt.Slot][]engine.Fingerprint)
	return true
}

// Overrules reports whether a record is from before this run, and may be of a change that the earlier
// policies kept on this host. The engine must not get it, so that the first scan judges the key.
func (s *Start) Overrules(c *mapwatch.Change) bool {
	r := s.restored
	return r != nil && r.otherPolicies && c.Captured <= r.began
}

// replays reports whether the order of a recorded change and the saved entry in slot is unknown.
// That is so if the earlier run may have handled the record already. It is also so if that run may
// have been killed between saving the entry and writing it to the kernel. The record cannot show
// that, but the Standing that was saved with the entry does.
func (s *Start) replays(c *mapwatch.Change, slot crdt.Slot) bool {
	r := s.restored
	if r.written == nil {
		return false
	}
	if c.Inherited {
		return true
	}
	beforeThisRun := c.Captured <= r.began
	return beforeThisRun && s.MayBeUnwritten(slot) && !s.m.Options.SendOnly
}

// replayed is what stampReplayed has found out about a record.
type replayed struct {
	isLater bool // The change is later than the entry.
	isOwn   bool // The entry was this member's.
}

// stampReplayed discards a change that the earlier run may have handled already, unless it is later than
// the entry.
func (s *Start) stampReplayed(c *engine.Change) (merges bool) {
	m, r := s.m, s.restored
	if !c.Known || !s.replays(&c.Sighting.Record, c.Slot) {
		return true
	}
	if _, isListed := r.written[c.Slot]; !isListed {
		written := []engine.Fingerprint{m.Values.Fingerprint(engine.ContentOf(c.Was))}
		for _, older := range r.keys.at(c.Slot).Older {
			written = append(written, m.Values.Fingerprint(older))
		}
		r.written[c.Slot] = written
	}
	since := m.Keys.History(c.Slot).Since // since is not 0 if the entry stems from an earlier replayed record.
	followsReplayed := since != 0 && c.At >= since
	r.replayed = &replayed{isLater: c.Wall > c.Was.Version.Time.Wall || followsReplayed, isOwn: c.Was.Version.Member == m.Member}
	if r.replayed.isLater {
		s.dateReplayed(c)
	}
	return r.replayed.isLater
}

// dateReplayed gives a change the time of its record, as the earlier run did. The hybrid clock would
// return a time after all versions of that run, and so make an old change look new.
func (s *Start) dateReplayed(c *engine.Change) {
	m := s.m
	c.After = c.Was.Version.Time
	t := crdt.Timestamp{Wall: c.Wall}
	if t.Compare(c.After) <= 0 {
		t = c.After.Next()
	}
	breaksPromise := t.Compare(crdt.Timestamp{Wall: m.Stamps.Earliest()}) <= 0
	isBackdatedDelete := c.Deleted && (m.Options.Connects() || c.After.IsPreexisting())
	if breaksPromise || isBackdatedDelete {
		m.Restamp(c)
		return
	}
	c.Version = crdt.Version{Time: t, Member: m.Member}
}

// lookUpReplayed schedules the lookup that shows whether the kernel map must be written after a replay.
func (s *Start) lookUpReplayed(seen *engine.Sighting) {
	m, r := s.m, s.restored
	result := r.replayed
	r.replayed = nil
	m.Unsettled.Again(seen.Key, seen.Now)
	u := m.Unsettled.Add(seen.Key, seen.Now)
	switch f := m.Values.Fingerprint(seen.Content); {
	case result.isLater:
	case s.MayBeUnwritten(seen.Slot) && !result.isOwn: // The saved entry may never have reached the kernel map.
		r.written[seen.Slot] = append(r.written[seen.Slot], f)
	default: // If the kernel map still holds the recorded change, that change is newer than the entry, whatever the clocks say.
		u.Read, u.ReadAt = f, seen.At
	}
	u.Bases = r.written[seen.Slot]
	u.Removed.ByProgram = !seen.Present
	m.Check(seen.Slot)
}
