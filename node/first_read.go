package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// firstReadShown is how long the status reports what a first read has done.
const firstReadShown = time.Hour

// firstReads is the feature that ends the first read of each kernel map once the map is filled: it
// reports what the read has done, and has the new keys stamped. See reconcile.FirstRead.
type firstReads struct {
	host   feature.Host
	shared func(name string) bool             // shared reports whether another living member has the map.
	shown  map[*feature.Map]*status.FirstRead // The status shares these reports, so none may change.
}

func (f *firstReads) Subscribe(on *feature.Hooks) {
	f.shown = make(map[*feature.Map]*status.FirstRead)
	on.Removed.Add(func(m *feature.Map) { delete(f.shown, m) })
	on.Maintain.Add(f.maintain)
}

func (f *firstReads) maintain(_ context.Context, m *feature.Map, now int64) {
	read, wall := &m.State.FirstRead, f.host.Wall(now)
	// The report about a kernel map ends when a loader replaces that map.
	if r := f.shown[m]; r != nil && (r.At.UnixNano() != read.Began() || time.Unix(0, wall).Sub(r.At) > firstReadShown) {
		delete(f.shown, m)
	}
	if read.Open() && m.Stage == feature.Live && m.State.Conns.Preexisting.Watching() == 0 && f.host.Filled(m.Name) {
		f.report(m)
		read.StampNew(wall, now)
	}
}

func (f *firstReads) report(m *feature.Map) {
	o := m.State.FirstRead.Conclude()
	if !f.shared(m.Name) {
		o.Added = 0
	}
	if o.Replaced+o.Deleted+o.Added == 0 {
		return
	}
	example := o.Lost
	if example == nil {
		example = o.New
	}
	r := &status.FirstRead{At: time.Unix(0, m.State.FirstRead.Began()).UTC(), Replaced: o.Replaced, Deleted: o.Deleted, Added: o.Added,
		Example: inspect.KeyText(m.Kernel, m.DeclaredKey(), example)}
	f.shown[m] = r
	f.host.Log.Warn(finding.FirstRead(m.Name, *r).String(), "map", m.Name, "replaced", o.Replaced, "deleted", o.Deleted, "added", o.Added)
}
