package node

import (
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// removed is the feature that looks for connections that began just before the agent deleted an element that they keep. The
// rules are in node/reconcile/removed.go.
type removed struct {
	view      mapView
	watermark func(*binding) int64 // boot: the agent has read all inserts from before then
	hurry     func(b *binding, changedBefore int64)

	settled int64 // boot: the keepers' least watermark of a tick ago, so the lookups that followed are over, too
}

func (f *removed) subscribe(on *hooks) {
	on.executed.add(f.readKeepers)
	on.needsBarrier.add(func(b *binding) bool { return b.state.Removed.Len() > 0 })
	on.tick.add(f.forget)
}

// readKeepers shortens the time for which a new connection lacks an element of b.
func (f *removed) readKeepers(b *binding, r reconcile.Ready) {
	if len(r.Write) == 0 || b.state.Removed.Len() == 0 {
		return
	}
	for _, keeper := range f.view.maps() {
		if keeper.KeepsMap(b.Name) {
			f.hurry(keeper, b.state.Removed.Latest())
		}
	}
}

func (f *removed) forget(now int64) {
	read := now
	for _, b := range f.view.maps() {
		if b.state.Removed.Forget(f.settled); len(b.Links) > 0 && b.kernel != nil {
			read = min(read, f.watermark(b))
		}
	}
	f.settled = read
}
