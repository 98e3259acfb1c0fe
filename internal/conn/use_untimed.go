package conn

import (
	"bytes"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Without time fields, only an element's local fields and counters show a use. The agent's overwrites
// leave the local fields alone, so their snapshot stays valid until a program changes them.
//
// The agent can change an element in two ways, both of which set snapshotAltered. It adds other hosts'
// counts to the counters. And its write inserts the element anew if a cleanup or an eviction has
// removed the element unnoticed. So fields that are as the agent inserts them prove no use then.
//
// HAZARD: the agent's overwrite changes the bytes that decide whether a field is local. The snapshot
// then differs as after a use, so a delete that arrives before the next scan is refused.

// Altered notes that the agent has added to the counters of an element, which the next read must
// not take for a use.
func (u *Uses) Altered(slot crdt.Slot) {
	if seen := u.keys.seen(slot); seen != 0 && u.values.Untimed() {
		u.keys.see(slot, seen|snapshotAltered)
	}
}

// wroteUntimed notes that the agent has written an entry with the given content.
func (u *Uses) wroteUntimed(slot crdt.Slot, entry engine.Content) {
	switch seen := u.keys.seen(slot); {
	case !entry.Present && (!u.array || seen == 0):
		u.keys.see(slot, 0)
	case seen != 0:
		u.keys.see(slot, seen&^snapshotUnpublished|snapshotAltered)
	default:
		inserted := u.values.Hash(u.values.AppendInserted, entry.Value)
		u.keys.see(slot, snapshotOf(inserted)|snapshotAltered)
		u.setCounts(slot, 0)
	}
}

// stampedUntimed notes that a program's write of the content c, made at the boot time at, has got a
// version. That version covers all uses that c shows.
func (u *Uses) stampedUntimed(slot crdt.Slot, c engine.Content, at int64) {
	if !c.Present {
		u.keys.see(slot, 0)
		return
	}
	if u.keys.seen(slot) != 0 {
		u.noteUse(slot, at)
	}
	u.keys.advance(sameSince, slot, max(at, 1))
	u.take(slot, c, 0)
}

func (u *Uses) setCounts(slot crdt.Slot, counts engine.Fingerprint) {
	if u.keys.last(seenCounts, slot) != int64(counts>>1) {
		u.keys.reset(seenCounts, slot)
		u.keys.advance(seenCounts, slot, int64(counts>>1))
	}
}

// changes reports whether the local fields and the counters of an element differ from its snapshot.
// Without a snapshot, or after a change by the agent, they must also differ from what the agent
// inserts for the value entry. A nil entry stands for zeros.
func (u *Uses) changes(slot crdt.Slot, element, entry []byte) (local, counts bool) {
	v := u.values
	seen := u.keys.seen(slot)
	localHash := v.Hash(v.AppendLocal, element)
	countsHash := v.Hash(v.AppendCounts, element)
	local = seen&^snapshotNotes != snapshotOf(localHash)
	counts = seen == 0 || u.keys.last(seenCounts, slot) != int64(countsHash>>1)
	if seen.isExact() {
		return local, counts
	}
	local = local && localHash != v.Hash(v.AppendInserted, entry)
	counts = counts && countsHash != 0 && countsHash != v.Hash(v.AppendCounts, entry)
	return local, counts
}

// isExact reports whether only a program can have changed the element since the snapshot.
func (s snapshot) isExact() bool { return s != 0 && s&snapshotAltered == 0 }

// sawUntimed stores a new snapshot of an element, which a scan has read at the boot time at and the
// wall time wall. It reports whether the element has a use that no version has published yet. e is
// the element's entry, or zero if the two need not agree.
func (u *Uses) sawUntimed(slot crdt.Slot, e crdt.Entry, kernel engine.Content, at, wall int64) bool {
	seen := u.keys.seen(slot)
	local, counts := u.changes(slot, kernel.Value, e.Value)
	mayBeUsed := local || counts
	// This host's own entry has the fields as its programs had left them.
	switch own := e.Version.Member == u.member; {
	case own && !seen.isExact() && bytes.Equal(kernel.Value, e.Value):
		u.keys.advance(sameSince, slot, at-int64(max(e.Version.Time.Age(wall), 0)))
		mayBeUsed = false
	case own && seen == 0:
		mayBeUsed = true
	}
	if mayBeUsed {
		u.keys.advance(sameSince, slot, max(at, 1))
	}

	// A use may have preceded the entry or the counts of a later owner. It must not take the
	// connection back.
	ordered := seen.isExact() || (seen != 0 && !u.options.OneHost)
	unpublished := seen & snapshotUnpublished
	if mayBeUsed && ordered {
		u.noteUse(slot, at)
		unpublished = snapshotUnpublished
	}
	u.take(slot, kernel, unpublished)
	return unpublished != 0
}

// idle returns for how long the reads of an element have shown no use, as of the boot time at.
func (u *Uses) idle(slot crdt.Slot, at int64) time.Duration {
	since := u.keys.last(sameSince, slot)
	if since == 0 { // No program has used the element since this host booted.
		return math.MaxInt64
	}
	return time.Duration(at - since)
}

// revivesUntimed is revives for an element without time fields. An expiry yields to any possible use
// within Options.Expire. A program's delete yields only to a use that no read has shown before.
func (u *Uses) revivesUntimed(slot crdt.Slot, key *engine.UnsettledKey, kernel engine.Content, at int64) bool {
	state := u.values.Fingerprint(kernel)
	if state != heldOf(key) && state != u.keys.Base(slot) {
		return true
	}
	seen := u.keys.seen(slot)
	local, counts := u.changes(slot, kernel.Value, nil)
	mayBeExpiry := u.options.Expire > 0 && !delayOf(key).endedByProgram
	mayBeAgents := seen == 0 || (u.options.OneHost && !seen.isExact())
	switch {
	case mayBeExpiry:
		return local || counts || u.idle(slot, at) < u.options.Expire
	case mayBeAgents:
		// Any counters and initial bytes may have come from other hosts. For example, a cleanup has
		// deleted this host's copy, and a refresh has inserted it anew.
		local, _ = u.changes(slot, kernel.Value, kernel.Value)
		return local
	default:
		return local || counts
	}
}
