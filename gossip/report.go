package gossip

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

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
		s.Maps = append(s.Maps, wire.MapState{Map: *m.spec(), Filled: m.filled, Room: m.room})
	}
	return s, all, changes
}

// markRefused marks the maps of this member's report that have another layout on the member.
func (re *reports) markRefused(p *peer, ours []wire.MapState) {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		for i := range ours {
			theirs, has := r.maps[ours[i].Name]
			ours[i].Refused = has && !theirs.SameShape(ours[i].Map)
		}
	}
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

// learn takes over a member's report of its maps.
func (re *reports) learn(p *peer, s wire.State) {
	re.mu.Lock()
	defer re.mu.Unlock()
	r := re.members.of(p)
	if r == nil || s.Order <= r.order {
		return // it is late: the member has reported again since
	}
	before := r.maps
	r.reported, r.order, r.lacking = true, s.Order, s.Lacking
	re.keepMapsLocked(r, s.Maps)
	r.noteReceipts(s.Maps, re.cfg.Node)
	for _, ours := range re.maps.all() {
		theirs, has := r.maps[ours.Name]
		if !r.shares(ours) {
			delete(r.equal, ours.Name)
		}
		if was, had := before[ours.Name]; has && !ours.SameShape(theirs.Map) && (!had || !was.SameShape(theirs.Map)) {
			re.mu.logLater(re.log.Warn, otherLayoutWarning,
				"map", ours.Name, "member", r.Node, "there", theirs.Shape(), "here", ours.Shape())
		}
	}
	re.readiness.reviewLocked()
}

// maxForeign bounds the maps that this member does not have and remembers, counted
// for each member that reported one.
const maxForeign = 64 << 10

// keepMapsLocked notes the maps that a member reported. Of those that this member does
// not have, it leaves out what there is no room for: when this member adds a map, it asks
// all members anyway.
func (re *reports) keepMapsLocked(r *member, reported []wire.MapState) {
	room := maxForeign
	for _, o := range re.members.byName {
		if o != r {
			room -= o.foreign
		}
	}
	r.foreign, r.maps = 0, make(map[string]wire.MapState)
	for _, m := range reported {
		if re.maps.find(m.Name) == nil {
			if r.foreign >= room {
				continue
			}
			r.foreign++
		}
		m.Progress, m.Outline = crdt.Report{}, ""
		r.maps[m.Name] = m
	}
	r.room = r.rooms()
}

// typeOf returns the type that the member reported of its map, empty if it reported none.
func (re *reports) typeOf(p *peer, mapName string) string {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		return r.maps[mapName].Type
	}
	return ""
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
		r.compared, r.uncompared = re.cfg.Now(), false
	}
}
