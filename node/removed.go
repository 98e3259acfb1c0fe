package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// removed is the feature that looks for connections that began just before the agent deleted an element that they keep. The
// rules are in node/reconcile/removed.go.
type removed struct {
	view      mapView
	watermark func(*binding) int64 // boot: the agent has read all inserts from before then
	hurry     func(b *binding, until int64)
}

func (f *removed) subscribe(on *hooks) {
	on.needsBarrier.add(func(b *binding) bool { return b.state.Removed.Len() > 0 })
	on.executed.add(func(b *binding, _ reconcile.Ready) {
		f.eachKeeper(b, func(keeper *binding) { f.hurry(keeper, b.state.Removed.Latest()) })
	})
	on.executed.add(f.followDeletes)
	on.checked.add(func(b *binding) {
		read := f.view.now()
		f.eachKeeper(b, func(keeper *binding) { read = min(read, f.watermark(keeper)) })
		b.state.Removed.Forget(read)
	})
}

// followDeletes scans the keepers of a map early if a scan has found deletes in that map. The program has deleted their keepers, too,
// and other hosts have half of each connection until the agent notices that.
func (f *removed) followDeletes(b *binding, r reconcile.Ready) {
	deleted := func(slot crdt.Slot) bool { e, _ := b.state.Store.At(slot); return e.Deleted }
	if b.IdleTimeout == 0 || !slices.ContainsFunc(r.Unrecorded, deleted) {
		return
	}
	for _, keeper := range f.view.maps() {
		if keeper != b && keeper.kernel != nil && keeper.KeepsMap(b.Name) {
			f.hurry(keeper, f.view.now())
		}
	}
}

// eachKeeper calls do with the bound maps that keep elements of b, if any removed element of b is remembered.
func (f *removed) eachKeeper(b *binding, do func(*binding)) {
	if b.state.Removed.Len() == 0 {
		return
	}
	for _, keeper := range f.view.maps() {
		if keeper.kernel != nil && keeper.KeepsMap(b.Name) {
			do(keeper)
		}
	}
}
