package finding

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// eventShown is how long the board holds the finding about an event.
	eventShown = time.Hour
	// A derived finding is logged again only after it was gone for flapPause, because a map that is
	// nearly full would otherwise fill the log.
	flapPause = 10 * time.Minute
)

// Board holds the findings of a running agent. Any part of the agent can put a finding there. The
// board logs it once, and the status, the page and /v1/status show it. Such a finding changes a
// verdict only through a field of the status, see Fill. Safe for concurrent use.
type Board struct {
	log *slog.Logger

	mu       sync.Mutex
	byMap    map[string][]posting // byMap has the findings about the host under "".
	posted   int                  // posted counts the postings so far.
	checks   []func()
	observed List                  // observed has the findings of which the latest status has only the text.
	lastSeen map[subject]time.Time // lastSeen is when a status last showed each logged, derived finding.
}

type posting struct {
	Finding
	order   int
	eventAt time.Time // eventAt is zero for a condition, which lasts until it is cleared.
}

func (p posting) isShown() bool { return p.eventAt.IsZero() || time.Since(p.eventAt) < eventShown }

// subject identifies a finding, whatever its present text.
type subject struct {
	code            Code
	mapName, member string
}

func subjectOf(f Finding) subject { return subject{CodeOf(f), f.Map, f.Member} }

// NewBoard returns an empty Board that writes to log.
func NewBoard(log *slog.Logger) *Board {
	return &Board{log: log, byMap: make(map[string][]posting), lastSeen: make(map[subject]time.Time)}
}

// Set shows a condition until Clear, in place of any finding with the same code, map and member.
// It logs f with the attributes unless the board has the same text, so a caller may repeat it.
func (b *Board) Set(f Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.take(f)
	if old.String() == f.String() {
		b.byMap[f.Map] = append(b.byMap[f.Map], posting{Finding: f, order: old.order})
		return
	}
	b.post(f.Map, posting{Finding: f}, attributes)
}

// Report logs an event with the attributes, and shows it for an hour, in place of any finding with
// the same code, map and member.
func (b *Board) Report(f Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.take(f)
	if time.Since(old.eventAt) < f.code.pause() {
		b.byMap[f.Map] = append(b.byMap[f.Map], old)
		return
	}
	b.post(f.Map, posting{Finding: f, eventAt: time.Now()}, attributes)
}

// Extend is Report for a later part of an event: it logs only that part, and shows the whole.
func (b *Board) Extend(part, whole Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.take(whole)
	b.posted++
	b.byMap[whole.Map] = append(b.byMap[whole.Map], posting{Finding: whole, order: b.posted, eventAt: time.Now()})
	b.write(part, attributes)
}

// Replace makes list the conditions with this code about one map, or about the host if mapName is
// "". It gives the findings that code, and that map unless they name one. It logs those whose text
// is new.
func (b *Board) Replace(code Code, mapName string, list List) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var kept []string
	b.remove(mapName, func(p posting) bool {
		if p.code != code {
			return false
		}
		stays := slices.Contains(list.Lines(), p.String())
		if stays {
			kept = append(kept, p.String())
		}
		return !stays
	})
	for _, f := range list {
		f.code = code
		f.Map = cmp.Or(f.Map, mapName)
		if !slices.Contains(kept, f.String()) {
			b.post(mapName, posting{Finding: f}, nil)
		}
	}
}

// Clear removes the findings with this code about one map, or about the host if mapName is "".
func (b *Board) Clear(code Code, mapName string) { b.Replace(code, mapName, nil) }

// ClearMap removes all findings about a map.
func (b *Board) ClearMap(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.byMap, name)
}

// Adopt takes over the findings of a board that has served until this one existed, without logging
// them again.
func (b *Board) Adopt(earlier *Board) {
	list := earlier.List()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range list {
		b.posted++
		b.byMap[f.Map] = append(b.byMap[f.Map], posting{Finding: f, order: b.posted})
	}
}

// BeforeList registers a check that List calls first. It is for a condition that no event announces.
func (b *Board) BeforeList(check func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.checks = append(b.checks, check)
}

// Observe takes the findings that the agent has derived for a status. It logs those that begin, and
// keeps those that OfStatus could not derive from the status. It skips those that the board has.
func (b *Board) Observe(derived List) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	derived = derived.where(func(f Finding) bool { return !b.repeats(f) })
	b.observed = derived.where(func(f Finding) bool { return f.textOnly })
	for _, f := range derived {
		isPosted := f.field != nil
		if isPosted || CodeOf(f).is(quiet) {
			continue
		}
		_, logged := b.lastSeen[subjectOf(f)]
		if !logged {
			b.write(f, nil)
		}
		b.lastSeen[subjectOf(f)] = now
	}
	maps.DeleteFunc(b.lastSeen, func(_ subject, at time.Time) bool { return now.Sub(at) >= flapPause })
}

// List runs the checks of BeforeList, and then returns what Current does.
func (b *Board) List() List {
	b.mu.Lock()
	checks := slices.Clone(b.checks)
	b.mu.Unlock()
	for _, check := range checks {
		check()
	}
	return b.Current()
}

// Current returns the findings that OfStatus needs beside a status, the oldest first. It does not
// block.
func (b *Board) Current() List {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := slices.Concat(slices.Collect(maps.Values(b.byMap))...)
	slices.SortFunc(all, func(p, q posting) int { return cmp.Compare(p.order, q.order) })
	list := slices.Clone(b.observed)
	for _, p := range all {
		if p.isShown() {
			list = append(list, p.Finding)
		}
	}
	return list
}

// Fill sets the released fields of a map's status that stand for findings.
func (b *Board) Fill(s *status.MapStatus) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.byMap[s.Name] {
		if p.field != nil && p.isShown() {
			p.field(s)
		}
	}
}

// repeats reports whether f is a posted conflict of options, which the audit finds again.
func (b *Board) repeats(f Finding) bool {
	return slices.ContainsFunc(b.byMap[""], func(p posting) bool { return p.code == CodeOptionConflict && p.String() == f.String() })
}

// take removes the posting with the subject of f, and returns it, or else the zero posting.
func (b *Board) take(f Finding) (old posting) {
	b.remove(f.Map, func(p posting) bool {
		same := subjectOf(p.Finding) == subjectOf(f)
		if same {
			old = p
		}
		return same
	})
	return old
}

func (b *Board) remove(mapName string, drop func(posting) bool) {
	b.byMap[mapName] = slices.DeleteFunc(b.byMap[mapName], drop)
	if len(b.byMap[mapName]) == 0 {
		delete(b.byMap, mapName)
	}
}

func (b *Board) post(mapName string, p posting, attributes []any) {
	b.posted++
	p.order = b.posted
	b.byMap[mapName] = append(b.byMap[mapName], p)
	if !CodeOf(p.Finding).is(quiet) {
		b.write(p.Finding, attributes)
	}
}

func (b *Board) write(f Finding, attributes []any) {
	var about []any
	if f.Map != "" {
		about = append(about, "map", f.Map)
	}
	if f.Member != "" {
		about = append(about, "member", f.Member)
	}
	write := b.log.Warn
	if f.code.is(grave) {
		write = b.log.Error
	}
	write(f.String(), slices.Concat(about, attributes, []any{"code", string(CodeOf(f))})...)
}
