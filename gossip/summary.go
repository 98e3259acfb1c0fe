package gossip

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// A summary contains everything that a member would answer to a poll, and counts as such an answer
// from the time at which it was made. It can show in two ways that the member's entries equal ours:
//
//   - Its digest equals ours.
//   - Under continuous writes, digests rarely match. So a summary also lists when its member last
//     found each neighbour equal, and a chain of these comparisons from here to the member is
//     evidence, as old as its oldest comparison.
//
// Summaries are renewed less often in a larger cluster, so this evidence lasts for minutes there.
// Bad news does not wait for that. A member publishes at once when its comparison with a neighbour
// is overdue, and every member then voids its proofs about the members that it reaches only through
// overdue comparisons.
//
// HAZARD: the comparisons of a chain happen in any order, so a chain does not show that an entry
// has travelled along it. If only anti-entropy spreads an entry, a distant member that is missing
// the entry can count as in sync for proofAge plus the time that the entry takes to reach that
// member's neighbours.

// linkPeriods is the age, in proof periods, at which a comparison between neighbours is overdue.
// Neighbours renew a comparison within two periods.
const linkPeriods = 4

// urgentLinks is how many of a map's first comparisons with neighbours are published at once. Other
// members need them to find a new member in sync. With fewer, members that join together can form
// a group that lists only its own members, and no chain reaches it until a summary is renewed.
const urgentLinks = 3

func (c *Config) isOverdue(age time.Duration) bool { return age > linkPeriods*c.proofPeriod() }

// summaries builds this member's summary, and turns the summaries of other members into map reports
// and evidence of being in sync.
type summaries struct {
	*env
	mu        *guard
	members   *members
	maps      *localMaps
	readiness *readiness
	reports   *reports

	table     overlay.Table
	requested atomic.Bool // Another member has requested fresh comparisons; see renewal.go.
}

// appliedSummary keeps the parts of a member's latest summary that are still needed after the
// summary was applied.
type appliedSummary struct {
	version uint64
	made    int64 // made is a Config.Boot time.
	maps    map[*localMap]summarizedMap
}

type summarizedMap struct {
	digest crdt.Digest
	links  []wire.Link
}

// own returns this member's summary. The caller reads now from Config.Boot before it reads held, so
// that the summary never looks newer than its digests.
func (su *summaries) own(held wire.Holdings, neighbours []*peer, now int64) wire.Summary {
	state, _, _ := su.reports.own()
	state.Capabilities = wire.AllCapabilities
	s := wire.Summary{State: state, Roster: wire.Roster{Holdings: held, Clock: su.cfg.Now().UnixNano()}, Links: make([][]wire.Link, len(held.Maps))}
	su.mu.Lock()
	defer su.mu.Unlock()
	s.Roster.Parts = slices.SortedFunc(maps.Values(su.maps.parts), func(a, b Part) int { return cmp.Compare(a.Map, b.Map) })
	for i := range state.Maps {
		if m := &state.Maps[i]; m.Outline != "" && !su.needsOutlineLocked(m.Map) {
			m.Outline = ""
		}
	}
	for i, h := range held.Maps {
		var links []wire.Link
		for _, p := range neighbours {
			if r := su.members.of(p); r != nil && r.evidence.equal[h.Name].direct != 0 {
				links = append(links, wire.Link{Member: r.place.id, Age: time.Duration(now - r.evidence.equal[h.Name].direct)})
			}
		}
		slices.SortFunc(links, func(a, b wire.Link) int { return cmp.Compare(a.Age, b.Age) })
		s.Links[i] = links[:min(len(links), wire.MaxLinks)]
	}
	return s
}

// needsOutlineLocked reports whether a living member has another field layout for the map, and
// needs ours to compare them.
func (su *summaries) needsOutlineLocked(ours Map) bool {
	for _, r := range su.members.byName {
		theirs := r.report.maps[ours.Name].Map
		if id := theirs.OutlineID; r.peer != nil && id != 0 && id != unreportedOutline && id != ours.OutlineID && ours.SameShape(theirs) {
			return true
		}
	}
	return false
}

// urgentPart encodes the fields of a summary whose changes must be published at once. It omits the
// fields that change with every write.
func (su *summaries) urgentPart(s wire.Summary) string {
	var linked []byte
	for _, links := range s.Links {
		linked = append(linked, byte(min(len(links), urgentLinks)))
	}
	s.State.Order, s.Roster.Clock, s.Links = 0, 0, su.overdueLinks(s)
	s.State.Maps = slices.Clone(s.State.Maps)
	s.Roster.Holdings.Maps = slices.Clone(s.Roster.Holdings.Maps)
	for i, m := range s.State.Maps {
		s.State.Maps[i].Room.Waiting = min(m.Room.Waiting, 1)
	}
	for i, h := range s.Roster.Holdings.Maps {
		missing := Missing{Waiting: min(h.Missing.Waiting, 1), Evicted: min(h.Missing.Evicted, 1), Unresolved: min(h.Missing.Unresolved, 1)}
		s.Roster.Holdings.Maps[i] = wire.Holding{Name: h.Name, Missing: missing}
	}
	return string(append(s.Encode(), linked...))
}

// overdueLinks returns, for each map, the comparisons with neighbours that were not repeated in
// time, sorted and without their ages. It returns nil if there are none.
func (su *summaries) overdueLinks(s wire.Summary) (overdue [][]wire.Link) {
	for i, links := range s.Links {
		for _, l := range links {
			if !su.cfg.isOverdue(l.Age) {
				continue
			}
			if overdue == nil {
				overdue = make([][]wire.Link, len(s.Links))
			}
			overdue[i] = append(overdue[i], wire.Link{Member: l.Member})
		}
	}
	for _, links := range overdue {
		slices.SortFunc(links, func(a, b wire.Link) int { return cmp.Compare(a.Member, b.Member) })
	}
	return overdue
}

// applyNew applies the new summaries of living members. It reports whether one of them may change
// who counts as in sync: the summary has an overdue link, or its member is not yet proven equal.
// held has this member's digests.
func (su *summaries) applyNew(held wire.Holdings) (news bool) {
	su.mu.Lock()
	due := su.members.peersWhere(func(r *member) bool { return su.table.Get(r.place.id).Version > r.evidence.summary.version })
	su.mu.Unlock()
	for _, p := range due {
		record := su.table.Get(overlay.ID(p.name))
		s, err := wire.DecodeSummary(record.Body)
		if err != nil {
			su.counters.malformed.Add(1)
			su.log.Debug("summary dropped", "member", p.Node, "error", err)
		} else {
			su.reports.receive(p, s.State)
			news = news || su.overdueLinks(s) != nil
			if s.Renew && !su.cfg.isOverdue(time.Duration(su.cfg.Boot()-record.Made)) { // A new member also gets old summaries.
				su.requested.Store(true)
			}
		}
		su.mu.Lock()
		if r := su.members.of(p); r != nil {
			r.evidence.summary = appliedSummary{version: record.Version}
			if err == nil {
				su.applyLocked(r, s, record.Made)
				differ := su.compareLocked(r, held)
				news = news || slices.ContainsFunc(differ, func(m *localMap) bool { return r.evidence.equal[m.Name].at == 0 })
			}
		}
		su.mu.Unlock()
	}
	su.mu.Lock()
	defer su.mu.Unlock()
	su.readiness.fillAloneLocked()
	return news
}

// applyLocked records a summary as the member's answer to a poll at the time made.
func (su *summaries) applyLocked(r *member, s wire.Summary, made int64) {
	e := &r.evidence
	missing := make(map[string]Missing)
	e.summary.made = made
	e.summary.maps = make(map[*localMap]summarizedMap)
	for i, h := range s.Roster.Holdings.Maps {
		if m := su.maps.find(h.Name); m != nil {
			e.summary.maps[m] = summarizedMap{h.Digest, s.Links[i]}
			if h.Missing != (Missing{}) {
				missing[h.Name] = h.Missing
			}
		}
	}
	if r.report.room == nil { // The member has returned, and the summary repeats its last report.
		r.report.room = r.rooms()
	}
	if made <= e.polled {
		return
	}
	for name, before := range e.missing {
		if before.Waiting > 0 && missing[name].Waiting == 0 {
			e.endDoubt(name, made)
		}
	}
	if !r.place.neighbour { // A neighbour's clock is known more precisely from its polls.
		r.answerClock = s.Roster.Clock - made
	}
	r.report.parts, e.missing, e.polled, e.compared = partsOf(s.Roster), missing, made, su.wallTime(made)
	if e.compared.After(r.since) {
		r.clear(su.cfg.Now())
	}
}

func (su *summaries) wallTime(boot int64) time.Time {
	return su.cfg.Now().Add(time.Duration(boot - su.cfg.Boot()))
}

// compareLocked records which digests in the member's summary equal ours. It returns the shared
// maps that the summary does not prove equal.
func (su *summaries) compareLocked(r *member, held wire.Holdings) (differ []*localMap) {
	for _, ours := range held.Maps {
		m := su.maps.find(ours.Name)
		if m == nil || !r.shares(m) {
			continue
		}
		if theirs, has := r.evidence.summary.maps[m]; !has || theirs.digest != ours.Digest || !m.accepts(r.report.maps[m.Name].Map) {
			differ = append(differ, m)
			continue
		}
		r.evidence.infer(m.Name, r.evidence.summary.made)
		r.evidence.certify(m)
		if !m.filled && !r.place.neighbour && su.readiness.sharedClusterLocked(r.peer) != "" {
			m.exchanged = withName(m.exchanged, r.name)
		}
	}
	r.evidence.uncompared = r.evidence.uncompared && len(differ) > 0
	return differ
}

// inferAll compares all summaries with this member's digests again. Where digests differ, it looks
// for a chain of pairwise comparisons that shows the member to be in sync.
func (su *summaries) inferAll(self uint64, held wire.Holdings) {
	differ := make(map[*localMap][]*member)
	su.mu.Lock()
	for _, r := range su.members.byName {
		if r.peer != nil && r.evidence.summary.maps != nil {
			for _, m := range su.compareLocked(r, held) {
				differ[m] = append(differ[m], r)
			}
		}
	}
	su.mu.Unlock()
	for m, members := range differ {
		edges := su.edges(self, m)
		chains := overlay.Chains(self, edges)
		severed := overlay.Severed(self, edges)
		su.mu.Lock()
		for _, r := range members {
			switch at := chains[r.place.id]; {
			case !r.shares(m) || su.maps.find(m.Name) != m:
			case severed[r.place.id]:
				r.evidence.refute(m.Name, su.cfg.Boot())
			case at == 0:
			case at > r.evidence.arrived || !r.evidence.reunited: // Earlier comparisons may be from the two sides of a partition.
				r.evidence.infer(m.Name, at)
				r.evidence.certify(m)
			}
		}
		su.mu.Unlock()
	}
}

// edges returns the comparisons of a map by this member and by all living members that share the map.
func (su *summaries) edges(self uint64, m *localMap) (edges []overlay.Edge) {
	su.mu.Lock()
	defer su.mu.Unlock()
	for _, r := range su.members.byName {
		if r.peer == nil || !r.shares(m) {
			continue
		}
		if at := r.evidence.equal[m.Name].direct; at != 0 {
			edges = append(edges, overlay.Edge{A: self, B: r.place.id, At: at, Overdue: su.cfg.isOverdue(time.Duration(su.cfg.Boot() - at))})
		}
		for _, l := range r.evidence.summary.maps[m].links {
			edges = append(edges, overlay.Edge{A: r.place.id, B: l.Member, At: r.evidence.summary.made - int64(l.Age), Overdue: su.cfg.isOverdue(l.Age)})
		}
	}
	return edges
}

// showMissedMember reports whether the records reveal a missed membership update: a summary of an
// unknown member, or a summary that a member made after it was declared dead here.
func (su *summaries) showMissedMember(records []overlay.Record) bool {
	unexplained := make(map[uint64]int64, len(records))
	for _, record := range records {
		unexplained[record.Member] = record.Made
	}
	su.mu.Lock()
	defer su.mu.Unlock()
	for _, r := range su.members.byName {
		if made, has := unexplained[r.place.id]; has && (r.state != StateDead || su.wallTime(made).Before(r.since)) {
			delete(unexplained, r.place.id)
		}
	}
	return len(unexplained) > 0
}
