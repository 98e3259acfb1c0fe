package detect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// flushTimeout limits how long Flush blocks.
const flushTimeout = 3 * time.Second

// Flush blocks until the stores of the selected maps have every change that programs have made so
// far, or for flushTimeout at most. It waits for the records of the kernel hooks, and scans the
// maps whose records may be incomplete.
func (sc *Scanner) Flush(ctx context.Context, selected func(*feature.Map) bool) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := sc.host.Loop.WaitUntil(ctx, func() bool { return !sc.Capture.Reopening() }); err != nil {
		return err
	}
	var due []*Map
	if err := sc.host.Loop.Call(ctx, func() {
		for _, m := range sc.withKernel() {
			mode := sc.Capture.Mode(m.Map)
			if selected(m.Map) && (m.Lost || m.recovering || mode != mapwatch.ModeFexit && mode != mapwatch.ModeFentry) {
				due = append(due, m)
			}
		}
	}); err != nil {
		return err
	}
	for _, m := range due {
		if err := sc.scan(ctx, m, nil, scanFinal, nil); err != nil && !errors.Is(err, feature.ErrReplaced) {
			return err
		}
	}
	for _, f := range sc.on.Flushing {
		if err := f(ctx, selected); err != nil {
			return err
		}
	}
	target := sc.host.Now()
	return sc.host.Loop.WaitUntil(ctx, func() bool {
		sc.Capture.Barrier()
		return sc.Capture.Reached(target) && !sc.unsettled(selected)
	})
}

// unsettled reports whether a selected map may have a change that the other members do not know
// yet, because the changed key is unsettled: it still waits for the lookup that shows its value.
func (sc *Scanner) unsettled(selected func(*feature.Map) bool) bool {
	return slices.ContainsFunc(sc.maps, func(m *Map) bool {
		return m.Kernel != nil && selected(m.Map) && m.State.Unsettled.HidesChanges()
	})
}

// ScanNow compares a whole kernel map with the store at full speed, even if another scan is
// running. It blocks.
func (sc *Scanner) ScanNow(ctx context.Context, m *Map) error {
	return sc.scan(ctx, m, nil, scanFinal, nil)
}
