package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

var errAnotherMap = errors.New("the map was replaced by one of another shape; compare again")

// diffKeys is how many keys the event loop compares in one iteration.
const diffKeys = 1024

// Diff calls fn with each difference between this member's map and another member's, which x queries. Differences come in no
// particular order, and a recent write may differ only because it is still in flight. fn may block. See also node.Node.Diff.
func Diff(ctx context.Context, from Source, x *gossip.Comparison, member string, fn func(status.Difference) error) error {
	d := diff{from: from, fn: fn, p: printer{mapName: from.Name()}}
	var digests []uint64
	if err := from.Read(ctx, func(m Map) error {
		d.shape, digests = m.Shape, m.State.Store.BucketDigests()
		d.whole = m.Incomplete || x.Missing != (gossip.Missing{})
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

// diff is the state of one call of Diff.
type diff struct {
	from  Source
	shape mapwatch.Shape
	fn    func(status.Difference) error
	p     printer
	// whole makes the diff compare even the hash buckets in which both stores are equal. It is set if either member's kernel map
	// is missing entries, which the digests of the stores do not show.
	whole bool
	floor int64    // floor is the wall time up to which the other member has forgotten its tombstones.
	found []differ // found has the differences of the current iteration of the event loop.
}

// differ is one difference. here or there is nil if that member has no entry.
type differ struct{ here, there *policy.Copy }

// bucket compares one hash bucket of the stores: first all entries of the other member, and then the
// entries that only this member has.
func (d *diff) bucket(ctx context.Context, x *gossip.Comparison, member string, bucket int) error {
	left := map[crdt.Slot]bool{} // left has the slots of this member's store that are not compared yet.
	if err := d.from.Read(ctx, func(m Map) error {
		for slot := range m.State.Store.BucketSlots(bucket) {
			left[slot] = true
		}
		return nil
	}); err != nil {
		return err
	}
	for from, more := crdt.Slot(0), true; more; {
		chunk, err := x.Bucket(ctx, bucket, from)
		if err != nil {
			return fmt.Errorf("compare map %s with member %s: %w", d.from.Name(), member, err)
		}
		d.floor, from, more = chunk.Floor, chunk.Next, chunk.More
		for at := 0; at < len(chunk.Entries); at += diffKeys {
			if err := d.step(ctx, func(m Map) { d.theirs(m, &chunk, at, left) }); err != nil {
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
		if err := d.step(ctx, func(m Map) { slots = slots[d.ours(m, slots, bucket):] }); err != nil {
			return err
		}
	}
	return nil
}

// step runs compare on the event loop, and then passes each difference to d.fn on the caller's goroutine.
func (d *diff) step(ctx context.Context, compare func(Map)) error {
	d.found = d.found[:0]
	var kernel hostmap.Map
	if err := d.from.Read(ctx, func(m Map) error {
		if m.Shape.KeyBytes != d.shape.KeyBytes || m.Shape.ValueBytes != d.shape.ValueBytes {
			return errAnotherMap
		}
		kernel, d.p.declared = m.Kernel, m.Declared
		compare(m)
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

// theirs compares up to diffKeys entries of the other member, starting at chunk.Entries[at]. left is the set of local slots that
// are not compared yet, from which theirs removes these keys.
func (d *diff) theirs(m Map, chunk *gossip.BucketChunk, at int, left map[crdt.Slot]bool) {
	for i := at; i < min(at+diffKeys, len(chunk.Entries)); i++ {
		e := chunk.Entries[i]
		there := policy.Copy{Entry: e}
		there.Pending, there.Evicted = chunk.Lacks(i)
		slot, known := m.State.Store.Find(e.Key)
		if !known {
			d.add(m, nil, &there)
			continue
		}
		delete(left, slot)
		ours, _ := m.State.Store.At(slot)
		pending, evicted := m.State.Backlog.Lacks(slot)
		if ours.Compare(e) != 0 || d.whole && (pending || evicted || there.Pending || there.Evicted) {
			here := m.State.Backlog.Copy(slot)
			d.add(m, &here, &there)
		}
	}
}

// ours takes slots whose keys the other member does not have, and records a difference for each. It stops after diffKeys slots or
// chunkBytes, so as not to delay the event loop, and returns the number of slots that it has processed.
func (d *diff) ours(m Map, slots []crdt.Slot, bucket int) int {
	bytes := 0
	for i, slot := range slots {
		if i == diffKeys || i > 0 && bytes > chunkBytes {
			return i
		}
		e, known := m.State.Store.At(slot)
		if !known || crdt.BucketOf(e.Key) != bucket { // The key was removed, and another key may have reused its slot.
			continue
		}
		bytes += len(e.Key) + len(e.Value)
		here := m.State.Backlog.Copy(slot)
		d.add(m, &here, nil)
	}
	return len(slots)
}

// add records a difference, unless neither member has an entry. A tombstone counts as no entry if either
// member has already forgotten the deletes of that time.
func (d *diff) add(m Map, here, there *policy.Copy) {
	floor := max(d.floor, m.State.Store.Progress().Floor())
	none := func(c *policy.Copy) bool { return c == nil || c.Deleted && c.Version.Time.Wall <= floor }
	if !none(here) || !none(there) {
		d.found = append(d.found, differ{here, there})
	}
}

// difference returns the exported form of a difference.
func (p *printer) difference(f differ) status.Difference {
	known := cmp.Or(f.here, f.there)
	key := p.absent(known.Key)
	d := status.Difference{Key: key.Key, KeyText: key.KeyText, Newer: "here"}
	if f.here != nil {
		e := p.passing(*f.here)
		d.Here = &e
	}
	if f.there != nil {
		e := p.passing(*f.there)
		d.There = &e
		if f.here == nil || f.there.Compare(f.here.Entry) > 0 {
			d.Newer = "there"
		} else if f.there.Compare(f.here.Entry) == 0 {
			d.Newer = ""
		}
	}
	return d
}
