package hostmap

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// regroupLimit bounds the elements that Regroup writes, and those that it reads, because the
	// event loop waits meanwhile.
	regroupLimit = 1 << 20
	regroupBatch = 4096
)

var errTooLarge = fmt.Errorf("the new inner maps take more than %d elements", regroupLimit)

// Regroup lets r go on with next in place of old, if both are sets of inner maps and some of those
// stay. It fills the new inner maps, and writes nothing to the others. Only the event loop calls it.
//
// If Regroup returns false, r is unchanged, and next needs a first scan. The error then says why,
// unless no inner map stays.
func Regroup(ctx context.Context, old, next Map, r *reconcile.Map) (bool, error) {
	from, _ := old.(*Copies)
	to, _ := next.(*Copies)
	if from == nil || to == nil {
		return false, nil
	}
	var indexes []int
	for _, one := range from.Watched() {
		indexes = append(indexes, slices.IndexFunc(to.Watched(), func(m mapwatch.Map) bool { return isSameMap(m, one) }))
	}
	var added []Map
	for index, one := range to.shared {
		if !slices.Contains(indexes, index) {
			added = append(added, one)
		}
	}
	entries, _ := r.Store.Len()
	switch {
	case len(added) == len(to.shared):
		return false, nil
	case !slices.EqualFunc(from.into.maps, to.into.maps, isSameMap):
		return false, errors.New("the fallback maps have changed")
	case to.Fields().HasNames() || to.Fields().Numbers() > 0:
		return false, errors.New("the map has counters, or fields that are translated by name")
	case len(to.others) == 0 && entries*len(added) > regroupLimit:
		return false, errTooLarge
	}
	if err := r.CheckRegroup(len(added) > 0); err != nil {
		return false, err
	}
	for _, one := range added {
		if err := fill(ctx, one, r, regroupLimit/len(added)); err != nil {
			return false, fmt.Errorf("fill inner map %s: %w", one.Shape().Target, err)
		}
	}
	r.Regroup(indexes)
	return true, nil
}

func isSameMap(a, b mapwatch.Map) bool { return a.Shape().ID == b.Shape().ID }

// fill makes a new inner map agree with the entries of r. An element without an entry stays, and
// the next scan replicates it. fill gives up if the map has more than limit elements.
func fill(ctx context.Context, m Map, r *reconcile.Map, limit int) error {
	var corrections []mapwatch.Op
	err := m.Scan(ctx, func(keys, _ []byte, n int) error {
		if limit -= n; limit < 0 {
			return errTooLarge
		}
		for key := range slices.Chunk(keys, m.Shape().KeyBytes) {
			if op, needed := r.Correction(key); needed {
				corrections = append(corrections, op)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := applyAll(m, corrections); err != nil {
		return err
	}
	var updates []mapwatch.Op
	for op := range r.FillWrites() {
		updates = append(updates, op)
		if len(updates) < regroupBatch {
			continue
		}
		if err := applyAll(m, updates); err != nil {
			return err
		}
		updates = updates[:0]
	}
	return applyAll(m, updates)
}

// applyAll applies ops to m, and returns the first error.
func applyAll(m Map, ops []mapwatch.Op) error {
	for batch := range slices.Chunk(ops, regroupBatch) {
		m.Apply(batch)
		for _, op := range batch {
			if op.Err != nil {
				return op.Err
			}
		}
	}
	return nil
}
