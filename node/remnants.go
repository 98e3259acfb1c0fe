package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// surveySlots is how many slots of a store a survey reads in one iteration: about a millisecond.
const surveySlots = 4096

// remnants is the feature that follows links for implied expiry, so that the elements of a connection end together. The
// rules are in node/reconcile/remnants.go.
type remnants struct {
	loop  *loop.Loop
	view  mapView
	keeps *keeps

	surveying bool
}

func (f *remnants) subscribe(on *hooks) {
	on.saved.add(func(b *binding, r reconcile.Ready) {
		for _, e := range r.TimedOut {
			f.release(b, e, f.view.now())
		}
	})
	on.maintain.add(f.startSurvey)
}

// release releases what an entry of b refers to, also through other entries.
func (f *remnants) release(b *binding, e crdt.Entry, now int64) {
	for to, key := range f.keeps.referents(b, e) {
		if kept, follow := to.state.Remnants.Release(key, now); follow {
			f.release(to, kept, now)
		}
	}
}

// mark notes what an entry of b that stays refers to, also through other entries.
func (f *remnants) mark(b *binding, e crdt.Entry, began, wall, now int64) {
	for to, key := range f.keeps.referents(b, e) {
		if kept, follow := to.state.Remnants.Refer(key, began, wall, now); follow {
			f.mark(to, kept, began, wall, now)
		}
	}
}

// startSurvey begins a survey if b wants one. A survey serves all maps, and only one runs at a time.
func (f *remnants) startSurvey(ctx context.Context, b *binding, now int64) {
	if f.surveying || !b.state.Remnants.WantsSurvey() {
		return
	}
	var maps []lease
	for _, b := range f.view.maps() {
		if b.kernel != nil {
			maps = append(maps, b.lease(f.loop.Call))
		}
	}
	f.surveying = true
	f.loop.Go(func() {
		err := f.survey(ctx, maps, now)
		_ = f.loop.Call(ctx, func() {
			if f.surveying = false; err != nil {
				return // the next scan wants another survey
			}
			for _, m := range maps {
				m.b.state.Remnants.Surveyed(now)
			}
		})
	})
}

// survey marks what the entries of some maps refer to. It runs beside the event loop.
func (f *remnants) survey(ctx context.Context, maps []lease, began int64) error {
	for _, m := range maps {
		for slot, more := crdt.Slot(0), true; more; {
			err := m.call(ctx, func() {
				now := f.view.now()
				wall, slots := f.view.wall(now), m.b.state.Store.Slots()
				if len(m.b.Links) == 0 {
					slots = 0
				}
				for end := min(slot+surveySlots, slots); slot < end; slot++ {
					if e, root := m.b.state.Remnants.IsRoot(slot, wall, now); root {
						f.mark(m.b, e, began, wall, now)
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
