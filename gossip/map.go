package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// localMap is one replicated map of this member.
type localMap struct {
	Map     // does not change; Spec has the present outline
	replica Replica
	outline atomic.Pointer[localOutline]
	added   uint64                      // localMaps.changes when it was added; does not change
	addedAt int64                       // Config.Boot of that moment
	route   atomic.Pointer[rumor.Route] // nil: to be worked out; stored with the guard held

	using   sync.RWMutex // held for reading while the Replica is asked about the map
	dropped bool         // see Drop; guarded by using

	// The guard protects the rest.
	fillState
	room     Room
	missing  Missing
	differed uint64 // Stats.Differences

	// shortSince is Config.Boot when entries last began to wait for the kernel map; 0: before the map was filled.
	shortSince int64
}

// use calls fn, which asks the Replica about the map, unless the map was dropped. So no
// answer is about another map of that name. fn must not call use.
func (m *localMap) use(fn func() error) error {
	m.using.RLock()
	defer m.using.RUnlock()
	if m.dropped {
		return rumor.ErrMapDropped
	}
	return fn()
}

// Store returns the map's store. Only the event loop may call it.
func (m *localMap) Store() *crdt.Store { return m.replica.Store(m.Name) }

// Read is Replica.Read, unless the map was dropped.
func (m *localMap) Read(ctx context.Context, fn func(*crdt.Store)) error {
	return m.use(func() error { return m.replica.Read(ctx, m.Name, fn) })
}

// localMaps is the maps of this member. They are found without a lock. The guard protects
// the rest.
type localMaps struct {
	*env
	replica Replica

	set     atomic.Pointer[mapSet] // replaced by each map that is added or dropped; nil: none yet
	changes uint64                 // how often set was replaced
	lacking []string               // maps that this host has no kernel map of, sorted; never changed in place
	parts   map[string]Part        // see SetParts; never changed in place
	origin  int64                  // see noteOrigins
	reports uint64                 // that were made for other members

	routeChanges uint64 // counts the calls of forgetRoutes
	filledBefore bool   // an earlier run had all its maps filled
}

type mapSet struct {
	byName map[string]*localMap
	all    []*localMap // in the order in which they were added
}

// add adds maps whose names are free.
func (s *localMaps) add(maps ...Map) {
	all := slices.Clip(s.all())
	for _, m := range maps {
		local := &localMap{Map: m, replica: s.replica, added: s.changes + 1, addedAt: s.cfg.Boot()}
		local.setOutline(m.Outline)
		all = append(all, local)
	}
	s.replace(all)
}

func (s *localMaps) replace(all []*localMap) {
	next := &mapSet{byName: make(map[string]*localMap, len(all)), all: all}
	for _, m := range all {
		next.byName[m.Name] = m
	}
	s.set.Store(next)
	s.changes++
}

// all returns the maps in the order in which they were added. Needs no lock.
func (s *localMaps) all() []*localMap {
	if set := s.set.Load(); set != nil {
		return set.all
	}
	return nil
}

// find returns the map of that name, nil if this member has none. Needs no lock.
func (s *localMaps) find(name string) *localMap {
	if set := s.set.Load(); set != nil {
		return set.byName[name]
	}
	return nil
}

func (s *localMaps) allFilled() bool {
	return !slices.ContainsFunc(s.all(), func(m *localMap) bool { return !m.filled })
}

// rooms returns what this member reports of the room in its maps.
func (s *localMaps) rooms() map[string]Room {
	rooms := make(map[string]Room)
	for _, m := range s.all() {
		if m.room != (Room{}) {
			rooms[m.Name] = m.room
		}
	}
	return rooms
}

// inboxLimit is how many bytes may wait from one member: some entries of the largest
// map. Needs no lock.
func (s *localMaps) inboxLimit() int {
	largest := 0
	for _, m := range s.all() {
		largest = max(largest, m.KeyBytes+m.ValueBytes)
	}
	return maxInboxBytes + 3*largest
}

// forgetRoutes is called when the members that take part in a map may have changed.
func (s *localMaps) forgetRoutes() {
	s.routeChanges++
	for _, m := range s.all() {
		m.route.Store(nil)
	}
}

// Add replicates one more map from now on, as if it had been in Config.Maps. It announces
// the map to the other members, and their entries come in the background (Filled). Members
// whose map of that name has another shape have no part in it (Layouts). The Replica must
// know the map before Add is called. Add returns an error if the name is taken, the map is
// invalid, there are too many, or after Close. It does not block, and may be called before Run.
func (c *Cluster) Add(m Map) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life.closed {
		return fmt.Errorf("add map %s: the cluster is closed", m.Name)
	}
	shapes := make([]Map, 0, len(c.maps.all())+1)
	for _, o := range c.maps.all() {
		shapes = append(shapes, o.Map)
	}
	if err := errors.Join(validateMaps(append(shapes, m))...); err != nil {
		return fmt.Errorf("add map %s: %w", m.Name, err)
	}
	c.maps.add(m)
	for _, p := range c.members.peers() {
		p.batches.raise(c.maps.inboxLimit())
		p.control.raise(c.maps.inboxLimit())
	}
	for _, r := range c.members.byName {
		delete(r.evidence.equal, m.Name) // that was another map of this name
	}
	c.readiness.reviewLocked()
	c.members.announceMaps()
	return nil
}

const (
	// Drop hands the map over to dropHeirs members, and asks dropAsked at a time.
	dropHeirs = 2
	dropAsked = 4
)

// Drop ends the replication of a map here. Before that, it gives two members that have the
// map (or the only one) all that this member has of it, for as long as ctx lasts. An error
// says that fewer have it all; the map is dropped all the same. After Drop, the Replica is
// not asked about the map any more, and Add takes another one of that name. Drop does
// nothing about a map that this member does not have.
//
// The Replica must answer until Drop returns.
func (c *Cluster) Drop(ctx context.Context, mapName string) error {
	m := c.maps.find(mapName)
	if m == nil {
		return nil
	}
	err := c.handOverMap(ctx, m)
	c.mu.Lock()
	c.maps.replace(slices.DeleteFunc(slices.Clone(c.maps.all()), func(o *localMap) bool { return o == m }))
	for _, p := range c.members.peers() {
		p.sync.CancelSession(m, rumor.ErrMapDropped)
	}
	c.readiness.reviewLocked()
	c.members.announceMaps()
	c.mu.Unlock()
	m.using.Lock() // waits for those that ask the Replica
	m.dropped = true
	m.using.Unlock()
	return err
}

// handOverMap is the first part of Drop.
func (c *Cluster) handOverMap(ctx context.Context, m *localMap) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // more members have been asked than need to answer
	c.mu.Lock()
	heirs := c.members.peersWhere(func(r *member) bool { return r.shares(m) && !r.peer.rumors.Stalled() && c.life.running.Load() })
	c.mu.Unlock()
	have, want := 0, min(dropHeirs, len(heirs))
	answers := make(chan error, len(heirs))
	slots := make(chan struct{}, dropAsked)
	for _, p := range heirs {
		c.life.launch(func() {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			defer func() { <-slots }()
			_, err := p.sync.SyncMap(ctx, m) // perhaps one that had begun before the last changes
			if err == nil {
				_, err = p.sync.SyncMap(ctx, m)
			}
			answers <- err
		})
	}
	var failures []error
	for asked := 0; have < want && asked < len(heirs); asked++ {
		select {
		case err := <-answers:
			if err == nil {
				have++
			} else {
				failures = append(failures, err)
			}
		case <-ctx.Done():
			asked = len(heirs)
		case <-c.life.ctx.Done():
			asked = len(heirs)
		}
	}
	if have < want {
		return fmt.Errorf("drop map %s: all that this member knows of the map has reached only %d of %s: %w", m.Name, have, phrase.Count(want, "member"), errors.Join(append(failures, context.Cause(ctx))...))
	}
	return nil
}

// SetRoom sets what this member reports of the room in its map. The report goes with the next
// comparison of digests: all members have it within some SyncIntervals, in a large cluster
// within minutes. Another MaxEntries is announced at once. Numbers are cut to 0 to math.MaxInt32. A map that this member does not have
// is ignored. SetRoom does not block.
func (c *Cluster) SetRoom(mapName string, r Room) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.maps.find(mapName); m != nil {
		before := m.room.MaxEntries
		m.room = Room{MaxEntries: min(max(r.MaxEntries, 0), wire.MaxRoom), Waiting: min(max(r.Waiting, 0), wire.MaxRoom)}
		if m.room.Waiting > 0 && m.missing.Waiting > 0 {
			c.pollReplacementsLocked(m)
		}
		if m.room.MaxEntries != before {
			c.maps.changes++
			c.members.announceMaps()
		}
	}
}

// SetLacking names the maps that this member should have and of which its host has no
// kernel map at present. The report goes where that of SetRoom goes. At most
// 1024, in any order; the caller keeps the slice. It does not block.
func (c *Cluster) SetLacking(mapNames []string) {
	names := slices.Sorted(slices.Values(mapNames))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.maps.lacking = names[:min(len(names), wire.MaxMaps)]
}

// noteOrigins keeps localMaps.origin at the least origin of this member's stores, and of other members' stores
// of maps that this member does not take part in. A member that is no older than that makes no map unfilled.
func (s *localMaps) noteOrigins(ours, theirs []wire.MapState) {
	for _, m := range ours {
		s.origin = min(s.origin, m.Progress.Origin)
	}
	for _, m := range theirs {
		if m.Known && s.exchanged(m.Map) == nil {
			s.origin = min(s.origin, m.Progress.Origin)
		}
	}
}

// unfill is called when this member takes over the ID of another cluster.
func (s *localMaps) unfill() {
	for _, m := range s.all() {
		m.setFill(fillState{refills: m.filled || m.refills, notBefore: s.cfg.Boot() + int64(founderWait)})
	}
}

// exchanged returns this member's map of that name if it accepts theirs, else nil.
func (s *localMaps) exchanged(theirs Map) *localMap {
	if m := s.find(theirs.Name); m != nil && m.accepts(theirs) {
		return m
	}
	return nil
}

func (m *localMap) setFill(s fillState) {
	m.fillState = s
	m.route.Store(nil) // only a filled member passes on what others send of the map
}

// SetGroups names maps that belong together, because elements of later maps in a group refer
// to elements of earlier ones. So updates of earlier maps arrive first, and their deletes last.
// Each name is in one group at most.
//
// HAZARD: if a connection breaks, entries are left to anti-entropy. Until the next exchange, an
// element may lack the one that it refers to.
func (c *Cluster) SetGroups(g [][]string) {
	c.spreader.SetGroups(g)
}

// Spread sends entries to other members: those in the given slots of the map's store. from
// is empty for local changes, else the node ID of the member that sent the entries, which
// were new to this member. The owner of the store calls it. A few local changes leave at once,
// see package rumor. Of others, Spread copies only the slots; an entry is read when it leaves, so the
// newest one is sent. It never blocks, and calls only Replica.Store. It ignores unknown maps. For
// a member that acknowledges nothing, slots are dropped and counted, and anti-entropy brings the
// entries.
func (c *Cluster) Spread(mapName string, slots []crdt.Slot, from string) {
	local := c.maps.find(mapName)
	if local == nil || len(slots) == 0 || !c.life.running.Load() {
		return
	}
	c.reports.routeOf(local).Spread(local, slots, from)
}

// useAll is localMap.use for each map, up to the first error. The Replica serves all together: on a busy host, a wait
// for each map would outlast every timeout. fn must not block.
func (s *localMaps) useAll(ctx context.Context, fn func(Stores, *localMap) error) (err error) {
	all := s.all() // the same order for all callers
	for _, m := range all {
		m.using.RLock()
		defer m.using.RUnlock()
	}
	stopped := s.replica.Together(ctx, func(stores Stores) {
		for _, m := range all {
			if m.dropped {
				continue
			}
			if err = fn(stores, m); err != nil {
				err = fmt.Errorf("map %s: %w", m.Name, err)
				return
			}
		}
	})
	return cmp.Or(stopped, err)
}
