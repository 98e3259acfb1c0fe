package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/status"
)

// firstReadShown is how long the status reports what a first read has done.
const firstReadShown = time.Hour

// firstReads is the feature that ends the first read of each kernel map once the map is filled: it
// reports what the read has done, and has the new keys stamped. See reconcile.FirstRead.
type firstReads struct {
	host   feature.Host
	maps   *table
	shared func(name string) bool // shared reports whether another living member has the map.
	shown  map[*feature.Map]shownRead
}

// shownRead is a report in the status.
type shownRead struct {
	*status.FirstRead       // Statuses share the report, so it must not change.
	until             int64 // The report ends at this boot time.
}

func (f *firstReads) Subscribe(on *feature.Hooks) {
	f.shown = make(map[*feature.Map]shownRead)
	on.Removed.Add(func(m *feature.Map) { delete(f.shown, m) })
	on.Maintain.Add(f.maintain)
}

func (f *firstReads) maintain(_ context.Context, m *feature.Map, now int64) {
	read := &m.State.FirstRead
	// The report about a kernel map also ends when a loader replaces that map.
	if r, has := f.shown[m]; has && (r.At.UnixNano() != read.Began() || now > r.until) {
		delete(f.shown, m)
	}
	if read.Open() && !read.Isolated() && m.Stage == feature.Live && m.State.Conns.Preexisting.Watching() == 0 && f.host.Filled(m.Name) {
		f.report(m, now)
		read.StampNew(f.host.Wall(now), now)
	}
	// Counters are judged apart from the other fields, and their part of the report comes last.
	if c := f.maps.counts[m]; c != nil && m.Kernel != nil && !read.Open() {
		f.reportGuesses(m, c.sums.TakeGuesses(), now)
	}
}

// reportGuesses adds to the report that the agent has judged counters without the option loader.
func (f *firstReads) reportGuesses(m *feature.Map, g reconcile.Guesses, now int64) {
	if g.Elements == 0 {
		return
	}
	r := status.FirstRead{At: time.Unix(0, m.State.FirstRead.Began()).UTC(), Guessed: g.Elements, GuessedExample: inspect.KeyText(m.Kernel, m.DeclaredKey(), g.Example)}
	f.host.Log.Warn(finding.FirstRead(m.Name, r).String(), "map", m.Name, "guessed", g.Elements)
	if earlier, has := f.shown[m]; has {
		whole := *earlier.FirstRead
		whole.Guessed, whole.GuessedExample = r.Guessed, r.GuessedExample
		r = whole
	}
	f.shown[m] = shownRead{&r, now + int64(firstReadShown)}
}

func (f *firstReads) report(m *feature.Map, now int64) {
	o := m.State.FirstRead.Conclude()
	if !f.shared(m.Name) {
		o.Added = 0
	}
	if o.Replaced+o.Deleted+o.Added == 0 {
		return
	}
	text := func(key []byte, count int) string {
		if count == 0 {
			return ""
		}
		return inspect.KeyText(m.Kernel, m.DeclaredKey(), key)
	}
	r := &status.FirstRead{At: time.Unix(0, m.State.FirstRead.Began()).UTC(), Replaced: o.Replaced, Deleted: o.Deleted, Added: o.Added,
		Example: text(o.Lost, o.Replaced+o.Deleted), AddedExample: text(o.New, o.Added)}
	f.shown[m] = shownRead{r, now + int64(firstReadShown)}
	f.host.Log.Warn(finding.FirstRead(m.Name, *r).String(), "map", m.Name, "replaced", o.Replaced, "deleted", o.Deleted, "added", o.Added)
}
