package detect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// recordsTimeout limits each wait for the records of the kernel hooks.
const recordsTimeout = 3 * time.Second

// Flush blocks until the stores of the selected maps have every change that programs have made so
// far. It scans those maps at full speed, even if another scan is running.
func (sc *Scanner) Flush(ctx context.Context, selected func(*feature.Map) bool) error {
	return sc.flush(ctx, selected, scanFinal, func(*Map) bool { return true })
}

// CatchUp is Flush without the changes in place, for a caller that cannot wait for a scan. It scans
// only the maps that have counters, or whose records may be incomplete. It blocks for
// recordsTimeout at most.
func (sc *Scanner) CatchUp(ctx context.Context, selected func(*feature.Map) bool) error {
	ctx, cancel := context.WithTimeout(ctx, recordsTimeout)
	defer cancel()
	return sc.flush(ctx, selected, scanFinal, func(m *Map) bool {
		mode := sc.Capture.Mode(m.Map)
		hooked := mode == mapwatch.ModeFexit || mode == mapwatch.ModeFentry
		return m.Recovering() || !hooked || m.hasCounters()
	})
}

// flush does the cheapest work first, because ctx may end at any time: it takes the records, and
// then scans the maps from the smallest to the largest.
func (sc *Scanner) flush(ctx context.Context, selected func(*feature.Map) bool, purpose scanPurpose, needsScan func(*Map) bool) error {
	// Late records are no reason to skip the scans, and the last wait reports them.
	_ = sc.awaitRecords(ctx, func() bool { return true })
	var due []*Map
	if err := sc.host.Loop.Call(ctx, func() {
		due = slices.DeleteFunc(sc.withKernel(), func(m *Map) bool { return !selected(m.Map) || !needsScan(m) })
		slices.SortStableFunc(due, func(a, b *Map) int { return cmp.Compare(a.fullWork.Latest(), b.fullWork.Latest()) })
	}); err != nil {
		return err
	}
	var errs []error
	for _, m := range due {
		errs = append(errs, sc.scan(ctx, m, nil, purpose, nil))
	}
	errs = append(errs, sc.awaitRecords(ctx, func() bool { return !sc.unsettled(selected) }))
	return cmp.Or(slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, feature.ErrReplaced) })...)
}

// awaitRecords blocks until all records from before the call have arrived, and done returns true.
func (sc *Scanner) awaitRecords(ctx context.Context, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, recordsTimeout)
	defer cancel()
	target := sc.host.Now()
	return sc.host.Loop.WaitUntil(ctx, func() bool {
		sc.Capture.Barrier()
		return !sc.Capture.Reopening() && sc.Capture.Reached(target) && done()
	})
}

// unsettled reports whether a selected map may have a change that the other members do not know
// yet, because the changed key is unsettled: it still waits for the lookup that shows its value.
func (sc *Scanner) unsettled(selected func(*feature.Map) bool) bool {
	return slices.ContainsFunc(sc.maps, func(m *Map) bool {
		return m.Kernel != nil && selected(m.Map) && m.State.Conns.LastLookups.HidesChanges()
	})
}
