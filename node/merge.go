package node

import (
	"bytes"
	"errors"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// overlapLimit keeps one iteration from blocking the event loop for long. In a map without options,
// an iteration goes on merging received entries while the kernel writes the earlier ones, and it
// stops after this many entries.
const overlapLimit = 4 * feature.MergeLimit

// merger passes the entries of another member to a store, in one iteration of the event loop.
type merger struct {
	rp        *replicator
	to        ledger
	from      gossip.Sender
	now, wall int64

	left    []crdt.Entry // These entries are not merged yet.
	deleted []crdt.Entry // These tombstones are for the sender, see replica.Merge.
}

// merge is one iteration of replica.Merge. It returns how many of the entries it has handled, and
// the tombstones for the sender.
func (rp *replicator) merge(to ledger, from gossip.Sender, entries []crdt.Entry) (handled int, deleted []crdt.Entry) {
	rp.clock.read()
	now := rp.clock.now()
	// If the wall clock was set back, this member's own stamps may be ahead of it. Entries up to
	// that time are not from the future.
	wall := max(rp.clock.wall(now), to.stamps().Earliest())
	to.store().SetMerging(from.Merging)
	defer to.store().SetMerging(false)
	entries = entries[:min(len(entries), overlapLimit)]
	m := merger{rp: rp, to: to, from: from, now: now, wall: wall, left: entries}
	switch to := to.(type) {
	case *counts:
		m.mergeCounts(to)
		rp.scope.confine(&to.of.Map)
	case *binding:
		m.mergeEntries(to, false)
		rp.scope.confine(&to.Map)
		if to.mayMergeDuringWrites() {
			rp.carryOutMap(to, applyLimit, &m)
		}
	}
	rp.carryOut(applyLimit)
	return len(entries) - len(m.left), m.deleted
}

// mayMergeDuringWrites reports whether a merge concerns only its own key, and needs no kernel map.
func (b *binding) mayMergeDuringWrites() bool {
	return len(b.Hooks.Won) == 0 && b.State.IsPlain() && hostmap.IsPlain(b.Kernel)
}

// next returns the entries that one iteration may merge at once, in chunks for a prefetch.
func (m *merger) next() iter.Seq[[]crdt.Entry] {
	return slices.Chunk(m.left[:min(len(m.left), feature.MergeLimit)], engine.PrefetchKeys)
}

// mergeEntries merges the next entries into a map. During a write to the kernel, it stops at the first
// key that waits, whose memory that write may read.
func (m *merger) mergeEntries(b *binding, duringWrite bool) {
	for some := range m.next() {
		b.State.Prefetch(len(some), func(i int) []byte { return some[i].Key })
		for i := range some {
			if duringWrite && b.State.Waits(some[i].Key) {
				return
			}
			m.mergeEntry(b, &some[i])
			m.left = m.left[1:]
		}
	}
}

func (m *merger) mergeEntry(b *binding, e *crdt.Entry) {
	if !m.observe(e) {
		b.State.Counters.FutureTimes++
		return
	}
	slot, won, err := b.State.Receive(e, m.from.Node, m.from.Joining, m.now)
	if m.needsTombstone(err) {
		m.deleted = append(m.deleted, b.State.Conns.TombstoneFor(*e, m.wall))
	}
	if won {
		for _, f := range b.Hooks.Won {
			f(&b.Map, slot, feature.Origin{From: m.from.Node})
		}
	}
}

// mergeCounts merges the next entries into the counts of a map.
func (m *merger) mergeCounts(c *counts) {
	for some := range m.next() {
		c.sums.Prefetch(len(some), func(i int) []byte { return some[i].Key })
		for i := range some {
			m.mergeShare(c, &some[i])
		}
		m.left = m.left[len(some):]
	}
}

func (m *merger) mergeShare(c *counts, e *crdt.Entry) {
	if !m.observe(e) {
		return
	}
	slot, won, err := c.sums.Receive(*e, m.from.Node)
	if m.needsTombstone(err) {
		m.deleted = append(m.deleted, crdt.Entry{Key: bytes.Clone(e.Key), Version: e.Version, Deleted: true})
	}
	if won && c.arrived != nil {
		c.arrived(slot)
	}
}

// observe passes the time of an entry to the clock, and reports whether the entry may be merged.
// Anti-entropy offers an entry from the future again, until its time has come.
func (m *merger) observe(e *crdt.Entry) bool {
	if m.rp.hlc.Observe(e.Version.Time, m.wall) == nil || m.to.store().Reaches(*e) {
		return true
	}
	m.to.replication().futures.Add(e.Version.Member, m.now, e.Version.Time.Wall)
	return false
}

// needsTombstone reports whether the error of a merge shows that the sender has missed a delete. It
// logs any other error.
func (m *merger) needsTombstone(err error) bool {
	if err == nil {
		return false
	}
	if errors.Is(err, crdt.ErrDeleted) {
		// While entries from the future are refused, a key can be unknown without having been deleted.
		return len(m.to.replication().futures) == 0
	}
	m.rp.log.Warn("refused an entry", "map", m.to.name(), "from", m.from.Node, "error", err)
	return false
}

// overlaps reports whether there are entries to merge during a write to the kernel. Records of
// local changes that wait must come before further entries, see replicator.catchUp. m may be nil.
func (m *merger) overlaps() bool { return m != nil && len(m.left) > 0 && !m.rp.capture.Backlog() }

// mergeDuring runs write, which writes earlier entries to the kernel map of b, on another core.
// Meanwhile it merges the next entries.
func (m *merger) mergeDuring(b *binding, write func()) {
	written := make(chan struct{})
	go func() {
		defer close(written)
		write()
	}()
	m.mergeEntries(b, true)
	<-written
}
