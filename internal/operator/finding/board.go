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

// Board holds findings that no status could derive: events, and conditions that only one part of
// the agent knows. That part puts the finding there, and the board logs it once. Safe for concurrent
// use.
type Board struct {
	log *slog.Logger

	mu       sync.Mutex
	byMap    map[string][]posting  // byMap has the findings about the host under "".
	posted   int                   // posted counts the postings so far.
	lastSeen map[subject]time.Time // lastSeen is when a status last showed each logged, derived finding.
}

type posting struct {
	status.Finding
	order   int
	eventAt time.Time // eventAt is zero for a condition, which lasts until it is cleared.
}

// subject identifies a finding, whatever its present text.
type subject struct {
	code            status.Code
	mapName, member string
}

func subjectOf(f status.Finding) subject { return subject{f.Code, f.Map, f.Member} }

// NewBoard returns an empty Board that writes to log.
func NewBoard(log *slog.Logger) *Board {
	return &Board{log: log, byMap: make(map[string][]posting), lastSeen: make(map[subject]time.Time)}
}

// Set shows a condition until Clear, in place of any finding with the same code, map and member.
// It logs f with the attributes unless the board has the same text, so a caller may repeat it.
func (b *Board) Set(f status.Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.take(f)
	if old.String() == f.String() {
		b.byMap[f.Map] = append(b.byMap[f.Map], posting{Finding: f, order: old.order})
		return
	}
	b.post(f.Map, posting{Finding: f}, attributes)
}

// Track shows a condition until Clear, in place of any finding with the same code and map. It logs f
// with the attributes only if the board has no such finding, so the member and the text may change.
func (b *Board) Track(f status.Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := slices.IndexFunc(b.byMap[f.Map], func(p posting) bool { return p.Code == f.Code })
	if at >= 0 {
		b.byMap[f.Map][at].Finding = f
		return
	}
	b.post(f.Map, posting{Finding: f}, attributes)
}

// Report logs an event with the attributes, and shows it for an hour, in place of any finding with
// the same code, map and member.
func (b *Board) Report(f status.Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.take(f)
	if time.Since(old.eventAt) < pauseOf(f.Code) {
		b.byMap[f.Map] = append(b.byMap[f.Map], old)
		return
	}
	b.post(f.Map, posting{Finding: f, eventAt: time.Now()}, attributes)
}

// Extend is Report for a later part of an event: it logs only that part, and shows the whole.
func (b *Board) Extend(part, whole status.Finding, attributes ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.take(whole)
	b.posted++
	b.byMap[whole.Map] = append(b.byMap[whole.Map], posting{Finding: whole, order: b.posted, eventAt: time.Now()})
	b.write(part, attributes)
}

// Amend changes the text of the finding with the code, map and member of f, if the board has one. It
// logs nothing, and does not prolong an event.
func (b *Board) Amend(f status.Finding) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, p := range b.byMap[f.Map] {
		if subjectOf(p.Finding) == subjectOf(f) {
			b.byMap[f.Map][i].Finding = f
		}
	}
}

// Replace makes list the conditions with this code about one map, or about the host if mapName is
// "". It gives the findings that code, and that map unless they name one. It logs those whose text
// is new.
func (b *Board) Replace(code status.Code, mapName string, list status.Findings) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var kept []string
	b.remove(mapName, func(p posting) bool {
		if p.Code != code {
			return false
		}
		stays := slices.Contains(list.Lines(), p.String())
		if stays {
			kept = append(kept, p.String())
		}
		return !stays
	})
	for _, f := range list {
		f.Code = code
		f.Map = cmp.Or(f.Map, mapName)
		if !slices.Contains(kept, f.String()) {
			b.post(mapName, posting{Finding: f}, nil)
		}
	}
}

// Clear removes the findings with this code about one map, or about the host if mapName is "".
func (b *Board) Clear(code status.Code, mapName string) { b.Replace(code, mapName, nil) }

// ClearMap removes all findings about a map.
func (b *Board) ClearMap(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.byMap, name)
}

// Observe logs those of a status's findings that begin, and that the board has not logged when they
// were posted.
func (b *Board) Observe(findings status.Findings) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	for _, f := range findings {
		if has(f, quiet) || b.holds(f) {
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

// List returns the findings on the board, the oldest first.
func (b *Board) List() status.Findings {
	b.mu.Lock()
	defer b.mu.Unlock()
	return shown(slices.Concat(slices.Collect(maps.Values(b.byMap))...))
}

// OfMap returns the findings that were posted about one map, the oldest first.
func (b *Board) OfMap(name string) status.Findings {
	b.mu.Lock()
	defer b.mu.Unlock()
	return shown(slices.Clone(b.byMap[name]))
}

// shown sorts the postings, and returns the findings of those that have not expired.
func shown(postings []posting) (list status.Findings) {
	slices.SortFunc(postings, func(p, q posting) int { return cmp.Compare(p.order, q.order) })
	for _, p := range postings {
		if p.eventAt.IsZero() || time.Since(p.eventAt) < eventShown {
			list = append(list, p.Finding)
		}
	}
	return list
}

// holds reports whether the subject of f is posted, for its map or for the host.
func (b *Board) holds(f status.Finding) bool {
	same := func(p posting) bool { return subjectOf(p.Finding) == subjectOf(f) }
	return slices.ContainsFunc(b.byMap[f.Map], same) || slices.ContainsFunc(b.byMap[""], same)
}

// take removes the posting with the subject of f, and returns it, or else the zero posting.
func (b *Board) take(f status.Finding) (old posting) {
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
	if !has(p.Finding, quiet) {
		b.write(p.Finding, attributes)
	}
}

func (b *Board) write(f status.Finding, attributes []any) {
	var about []any
	if f.Map != "" {
		about = append(about, "map", f.Map)
	}
	if f.Member != "" {
		about = append(about, "member", f.Member)
	}
	write := b.log.Warn
	if has(f, grave) {
		write = b.log.Error
	}
	write(f.String(), slices.Concat(about, attributes, []any{"code", string(f.Code)})...)
}
