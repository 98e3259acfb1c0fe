package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// diffKeys is how many keys the event loop compares in one iteration.
const diffKeys = 1024

// Diff calls fn with each key of which this member and another one have different entries, or
// whose entry one of the two kernel maps lacks.
// If one member has forgotten a tombstone (MapStatus.Floor) that the other still has, that
// is no difference. Diff merges nothing. fn may keep the Difference and may block: the
// event loop does not wait for it, and memory does not grow with the map. Entry.Kernel is nil;
// see Copies.
//
// This is no snapshot of one moment: a recent write may differ because it is still in
// flight. Differences come in no particular order.
//
// Diff returns the error of fn, ErrUnknownMap, ErrUnknownMember, ErrStopped, the cause of
// the end of ctx, or why the member did not answer within 3 s.
func (n *Node) Diff(ctx context.Context, mapName, member string, fn func(Difference) error) error {
	d := diff{n: n, mapName: mapName, fn: fn, p: printer{mapName: mapName}}
	if err := n.maps.withMap(ctx, mapName, func(*binding) error { return nil }); err != nil {
		return err
	}
	if member == n.config.Node {
		return n.unknownMember(member)
	}
	x, found, err := n.cluster.Compare(ctx, mapName, member)
	if !found {
		return n.unknownMember(member)
	}
	if err != nil {
		return fmt.Errorf("compare map %s with member %s: %w", mapName, member, err)
	}
	var digests []uint64
	if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
		d.shape, digests = b.shape, b.state.Store.BucketDigests()
		d.whole = n.health.missing(b) != (gossip.Missing{}) || x.Missing != (gossip.Missing{})
		return nil
	}); err != nil {
		return err
	}
	for bucket := range digests {
		if d.whole || digests[bucket] != x.Digests[bucket] {
			if err := d.bucket(ctx, x, member, bucket); err != nil {
				return err
			}
		}
	}
	return nil
}

// diff is one call of Diff.
type diff struct {
	n       *Node
	mapName string
	shape   mapwatch.Shape
	fn      func(Difference) error
	p       printer
	whole   bool     // a kernel map lacks entries: look at all
	floor   int64    // of the other member
	found   []differ // in this iteration
}

// differ is one difference. here or there is nil if that member has no entry.
type differ struct{ here, there *reconcile.Copy }

// bucket compares one bucket: first all entries of the other member, then those that only
// this member has.
func (d *diff) bucket(ctx context.Context, x *gossip.Comparison, member string, bucket int) error {
	left := map[crdt.Slot]bool{} // of this member's store, not compared yet
	if err := d.n.maps.withMap(ctx, d.mapName, func(b *binding) error {
		for slot := range b.state.Store.BucketSlots(bucket) {
			left[slot] = true
		}
		return nil
	}); err != nil {
		return err
	}
	for from, more := crdt.Slot(0), true; more; {
		chunk, err := x.Bucket(ctx, bucket, from)
		if err != nil {
			return fmt.Errorf("compare map %s with member %s: %w", d.mapName, member, err)
		}
		d.floor, from, more = chunk.Floor, chunk.Next, chunk.More
		for at := 0; at < len(chunk.Entries); at += diffKeys {
			if err := d.step(ctx, func(b *binding) { d.theirs(b, &chunk, at, left) }); err != nil {
				return err
			}
		}
	}
	slots := make([]crdt.Slot, 0, len(left))
	for slot := range left {
		slots = append(slots, slot)
	}
	slices.Sort(slots)
	for len(slots) > 0 {
		if err := d.step(ctx, func(b *binding) { slots = slots[d.ours(b, slots, bucket):] }); err != nil {
			return err
		}
	}
	return nil
}

// step runs compare on the event loop, and then calls fn with what it found.
func (d *diff) step(ctx context.Context, compare func(*binding)) error {
	d.found = d.found[:0]
	var kernel hostmap.Map
	if err := d.n.maps.withMap(ctx, d.mapName, func(b *binding) error {
		if b.shape.KeyBytes != d.shape.KeyBytes || b.shape.ValueBytes != d.shape.ValueBytes {
			return errAnotherMap
		}
		kernel = b.kernel
		compare(b)
		return nil
	}); err != nil {
		return err
	}
	d.p.use(kernel)
	for _, f := range d.found {
		if err := d.fn(d.p.difference(f)); err != nil {
			return err
		}
	}
	return nil
}

// theirs compares up to diffKeys entries of the other member, from chunk.Entries[at] on. It
// removes their slots from left.
func (d *diff) theirs(b *binding, chunk *gossip.BucketChunk, at int, left map[crdt.Slot]bool) {
	for i := at; i < min(at+diffKeys, len(chunk.Entries)); i++ {
		e := chunk.Entries[i]
		there := reconcile.Copy{Entry: e}
		there.Pending, there.Evicted = chunk.Lacks(i)
		slot, known := b.state.Store.Find(e.Key)
		if !known {
			d.add(b, nil, &there)
			continue
		}
		delete(left, slot)
		ours, _ := b.state.Store.At(slot)
		pending, evicted := b.state.Backlog.Lacks(slot)
		if ours.Compare(e) != 0 || d.whole && (pending || evicted || there.Pending || there.Evicted) {
			here := b.state.Backlog.Copy(slot)
			d.add(b, &here, &there)
		}
	}
}

// ours takes slots whose keys the other member does not have. It returns how many it took
// in this iteration.
func (d *diff) ours(b *binding, slots []crdt.Slot, bucket int) int {
	bytes := 0
	for i, slot := range slots {
		if i == diffKeys || i > 0 && bytes > chunkBytes {
			return i
		}
		e, known := b.state.Store.At(slot)
		if !known || crdt.BucketOf(e.Key) != bucket { // the key is gone, and the slot may be another key's
			continue
		}
		bytes += len(e.Key) + len(e.Value)
		here := b.state.Backlog.Copy(slot)
		d.add(b, &here, nil)
	}
	return len(slots)
}

// add notes a difference, unless both sides have nothing. A tombstone that either member
// has forgotten counts as nothing.
func (d *diff) add(b *binding, here, there *reconcile.Copy) {
	floor := max(d.floor, b.state.Store.Progress().Floor())
	none := func(c *reconcile.Copy) bool { return c == nil || c.Deleted && c.Version.Time.Wall <= floor }
	if !none(here) || !none(there) {
		d.found = append(d.found, differ{here, there})
	}
}

// difference returns the exported form of a difference.
func (p *printer) difference(f differ) Difference {
	known := cmp.Or(f.here, f.there)
	key := p.absent(known.Key)
	d := Difference{Key: key.Key, KeyText: key.KeyText, Newer: "here"}
	if f.here != nil {
		e := p.entry(*f.here)
		d.Here = &e
	}
	if f.there != nil {
		e := p.entry(*f.there)
		d.There = &e
		if f.here == nil || f.there.Compare(f.here.Entry) > 0 {
			d.Newer = "there"
		} else if f.there.Compare(f.here.Entry) == 0 {
			d.Newer = ""
		}
	}
	return d
}
