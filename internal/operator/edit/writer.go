package edit

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// writer writes a checked list, one chunk in each iteration of the event loop.
type writer struct {
	*Map
	list     *list
	progress func(Report)
	// onlyRenews leaves out each write that would change the content of the map.
	onlyRenews bool

	report  Report
	written []crdt.Slot // written holds the entries of the current iteration.
	err     error
}

// deleteUnlisted deletes the entries whose keys the list lacks.
func (w *writer) deleteUnlisted(ctx context.Context) error {
	return w.eachUnlisted(ctx, func(it Iteration, key []byte) { w.writeKey(it, bytes.Clone(key), nil) })
}

// eachUnlisted calls f on the event loop for each live entry whose key the list lacks.
func (w *writer) eachUnlisted(ctx context.Context, f func(it Iteration, key []byte)) error {
	var slots crdt.Slot // The count is read once, so the walk ends even while programs add entries.
	if err := w.Call(ctx, func(it Iteration) { slots = it.State.Store.Slots() }); err != nil {
		return err
	}
	return w.each(ctx, int(slots), func(it Iteration, slot int) {
		if e, known := it.State.Store.At(crdt.Slot(slot)); known && !e.Deleted && !w.list.has(e.Key) {
			f(it, e.Key)
		}
	})
}

// renewBatch renews the keys of a refused list that has filled up. It leaves those within wide
// prefixes to renewRest, which would otherwise count them again.
func (w *writer) renewBatch(ctx context.Context) error {
	l := w.list
	return w.each(ctx, l.len(), func(it Iteration, i int) {
		if len(l.wide.set) == 0 || !l.inWide(w.Format.Fields.ShowKey(l.key(i))) {
			l.prefetch(it.State, i)
			w.writeKey(it, l.key(i), l.valueAt(i))
		}
	})
}

// renewRest ends the renewal of a refused list. It renews the keys that the list still holds, and
// the other entries within its wide prefixes.
func (w *writer) renewRest(ctx context.Context) error {
	l := w.list
	var covered []byte
	if l.refused && len(l.wide.set) > 0 {
		if err := w.eachUnlisted(ctx, func(_ Iteration, key []byte) {
			key = w.Format.Fields.ShowKey(key)
			if l.inWide(key) {
				covered = append(covered, key...)
			}
		}); err != nil {
			return err
		}
	}
	for key := range slices.Chunk(covered, w.Format.Shape.KeyBytes) {
		if l.len() >= w.Format.Capacity {
			if err := w.writeListed(ctx); err != nil {
				return err
			}
			l.clear()
		}
		_ = l.addHost(key, l.wide.value, 0) // Only the list's first error is reported.
	}
	return w.writeListed(ctx)
}

func (w *writer) writeListed(ctx context.Context) error {
	return w.each(ctx, w.list.len(), func(it Iteration, i int) {
		w.list.prefetch(it.State, i)
		if version, keeps := w.list.versions[i]; keeps {
			w.restoreKey(it, w.list.key(i), w.list.valueAt(i), version)
			return
		}
		w.writeKey(it, w.list.key(i), w.list.valueAt(i))
	})
}

// each calls f on the event loop with the numbers below n. After each chunk, it carries the writes
// out and releases the event loop.
func (w *writer) each(ctx context.Context, n int, f func(it Iteration, i int)) error {
	for first := 0; first < n; first += chunkKeys {
		if ctx.Err() != nil { // Call may succeed even though ctx is done.
			return context.Cause(ctx)
		}
		err := w.Call(ctx, func(it Iteration) {
			w.written = w.written[:0]
			for i := first; i < min(first+chunkKeys, n); i++ {
				f(it, i)
			}
			it.CarryOut()
			for _, slot := range w.written {
				if pending, _ := it.State.Backlog.Lacks(slot); pending {
					w.report.Pending++
				}
			}
		})
		if err = cmp.Or(err, w.err); err != nil {
			return err
		}
		if w.progress != nil {
			w.progress(w.report)
		}
	}
	return nil
}

// writeKey writes one key, and counts the effect. A nil value is a delete.
func (w *writer) writeKey(it Iteration, key, value []byte) { w.writeAs(it, key, value, crdt.Version{}) }

// writeAs is writeKey with a version. The zero value stands for a new one.
func (w *writer) writeAs(it Iteration, key, value []byte, version crdt.Version) {
	c := w.list.contentOf(value)
	numbers := w.list.numbers(value)
	if w.onlyRenews {
		numbers = nil
	}
	note := func(effect reconcile.Effect) {
		if numbers != nil {
			effect = w.list.effectOnElement(effect, it.Counts.Sum(key), numbers)
		}
		count(&w.report, effect)
	}
	if w.report.DryRun {
		note(it.State.PreviewEdit(key, c))
		return
	}
	if w.onlyRenews && it.State.PreviewEdit(key, c) != reconcile.EffectRenewed {
		return
	}
	slot, effect, err := editAs(it, key, c, version)
	if err != nil {
		w.err = err
		return
	}
	note(effect)
	if numbers != nil {
		it.Counts.Set(key, numbers, it.Wall)
	}
	w.written = append(w.written, slot)
}

func editAs(it Iteration, key []byte, c engine.Content, version crdt.Version) (crdt.Slot, reconcile.Effect, error) {
	if version == (crdt.Version{}) {
		return it.State.Edit(key, c, it.Wall, it.Now)
	}
	return it.State.EditAs(key, c, version, it.Now)
}
