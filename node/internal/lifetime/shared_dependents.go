package lifetime

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// removed is the feature that looks for connections that began just before the agent deleted an element that they keep. The
// rules are in node/reconcile/removed.go.
type removed struct {
	host      feature.Host
	watermark func(*feature.Map) int64 // boot: the agent has read all inserts from before then
	hurry     func(b *feature.Map, until int64)
}

func (f *removed) Subscribe(on *feature.Hooks) {
	on.NeedsBarrier.Add(func(b *feature.Map) bool { return b.State.Removed.Len() > 0 })
	on.Executed.Add(func(b *feature.Map, _ reconcile.Ready) {
		f.eachKeeper(b, func(keeper *feature.Map) { f.hurry(keeper, b.State.Removed.Latest()) })
	})
	on.Executed.Add(f.followDeletes)
	on.Checked.Add(func(b *feature.Map) {
		read := f.host.Now()
		f.eachKeeper(b, func(keeper *feature.Map) { read = min(read, f.watermark(keeper)) })
		b.State.Removed.Forget(read)
	})
}

// followDeletes scans the keepers of a map early if a scan has found deletes in that map. The program has deleted their keepers, too,
// and other hosts have half of each connection until the agent notices that.
func (f *removed) followDeletes(b *feature.Map, r reconcile.Ready) {
	deleted := func(slot crdt.Slot) bool { e, _ := b.State.Store.At(slot); return e.Deleted }
	if b.IdleTimeout == 0 || !slices.ContainsFunc(r.Unrecorded, deleted) {
		return
	}
	for _, keeper := range f.host.Maps() {
		if keeper != b && keeper.Kernel != nil && keeper.KeepsMap(b.Name) {
			f.hurry(keeper, f.host.Now())
		}
	}
}

// eachKeeper calls do with the bound maps that keep elements of b, if any removed element of b is remembered.
func (f *removed) eachKeeper(b *feature.Map, do func(*feature.Map)) {
	if b.State.Removed.Len() == 0 {
		return
	}
	for _, keeper := range f.host.Maps() {
		if keeper.Kernel != nil && keeper.KeepsMap(b.Name) {
			do(keeper)
		}
	}
}
