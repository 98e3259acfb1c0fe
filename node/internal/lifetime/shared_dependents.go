package lifetime

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// sharedDependents is the feature that protects a dependent that a new connection begins to share
// just as its last known parent ends. The agent may delete the dependent before it has seen the new
// parent, and must then restore the dependent. So after such a delete, this feature brings the next
// scan of the parents' maps forward. A map remembers the deleted dependent until the agent has seen
// all parents that were inserted before the delete. The rules are in
// internal/conn/deleted_dependents.go.
type sharedDependents struct {
	host      feature.Host
	watermark func(*feature.Map) int64 // watermark returns the boot time before which the agent has seen all inserts into a map.
	hurry     func(m *feature.Map, until int64)
}

func (f *sharedDependents) Subscribe(on *feature.Hooks) {
	on.NeedsBarrier.Add(func(m *feature.Map) bool { return m.State.Conns.DeletedDependents.Len() > 0 })
	on.Executed.Add(func(m *feature.Map, _ reconcile.Ready) {
		f.eachParent(m, func(parent *feature.Map) { f.hurry(parent, m.State.Conns.DeletedDependents.Latest()) })
	})
	on.Executed.Add(f.followDeletes)
	on.Checked.Add(func(m *feature.Map) {
		read := f.host.Now()
		f.eachParent(m, func(parent *feature.Map) { read = min(read, f.watermark(parent)) })
		m.State.Conns.DeletedDependents.Forget(read)
	})
}

// followDeletes brings the next scan of the parents' maps forward if a scan has found deleted
// dependents in m. The program has deleted their parents, too. Until the agent sees those deletes,
// other hosts have half of each connection.
func (f *sharedDependents) followDeletes(m *feature.Map, r reconcile.Ready) {
	deleted := func(slot crdt.Slot) bool { e, _ := m.State.Store.At(slot); return e.Deleted }
	if m.IdleTimeout == 0 || !slices.ContainsFunc(r.Unrecorded, deleted) {
		return
	}
	for _, parent := range f.host.Maps() {
		if parent != m && parent.Kernel != nil && parent.KeepsMap(m.Name) {
			f.hurry(parent, f.host.Now())
		}
	}
}

// eachParent calls do with each map that links to m and has a kernel map. It does nothing unless
// the agent has just deleted a dependent from m that it may have to restore.
func (f *sharedDependents) eachParent(m *feature.Map, do func(*feature.Map)) {
	if m.State.Conns.DeletedDependents.Len() == 0 {
		return
	}
	for _, parent := range f.host.Maps() {
		if parent.Kernel != nil && parent.KeepsMap(m.Name) {
			do(parent)
		}
	}
}
