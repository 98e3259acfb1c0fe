package node

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// overlapLimit keeps one iteration from blocking the event loop for long. In a map without options,
// an iteration goes on merging received entries while the kernel writes the earlier ones, and it
// stops after this many entries.
const overlapLimit = 4 * feature.MergeLimit

// merger passes the entries of another member to a map, in one iteration of the event loop.
type merger struct {
	rp        *replicator
	b         *binding
	from      gossip.Sender
	now, wall int64

	left    []crdt.Entry // These entries are not merged yet.
	deleted []crdt.Entry // These tombstones are for the sender, see replica.Merge.
}

// merge is one iteration of replica.Merge. It returns how many of the entries it has handled, and
// the tombstones for the sender.
func (rp *replicator) merge(b *binding, from gossip.Sender, entries []crdt.Entry) (handled int, deleted []crdt.Entry) {
	rp.clock.read()
	now := rp.clock.now()
	// If the wall clock was set back, this member's own stamps may be ahead of it. Entries up to
	// that time are not from the future.
	wall := max(rp.clock.wall(now), b.State.Stamps.Watermark())
	b.State.Store.SetMerging(from.Merging)
	defer b.State.Store.SetMerging(false)
	entries = entries[:min(len(entries), overlapLimit)]
	first := min(len(entries), feature.MergeLimit)
	m := merger{rp: rp, b: b, from: from, now: now, wall: wall, left: entries[first:]}
	for some := range slices.Chunk(entries[:first], reconcile.PrefetchKeys) {
		for i := m.mergePlain(some); i < len(some); i++ {
			m.mergeOne(&some[i])
		}
	}
	rp.scope.confine(&b.Map)
	if b.takesShortcuts() && hostmap.IsPlain(b.Kernel) {
		rp.carryOutMap(b, applyLimit, &m)
	}
	rp.carryOut(applyLimit)
	return len(entries) - len(m.left), m.deleted
}

// takesShortcuts reports whether the map may use the shortcuts for batches: it is plain, and no
// feature needs a call for each key.
func (b *binding) takesShortcuts() bool {
	return len(b.Hooks.Won)+len(b.Hooks.Deleting) == 0 && b.State.IsPlain()
}

// mergePlain prefetches at most reconcile.PrefetchKeys entries, and merges them by the shortcut
// until one needs mergeOne. It returns how many it has merged.
func (m *merger) mergePlain(entries []crdt.Entry) int {
	m.b.State.Prefetch(len(entries), func(i int) []byte { return entries[i].Key })
	if !m.b.takesShortcuts() {
		return 0
	}
	return m.b.State.ReceivePlain(entries, m.from.Node, m.from.Joining, m.wall)
}

// mergeOne merges any entry.
func (m *merger) mergeOne(e *crdt.Entry) {
	b := m.b
	if err := m.rp.hlc.Observe(e.Version.Time, m.wall); err != nil && !b.State.Store.Reaches(*e) {
		// Anti-entropy offers the entry again, until its time has come.
		b.State.Counters.FutureTimes++
		b.futures.Add(e.Version.Member, m.now, e.Version.Time.Wall)
		return
	}
	slot, won, err := b.State.Receive(*e, m.from.Node, m.from.Joining, m.now)
	switch {
	case errors.Is(err, crdt.ErrDeleted):
		if len(b.futures) == 0 { // While entries from the future are refused, a key can be unknown without having been deleted.
			m.deleted = append(m.deleted, b.State.LRU.TombstoneFor(*e, m.wall))
		}
	case err != nil:
		m.rp.log.Warn("refused an entry", "map", b.Name, "from", m.from.Node, "error", err)
	case won:
		for _, f := range b.Hooks.Won {
			f(&b.Map, slot, feature.Origin{From: m.from.Node})
		}
	}
}

// overlaps reports whether there are entries to merge during a write to the kernel. Records of
// local changes that wait must come before further entries, see replicator.catchUp. m may be nil.
func (m *merger) overlaps() bool { return m != nil && len(m.left) > 0 && !m.rp.capture.Backlog() }

// mergeDuring runs write, which writes earlier entries to the kernel map, on another core.
// Meanwhile it merges the next entries, up to the first one that is in doubt.
func (m *merger) mergeDuring(write func()) {
	written := make(chan struct{})
	go func() {
		defer close(written)
		write()
	}()
	for some := range slices.Chunk(m.left[:min(len(m.left), feature.MergeLimit)], reconcile.PrefetchKeys) {
		n := m.mergePlain(some)
		m.left = m.left[n:]
		if n < len(some) {
			break
		}
	}
	<-written
}
