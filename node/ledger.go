package node

import (
	"cmp"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/node/internal/clock"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// ledger is a store that the cluster replicates, and that the state directory saves: the entries of a
// map (binding), or its counts.
type ledger interface {
	name() string
	store() *crdt.Store
	stamps() *engine.Stamps
	replication() *ledgerState
	gossipMap() gossip.Map

	// standing returns what the journal records about an entry and the kernel map, and snapshotStanding
	// what a snapshot does.
	standing(crdt.Slot, crdt.Entry) restore.Standing
	snapshotStanding(crdt.Slot, crdt.Entry) restore.Standing
	loaderNote(crdt.Slot) restore.LoaderNote

	// churns reports whether programs delete so much that tombstones would take most of the memory.
	churns() bool
	// spareLasting lowers a floor so that the lasting tombstones stay. It may read the whole store.
	spareLasting(floor int64) int64
	// keepsTombstone reports whether a tombstone must stay although it is old enough to be collected.
	keepsTombstone(slot crdt.Slot, now int64) bool
}

// ledgerState is what the Node remembers about each ledger.
type ledgerState struct {
	entries string // entries is the name of the entries in the state directory.
	// allowedFloor is the floor that the members and the tombstones' age have last allowed. Lasting
	// tombstones can keep the store's floor lower.
	allowedFloor int64
	// ranBefore means that another member's report has shown an earlier run of this member with the store.
	ranBefore bool
	futures   clock.Futures
}

func (s *ledgerState) replication() *ledgerState { return s }

// ledgers returns the stores of a map.
func (b *binding) ledgers() []ledger {
	if b.counts == nil {
		return []ledger{b}
	}
	return []ledger{b, b.counts}
}

func (b *binding) name() string           { return b.Name }
func (b *binding) store() *crdt.Store     { return b.State.Store }
func (b *binding) stamps() *engine.Stamps { return &b.State.Stamps }

func (b *binding) gossipMap() gossip.Map {
	return gossip.Map{Name: b.Name, Type: typeWithFields(b.Shape.Type, b.fields), KeyBytes: b.Shape.KeyBytes, ValueBytes: b.Shape.ValueBytes, Since: b.since, Outline: b.outline}
}

func (b *binding) standing(slot crdt.Slot, e crdt.Entry) restore.Standing {
	return b.State.Start.JournalStanding(slot, e)
}

func (b *binding) snapshotStanding(slot crdt.Slot, e crdt.Entry) restore.Standing {
	return b.State.Start.SnapshotStanding(slot, e, b.Stage == feature.Live)
}

// loaderNote reads b.State at each call, because a map can begin again during a snapshot.
func (b *binding) loaderNote(slot crdt.Slot) restore.LoaderNote {
	return b.State.Start.Loader.Note(slot)
}

// crowded reports whether the map has too many tombstones to wait for absent members.
func (b *binding) crowded() bool { return b.churns() || b.State.LRU.Cache.Crowded() }

func (b *binding) churns() bool {
	_, tombstones := b.State.Store.Len()
	size := cmp.Or(b.Shape.MaxEntries, b.State.List.Lasting()) // A map that began closed has no size.
	return tombstones > feature.TombstoneLimit(size)
}

func (b *binding) spareLasting(floor int64) int64 {
	lasting := b.State.List.Lasting()
	if lasting == 0 {
		return floor
	}
	return min(floor, max(b.State.Store.FloorKeeping(lasting), b.State.LRU.Cache.DroppedUpTo()))
}

// The tombstone of a connection has the time of its last use, so it can be old before it was even sent.
func (b *binding) keepsTombstone(slot crdt.Slot, now int64) bool {
	return b.State.Backlog.ChangedSince(slot, now-int64(feature.Tick)) || b.State.Busy(slot)
}

func (c *counts) name() string           { return c.of.Name + option.CountsSuffix }
func (c *counts) store() *crdt.Store     { return c.sums.Store }
func (c *counts) stamps() *engine.Stamps { return &c.sums.Stamps }

func (c *counts) gossipMap() gossip.Map {
	return gossip.Map{Name: c.name(), Type: typeWithFields(c.shape.Type, c.of.fields), KeyBytes: c.shape.KeyBytes, ValueBytes: c.shape.ValueBytes, Outline: c.of.outline}
}

// No kernel map gets the entries of counts.
func (*counts) standing(crdt.Slot, crdt.Entry) restore.Standing         { return restore.Standing{} }
func (*counts) snapshotStanding(crdt.Slot, crdt.Entry) restore.Standing { return restore.Standing{} }
func (*counts) loaderNote(crdt.Slot) restore.LoaderNote                 { return restore.NoteNone }
func (*counts) keepsTombstone(crdt.Slot, int64) bool                    { return false }

func (c *counts) churns() bool {
	if c.hasLastingReset() {
		return c.of.churns()
	}
	_, tombstones := c.sums.Store.Len()
	return tombstones > feature.TombstoneLimit(c.shape.MaxEntries)
}

func (c *counts) spareLasting(floor int64) int64 {
	if c.hasLastingReset() {
		return min(floor, c.of.State.Store.Progress().Floor())
	}
	return floor
}

// hasLastingReset reports whether the counts have the reset of one of the map's lasting deletes. The
// reset must last as long, also if the key has been inserted again.
func (c *counts) hasLastingReset() bool {
	list := c.of.State
	return list.List.Lasting() > 0 && c.sums.LastDelete() > list.Store.Progress().Floor()
}
