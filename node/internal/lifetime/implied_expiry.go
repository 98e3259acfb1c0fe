package lifetime

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// surveySlots is how many slots of a store a survey reads in one iteration: about a millisecond.
const surveySlots = 4096

// remnants is the feature that follows links for implied expiry, so that the elements of a connection end together. The
// rules are in node/reconcile/remnants.go.
type remnants struct {
	host  feature.Host
	keeps *keeps

	surveying bool
}

func (f *remnants) Subscribe(on *feature.Hooks) {
	on.Saved.Add(func(b *feature.Map, r reconcile.Ready) {
		for _, e := range r.TimedOut {
			f.release(b, e, f.host.Now())
		}
	})
	on.Maintain.Add(f.startSurvey)
}

// release releases what an entry of b refers to, also through other entries.
func (f *remnants) release(b *feature.Map, e crdt.Entry, now int64) {
	for to, key := range f.keeps.referents(b, e) {
		if kept, follow := to.State.Remnants.Release(key, now); follow {
			f.release(to, kept, now)
		}
	}
}

// mark notes what an entry of b that stays refers to, also through other entries.
func (f *remnants) mark(b *feature.Map, e crdt.Entry, began, wall, now int64) {
	for to, key := range f.keeps.referents(b, e) {
		if kept, follow := to.State.Remnants.Refer(key, began, wall, now); follow {
			f.mark(to, kept, began, wall, now)
		}
	}
}

// startSurvey begins a survey if b wants one. A survey serves all maps, and only one runs at a time.
func (f *remnants) startSurvey(ctx context.Context, b *feature.Map, now int64) {
	if f.surveying || !b.State.Remnants.WantsSurvey() {
		return
	}
	var maps []feature.Lease
	for _, b := range f.host.Maps() {
		if b.Kernel != nil {
			maps = append(maps, b.Lease(f.host.Loop.Call))
		}
	}
	f.surveying = true
	f.host.Loop.Go(func() {
		err := f.survey(ctx, maps, now)
		_ = f.host.Loop.Call(ctx, func() {
			if f.surveying = false; err != nil {
				return // the next scan wants another survey
			}
			for _, m := range maps {
				m.Map.State.Remnants.Surveyed(now)
			}
		})
	})
}

// survey marks what the entries of some maps refer to. It runs beside the event loop.
func (f *remnants) survey(ctx context.Context, maps []feature.Lease, began int64) error {
	for _, m := range maps {
		for slot, more := crdt.Slot(0), true; more; {
			err := m.Call(ctx, func() {
				now := f.host.Now()
				wall, slots := f.host.Wall(now), m.Map.State.Store.Slots()
				if len(m.Map.Links) == 0 {
					slots = 0
				}
				for end := min(slot+surveySlots, slots); slot < end; slot++ {
					if e, root := m.Map.State.Remnants.IsRoot(slot, wall, now); root {
						f.mark(m.Map, e, began, wall, now)
					}
				}
				more = slot < slots
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
