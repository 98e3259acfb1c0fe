package node

import (
	"context"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// loaderGrace is how long after the fill a loader may write its keys before their absence is
	// reported. It is for loaders that wait for the fill.
	loaderGrace = 5 * time.Second
	// loaderWindow is how long after the fill a write counts as the loader's. Later writes, such as
	// bans, are not expected again in the next kernel map.
	loaderWindow = time.Minute
	// loggedKeys is how many restored keys the log names at most.
	loggedKeys = 100
)

// firstReads is the feature that ends the first read of each kernel map once the map is filled: it
// reports what the read has done, and has the new keys stamped. See restore.FirstRead.
type firstReads struct {
	host    feature.Host
	maps    *table
	shared  func(name string) bool            // shared reports whether another living member has the map.
	reports map[*feature.Map]status.FirstRead // reports has the latest report about each map.
	starts  map[*feature.Map]*loaderStart     // starts has the maps whose present kernel map is filled.
}

// loaderStart is the time after the fill of a new kernel map, in which its loader may still be writing.
type loaderStart struct {
	filled   int64 // The map was filled at this boot time.
	reported bool  // The keys that the loader omits were looked for, and reported if there were any.
}

func (f *firstReads) Subscribe(on *feature.Hooks) {
	f.reports = make(map[*feature.Map]status.FirstRead)
	f.starts = make(map[*feature.Map]*loaderStart)
	on.Removed.Add(func(m *feature.Map) {
		delete(f.reports, m)
		delete(f.starts, m)
	})
	on.Begun.Add(func(m *feature.Map) {
		if m.State.Start.Loader.Starting() { // The report about a kernel map ends when a loader replaces that map.
			f.host.Board.Clear(status.CodeFirstRead, m.Name)
		}
		delete(f.starts, m)
	})
	on.Maintain.Add(f.maintain)
}

func (f *firstReads) maintain(_ context.Context, m *feature.Map, now int64) {
	read := &m.State.Start.FirstRead
	if m.Stage == feature.Live {
		f.reportReleased(m)
	}
	undecided := read.Open() && !read.Isolated() && m.Stage == feature.Live
	if undecided && m.State.Conns.Preexisting.Watching() == 0 && f.host.Filled(m.Name) {
		if outcome, done := read.Conclude(); done {
			f.report(m, outcome)
			read.StampNew(f.host.Wall(now), now)
		}
	}
	if m.Stage == feature.Live && !read.Open() && !read.Isolated() {
		f.followLoader(m, now)
	}
	// Counters are judged apart from the other fields, and their part of the report comes last.
	if c := f.maps.counts[m]; c != nil && m.Kernel != nil && !read.Open() {
		f.reportGuesses(m, c.sums.TakeGuesses())
	}
}

// followLoader reports the restored keys that the loader omits, and ends the loader's start.
func (f *firstReads) followLoader(m *feature.Map, now int64) {
	loader := &m.State.Start.Loader
	s := f.starts[m]
	if s == nil {
		if loader.Starting() && f.host.Filled(m.Name) {
			f.starts[m] = &loaderStart{filled: now}
		}
		return
	}
	switch {
	case s.reported:
		f.recountRestored(m)
	case now-s.filled >= int64(loaderGrace):
		s.reported = true
		f.reportRestored(m)
	}
	seenUpTo := now
	if m.State.NoRecords {
		seenUpTo = m.Scans.ReadFrom
	}
	if loader.Starting() && seenUpTo-s.filled >= int64(loaderWindow) {
		loader.EndStart()
	}
}

// reportRestored adds to the report that the agent has restored keys which the loader omits.
func (f *firstReads) reportRestored(m *feature.Map) {
	n, keys := m.State.Start.Loader.Omitted(loggedKeys)
	if n == 0 {
		return
	}
	var texts []string
	for _, key := range keys {
		texts = append(texts, inspect.KeyText(m.Kernel, m.DeclaredKey(), key))
	}
	whole := f.shown(m)
	whole.Restored = n
	f.reports[m] = whole
	part := status.FirstRead{At: whole.At, Restored: n}
	f.host.Board.Extend(finding.FirstRead(m.Name, part), finding.FirstRead(m.Name, whole), "restored", n, "restored_keys", strings.Join(texts, "; "))
}

// recountRestored takes the keys out of the report that were written or deleted since.
func (f *firstReads) recountRestored(m *feature.Map) {
	if f.reports[m].Restored == 0 {
		return
	}
	r := f.shown(m)
	n, _ := m.State.Start.Loader.Omitted(0)
	r.Restored = min(r.Restored, n)
	if r == f.reports[m] {
		return
	}
	f.reports[m] = r
	if r == (status.FirstRead{At: r.At}) {
		f.host.Board.Clear(status.CodeFirstRead, m.Name)
	} else {
		f.host.Board.Amend(finding.FirstRead(m.Name, r))
	}
}

// shown returns the report that the board shows about a map, or else one without counts.
func (f *firstReads) shown(m *feature.Map) status.FirstRead {
	if len(f.host.Board.OfMap(m.Name).OfCode(status.CodeFirstRead)) > 0 {
		return f.reports[m]
	}
	return status.FirstRead{At: time.Unix(0, m.State.Start.FirstRead.Began()).UTC()}
}

// reportGuesses adds to the report that the agent has judged counters without the option loader.
func (f *firstReads) reportGuesses(m *feature.Map, g counter.Guesses) {
	if g.Elements == 0 {
		return
	}
	whole := f.shown(m)
	r := status.FirstRead{At: whole.At, Guessed: g.Elements, GuessedExample: inspect.KeyText(m.Kernel, m.DeclaredKey(), g.Example)}
	whole.Guessed = r.Guessed
	whole.GuessedExample = r.GuessedExample
	f.reports[m] = whole
	f.host.Board.Extend(finding.FirstRead(m.Name, r), finding.FirstRead(m.Name, whole), "guessed", g.Elements, "guessed_key", r.GuessedExample)
}

// keepsKeys reports whether the options keep the keys that programs add on this host.
func keepsKeys(c MapConfig) bool { return c.Direction == DirectionReceive || c.Events == EventsDelete }

// reportReleased reports the keys that have reached the cluster because keepsKeys has become false.
func (f *firstReads) reportReleased(m *feature.Map) {
	keys, example := m.State.Start.FirstRead.TakeReleased()
	if keys > 0 {
		f.host.Board.Report(finding.KeysReleased(m.Name, keys), "added", keys, "added_key", inspect.KeyText(m.Kernel, m.DeclaredKey(), example))
	}
}

func (f *firstReads) report(m *feature.Map, o restore.Outcome) {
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
	r := status.FirstRead{At: time.Unix(0, m.State.Start.FirstRead.Began()).UTC(), Replaced: o.Replaced, Deleted: o.Deleted, Added: o.Added,
		Example: text(o.Lost, o.Replaced+o.Deleted), AddedExample: text(o.New, o.Added)}
	f.reports[m] = r
	f.host.Board.Report(finding.FirstRead(m.Name, r), "replaced", o.Replaced, "deleted", o.Deleted, "added", o.Added,
		"lost_key", r.Example, "added_key", r.AddedExample)
}
