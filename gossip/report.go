package gossip

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// memberReport is what one member has last reported about its maps. The guard protects it.
type memberReport struct {
	received bool                     // At least one report has arrived.
	order    uint64                   // order is the sequence number of the latest report.
	maps     map[string]wire.MapState // maps has the reported maps by name, without their Progress.
	room     map[string]Room          // room is replaced by each report, because Cluster.Members hands it out.
	receipts map[string]int64         // receipts says, by map name, up to when the member has our entries.
	foreign  int                      // foreign counts the reported maps that this member did not have.
	lacking  []string                 // lacking names the maps for which the member's host has no kernel map.
	parts    map[string]Part          // parts has the member's role by map name. It is nil for releases that report none.
}

// reports keeps what members report of their maps, and makes the reports of this member.
type reports struct {
	*env
	mu        *guard
	members   *members
	maps      *localMaps
	readiness *readiness
}

// own returns this member's report without digests, the maps in it, and localMaps.changes as of that.
func (re *reports) own() (s wire.State, all []*localMap, changes uint64) {
	re.mu.Lock()
	defer re.mu.Unlock()
	re.maps.reports++
	all, changes = re.maps.all(), re.maps.changes
	s = wire.State{Order: re.maps.reports, Ready: re.readiness.isReady(), Maps: make([]wire.MapState, 0, len(all)), Lacking: re.maps.lacking}
	for _, m := range all {
		s.Maps = append(s.Maps, wire.MapState{Map: *m.Spec(), Filled: m.filled, Room: m.room})
	}
	return s, all, changes
}

// noteKnows notes that the member has answered a report that was made at localMaps.changes.
func (re *reports) noteKnows(p *peer, changes uint64) {
	re.mu.Lock()
	defer re.mu.Unlock()
	p.knows = max(p.knows, changes)
	re.readiness.fillAloneLocked()
}

// knowsAll reports whether the member has answered since all maps were announced to it.
func (re *reports) knowsAll(p *peer) bool {
	re.mu.Lock()
	defer re.mu.Unlock()
	return p.knows == re.maps.changes
}

// receive records a member's capabilities, outlines and maps. It returns the report with the maps of learnOutlines.
func (re *reports) receive(p *peer, s wire.State) wire.State {
	p.announced.Or(uint64(s.Capabilities)) // A push/pull announces none.
	s.Maps = re.learnOutlines(p, s)
	re.learn(p, s)
	return s
}

// learn takes over a member's report of its maps.
func (re *reports) learn(p *peer, s wire.State) {
	re.mu.Lock()
	defer re.mu.Unlock()
	r := re.members.of(p)
	if r == nil || s.Order <= r.report.order {
		return // it is late: the member has reported again since
	}
	before, first := r.report.maps, !r.report.received
	r.report.received, r.report.order, r.report.lacking = true, s.Order, s.Lacking
	re.keepMapsLocked(r, s.Maps)
	r.report.noteReceipts(s.Maps, re.cfg.Node)
	for _, ours := range re.maps.all() {
		theirs, has := r.report.maps[ours.Name]
		if !r.shares(ours) {
			delete(r.evidence.equal, ours.Name)
		}
		if was, had := before[ours.Name]; has && !ours.SameShape(theirs.Map) && (!had || !was.SameShape(theirs.Map)) {
			re.mu.logLater(re.log.Warn, otherLayoutWarning,
				"map", ours.Name, "member", r.Node, "there", theirs.Shape(), "here", ours.Shape())
		}
	}
	same := func(a, b wire.MapState) bool { return a.Map == b.Map && a.Filled == b.Filled }
	outlined := func(m wire.MapState) bool { return m.Outline != "" }
	switch {
	case !re.members.relayed(r):
		re.readiness.reviewLocked()
	case first || !maps.EqualFunc(before, r.report.maps, same) || slices.ContainsFunc(s.Maps, outlined):
		re.maps.forgetRoutes() // The relay reviews readiness once for many reports.
	}
}

// maxForeign bounds the maps that this member does not have and remembers, counted
// for each member that reported one.
const maxForeign = 64 << 10

// keepMapsLocked notes the maps that a member reported. Of those that this member does
// not have, it leaves out what there is no room for: when this member adds a map, it asks
// all members anyway.
func (re *reports) keepMapsLocked(r *member, reported []wire.MapState) {
	room := maxForeign
	if slices.ContainsFunc(reported, func(m wire.MapState) bool { return re.maps.find(m.Name) == nil }) {
		for _, o := range re.members.byName {
			if o != r {
				room -= o.report.foreign
			}
		}
	}
	r.report.foreign, r.report.maps = 0, make(map[string]wire.MapState)
	for _, m := range reported {
		if re.maps.find(m.Name) == nil {
			if r.report.foreign >= room {
				continue
			}
			r.report.foreign++
		}
		m.Progress, m.Outline = crdt.Report{}, ""
		r.report.maps[m.Name] = m
	}
	r.report.room = r.rooms()
}

// noteCompared notes the outcome of a comparison of digests with the member.
func (re *reports) noteCompared(p *peer, differ []string, ours, theirs []wire.MapState) {
	re.mu.Lock()
	defer re.mu.Unlock()
	for _, name := range differ {
		if m := re.maps.find(name); m != nil {
			m.differed++
		}
	}
	re.maps.noteOrigins(ours, theirs)
	if r := re.members.of(p); r != nil {
		r.evidence.compared, r.evidence.uncompared = re.cfg.Now(), false
	}
}

// trimOutlines removes the outlines that the member does not need from this member's report.
func (re *reports) trimOutlines(p *peer, ours []wire.MapState) {
	re.mu.Lock()
	defer re.mu.Unlock()
	var reported map[string]wire.MapState
	if r := re.members.of(p); r != nil {
		reported = r.report.maps
	}
	for i := range ours {
		m, theirs := &ours[i], reported[ours[i].Name]
		if theirs.OutlineID == 0 || theirs.OutlineID == m.OutlineID || !m.SameShape(theirs.Map) {
			m.Outline = ""
		}
	}
}

// learnOutlines compares the new outlines in a member's report. It returns the report's maps, with the IDs of the
// previous report where a push/pull has left them out.
func (re *reports) learnOutlines(p *peer, s wire.State) []wire.MapState {
	if !p.Capabilities().Has(wire.CapOptionalFields) {
		return s.Maps
	}
	for _, theirs := range s.Maps {
		onlyID := theirs.Map
		onlyID.Outline = ""
		if m := re.maps.find(theirs.Name); m != nil && m.awaitsOutline(onlyID) {
			if moved, _ := m.compareOutline(theirs.Map); moved != "" {
				re.log.Warn(otherLayoutWarning, "map", m.Name, "member", p.Node, "there", moved)
			}
		}
	}
	re.mu.Lock()
	defer re.mu.Unlock()
	r := re.members.of(p)
	if r == nil {
		return nil
	}
	all, pushPull := slices.Clone(s.Maps), s.Capabilities == 0
	for i := range all {
		m := &all[i]
		was, had := r.report.maps[m.Name]
		switch same := had && was.SameShape(m.Map) && was.Since == m.Since; {
		case pushPull && same:
			m.OutlineID = was.OutlineID
		case pushPull:
			m.OutlineID = unreportedOutline
		case same && was.OutlineID == unreportedOutline && s.Order <= r.report.order: // A push/pull has overtaken this report.
			was.OutlineID = m.OutlineID
			r.report.maps[m.Name] = was
			re.maps.forgetRoutes()
		}
	}
	return all
}

// withOutlineID adds the ID from the member's latest report to a map of a message that carries no ID.
func (re *reports) withOutlineID(p *peer, theirs Map) Map {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		theirs.OutlineID = r.report.maps[theirs.Name].OutlineID
	}
	return theirs
}

// routeOf returns which members get changes in the map. It is worked out again after each
// change of the members or of their maps.
func (re *reports) routeOf(m *localMap) *rumor.Route {
	if to := m.route.Load(); to != nil {
		return to
	}
	re.mu.Lock()
	defer re.mu.Unlock()
	var others []rumor.Member
	for _, r := range re.members.byName {
		if r.peer != nil && r.takes(m) {
			zone := r.Zone
			if r.Protocol == wire.Protocol2 { // The first release knows no zones, so it counts as part of every zone.
				zone = re.cfg.Zone
			}
			others = append(others, rumor.Member{Name: r.name, Zone: zone, Forwards: r.filled(m) && !r.unlisted, Sender: r.peer.rumors})
		}
	}
	to := rumor.NewRoute(rumor.Member{Name: re.members.self, Zone: re.cfg.Zone, Forwards: m.filled}, others)
	m.route.Store(to)
	return to
}

// A crdt.Progress has a mark of each member that ever took part in the map. Reports leave out the marks that
// the receiver has (crdt.Report.Since), so that past members cost no traffic.

// MarkStep returns the step for crdt.Progress.SetStep with which the marks of living members cost the same traffic
// in a cluster of any size. It is 0 in a small cluster.
func (c *Cluster) MarkStep() time.Duration {
	if t := c.relay.topology.Load(); t != nil {
		return t.proofAge
	}
	return 0
}

// abridge returns a report of this member without the marks that the member has.
func (re *reports) abridge(p *peer, mapName string, report crdt.Report) crdt.Report {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		return report.For(r.Node, r.report.receipts[mapName])
	}
	return report
}

// abridgeForAll leaves the marks out of s that all living members have, because memberlist does not say whom a push/pull
// is with. That of a join is with a stranger, and an exchange follows.
func (re *reports) abridgeForAll(s wire.State, join bool) wire.State {
	re.mu.Lock()
	defer re.mu.Unlock()
	for i := range s.Maps {
		m, has := &s.Maps[i], int64(math.MaxInt64)
		for _, r := range re.members.byName {
			if _, takes := r.report.maps[m.Name]; r.peer != nil && (takes || !r.report.received) {
				has = min(has, r.report.receipts[m.Name])
			}
		}
		if has == math.MaxInt64 {
			continue
		}
		if m.Progress = m.Progress.Since(has); join {
			m.Progress = m.Progress.UpToFloor()
		}
	}
	limitMarks(s.Maps)
	return s
}

// noteReceipts takes from a member's report up to when it has the entries of self, which is this member's node ID.
func (mr *memberReport) noteReceipts(reported []wire.MapState, self string) {
	receipts := make(map[string]int64, len(mr.receipts))
	for _, m := range reported {
		if _, kept := mr.maps[m.Name]; kept && m.Filled { // else its store may be a new one
			receipts[m.Name] = max(mr.receipts[m.Name], m.Progress.Has(self))
		}
	}
	mr.receipts = receipts
}

// maxStateMarks limits the marks in one report of all maps. This many fit in a frame, even with the longest node IDs.
const maxStateMarks = 32 << 10

// limitMarks reports empty progress for each map whose marks do not fit. Such a map
// gets its marks across in a later report, once those of the other maps are abridged, or in a session of its own.
func limitMarks(all []wire.MapState) {
	room := maxStateMarks
	for i := range all {
		if progress := &all[i].Progress; len(progress.Marks) > room {
			*progress = crdt.Report{Origin: progress.Origin}
		} else {
			room -= len(progress.Marks)
		}
	}
}
