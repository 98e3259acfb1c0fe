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

// firstReads is the feature that ends the first read of each kernel map once the map is filled: it
// reports what the read has done, and has the new keys stamped. See reconcile.FirstRead.
type firstReads struct {
	host    feature.Host
	maps    *table
	shared  func(name string) bool            // shared reports whether another living member has the map.
	reports map[*feature.Map]status.FirstRead // reports has the latest report about each map.
}

func (f *firstReads) Subscribe(on *feature.Hooks) {
	f.reports = make(map[*feature.Map]status.FirstRead)
	on.Removed.Add(func(m *feature.Map) { delete(f.reports, m) })
	// The report about a kernel map ends when a loader replaces that map.
	on.Rebound.Add(func(m *feature.Map) { f.host.Board.Clear(status.CodeFirstRead, m.Name) })
	on.Maintain.Add(f.maintain)
}

func (f *firstReads) maintain(_ context.Context, m *feature.Map, now int64) {
	read := &m.State.FirstRead
	if m.Stage == feature.Live {
		f.reportReleased(m)
	}
	undecided := read.Open() && !read.Isolated() && m.Stage == feature.Live
	if undecided && m.State.Conns.Preexisting.Watching() == 0 && f.host.Filled(m.Name) {
		f.report(m)
		read.StampNew(f.host.Wall(now), now)
	}
	// Counters are judged apart from the other fields, and their part of the report comes last.
	if c := f.maps.counts[m]; c != nil && m.Kernel != nil && !read.Open() {
		f.reportGuesses(m, c.sums.TakeGuesses())
	}
}

// reportGuesses adds to the report that the agent has judged counters without the option loader.
func (f *firstReads) reportGuesses(m *feature.Map, g reconcile.Guesses) {
	if g.Elements == 0 {
		return
	}
	r := status.FirstRead{At: time.Unix(0, m.State.FirstRead.Began()).UTC(), Guessed: g.Elements, GuessedExample: inspect.KeyText(m.Kernel, m.DeclaredKey(), g.Example)}
	whole := r
	if len(f.host.Board.OfMap(m.Name).OfCode(status.CodeFirstRead)) > 0 {
		whole = f.reports[m]
	}
	whole.Guessed = r.Guessed
	whole.GuessedExample = r.GuessedExample
	f.reports[m] = whole
	f.host.Board.Extend(finding.FirstRead(m.Name, r), finding.FirstRead(m.Name, whole), "guessed", g.Elements, "guessed_key", r.GuessedExample)
}

// keepsKeys reports whether the options keep the keys that programs add on this host.
func keepsKeys(c MapConfig) bool { return c.Direction == DirectionReceive || c.Events == EventsDelete }

// reportReleased reports the keys that have reached the cluster because keepsKeys has become false.
func (f *firstReads) reportReleased(m *feature.Map) {
	keys, example := m.State.FirstRead.TakeReleased()
	if keys > 0 {
		f.host.Board.Report(finding.KeysReleased(m.Name, keys), "added", keys, "added_key", inspect.KeyText(m.Kernel, m.DeclaredKey(), example))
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
	text := func(key []byte, count int) string {
		if count == 0 {
			return ""
		}
		return inspect.KeyText(m.Kernel, m.DeclaredKey(), key)
	}
	r := status.FirstRead{At: time.Unix(0, m.State.FirstRead.Began()).UTC(), Replaced: o.Replaced, Deleted: o.Deleted, Added: o.Added,
		Example: text(o.Lost, o.Replaced+o.Deleted), AddedExample: text(o.New, o.Added)}
	f.reports[m] = r
	f.host.Board.Report(finding.FirstRead(m.Name, r), "replaced", o.Replaced, "deleted", o.Deleted, "added", o.Added,
		"lost_key", r.Example, "added_key", r.AddedExample)
}
