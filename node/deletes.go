package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/phrase"
)

const (
	// promiseLag is how far this host's clock can be set back before changes get a later
	// stamp than the time at which they were made.
	promiseLag = 5 * time.Second
	// Until another member's clock confirms this host's, an earlier run's promise is cut to
	// this far ahead of it.
	maxPromise = 24 * time.Hour
	// The store drops old tombstones in steps, because each one searches the whole store. A
	// step is this part of a tombstone's least age, or maxFloorStep if that is shorter.
	floorSteps   = 16
	maxFloorStep = time.Minute
	// Where there are too many tombstones, each is kept for crowdedAge only.
	crowdedAge = time.Minute
)

// ErrMemberAlive: Remove refuses to remove a member that is alive.
var ErrMemberAlive = gossip.ErrMemberAlive

// Above this many tombstones of a map, absent members no longer block them.
func tombstoneLimit(maxEntries int) int { return max(64<<10, 2*maxEntries) }

// updateProgress promises the other members to stamp nothing older than some time, and
// collects the tombstones that all members have.
func (n *owner) updateProgress() {
	// An idle host has no records, and must promise, too. Whoever waits for a batch hears of it at once.
	if n.kernel.Now()-n.upto >= int64(promiseLag) || slices.ContainsFunc(n.maps, func(b *binding) bool { return n.upto < b.validFrom || n.on.wantsBarrier(b) }) {
		n.barrier()
	}
	if !slices.ContainsFunc(n.maps, func(b *binding) bool { return b.kernel != nil }) {
		n.upto = n.kernel.Now()
	}
	wall, boot := n.wall(n.kernel.Now()), n.kernel.Now()
	// A promise holds even if this host's clock turns out to be wrong. So until another clock
	// confirms it, promise no more than the floor needs.
	lag := n.config.TombstoneMinAge
	// Right after the start, every other member seems absent.
	mayDrop := boot-n.openedAt >= int64(crowdedAge)
	for _, b := range n.maps {
		if mayDrop && b.crowded() {
			lag = min(lag, crowdedAge)
		}
	}
	if n.time.Confirmed() {
		lag = 0
	}
	promise := min(wall, n.wall(n.upto)) - int64(max(promiseLag, lag))
	if n.upto == 0 { // the first batch of records is still to come
		promise = n.promise
	}
	switch { // limit the harm of a clock that is ahead and will be set back
	case n.time.Confirmed():
	case n.promise != 0:
		promise = min(promise, n.promise+2*(boot-n.promisedAt))
	case boot-n.openedAt < int64(lag):
		promise = 0
	}
	n.promise, n.promisedAt = max(n.promise, promise, 0), boot
	ready, _ := n.cluster.Ready()
	n.unreachedSeeds = nil
	if boot-n.openedAt < int64(n.config.ForgetAfter) {
		n.unreachedSeeds = n.cluster.Unreached()
	}
	waits := !ready || len(n.unreachedSeeds) > 0
	for _, b := range n.maps {
		if (b.announcement == knownFromStart || b.announcement == announcedLate) && (b.stage == live || b.stage == waiting) {
			n.updateMapProgress(b, wall, waits, mayDrop && b.crowded())
			if b.counts != nil {
				n.updateMapProgress(b.counts.store, wall, waits, mayDrop && b.counts.store.crowded())
			}
		}
	}
}

// crowded reports whether the map has too many tombstones to wait for absent members.
func (b *binding) crowded() bool {
	_, tombstones := b.Store.Len()
	return tombstones > tombstoneLimit(b.shape.MaxEntries) || b.Cache.Crowded()
}

// updateMapProgress updates the Progress of one map and drops the tombstones that all members
// have. waits: seeds that never answered block them. crowded: absent members do not.
func (n *owner) updateMapProgress(b *binding, wall int64, waits, crowded bool) {
	alive, left := n.cluster.Taking(b.Name)
	p := b.Store.Progress()
	for member, at := range left {
		p.Remove(member, min(at.UnixNano(), wall)) // this host's clock may have been ahead
	}
	heard := make(map[string]int64, len(alive))
	for member, at := range alive {
		if at != 0 {
			heard[member] = n.wall(at)
		}
	}
	age := n.config.TombstoneMinAge
	if crowded {
		age, waits = min(age, crowdedAge), false
		for _, m := range p.Report().Marks {
			if _, there := alive[m.Member]; m.Member != n.config.Node && p.WaitsFor(m.Member, wall, n.config.ForgetAfter) && !there {
				n.log.Warn("too many deletes to wait for a member that is gone: when it is back, it takes the cluster's state",
					"map", b.Name, "member", m.Member)
				p.Remove(m.Member, wall)
			}
		}
	}
	if n.time.Confirmed() {
		p.ClampTimes(wall)
	}
	p.Update(n.config.Node, wall, n.promise, heard, n.config.ForgetAfter, waits)
	b.Stamps.Promise(n.promise)
	stable, reported, _ := p.Stable(wall, n.config.ForgetAfter)
	floor := min(stable, reported-int64(age))
	if step := int64(min(age/floorSteps, maxFloorStep)); floor >= p.Floor()+step {
		b.Store.RaiseFloor(floor, b.Busy)
		b.Stamps.Promise(n.promise)
	}
	b.Store.Collect(b.Busy)
}

// raiseFloorToDropped forgets the entries that were dropped from an LRU map, as far as all members have them.
func (n *owner) raiseFloorToDropped(b *binding, now int64) {
	p := b.Store.Progress()
	stable, _, _ := p.Stable(n.wall(now), n.config.ForgetAfter)
	if floor := min(stable, b.Cache.DroppedUpTo()); floor > p.Floor() {
		b.Store.RaiseFloor(floor, b.Busy)
		b.Stamps.Promise(n.promise)
	}
}

// heldBackBy returns the member or the seed that keeps the tombstones of a map for too long; empty for none. A dead
// member that no longer counts is not named: no one has to act, and Config.ForgetAfter ends the wait.
func (n *Node) heldBackBy(b *binding, wall int64) string {
	p := b.Store.Progress()
	stable, _, last := p.Stable(wall, n.config.ForgetAfter)
	if stable >= wall-int64(n.config.TombstoneMinAge+promiseLag+heldBackRounds*n.config.SyncInterval) {
		return ""
	}
	if last == n.config.Node && len(n.unreachedSeeds) > 0 {
		return "seed " + n.unreachedSeeds[0]
	}
	members := n.cluster.Members()
	if slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Node == last }) {
		return last
	}
	for _, m := range members {
		if m.Absent && p.WaitsFor(m.Node, wall, n.config.ForgetAfter) {
			return m.Node
		}
	}
	return ""
}

// learn merges what another member reported of its progress. See crdt.Store.Learn.
func (n *owner) learn(b *binding, r crdt.Report, complete bool) {
	wall := n.wall(n.kernel.Now())
	believed := wall + int64(maxPromise)
	if n.time.Confirmed() { // the earlier run cannot have promised more
		believed = wall + int64(n.config.MaxClockSkew)
	}
	for _, m := range r.Marks {
		// Another member knows a later promise of this one: an earlier run made it, and its
		// state is lost. Adopt it. If this host's clock is behind, both runs stamp changes
		// just after it; the random part keeps their versions apart.
		if has := min(m.Has, believed); m.Member == n.config.Node && has > n.promise {
			n.promise = has + 1 + n.random.Int64N(int64(time.Millisecond))
		}
	}
	b.Store.Learn(r, complete, wall, b.Busy)
	b.Stamps.Promise(n.promise)
}

// Remove treats a member that is gone for good like one that left: it no longer blocks
// tombstones, and the others can be in sync without it. Remove reports this to all living
// members. Its error names those that did not answer within 3 s, and those to which the
// member is alive. Call it again then. If the member comes back, it takes the cluster's
// state for every key that it did not change while it was absent.
//
// If the member is alive or suspect here, Remove changes nothing and returns
// ErrMemberAlive. It also returns an error if no member ever had that ID. A member that no longer
// counts can be removed again.
func (n *Node) Remove(ctx context.Context, member string) error {
	if err := n.cluster.Remove(member); err != nil {
		return fmt.Errorf("remove member %s: %w: stop its agent first", member, err)
	}
	known := n.cluster.Knew(member)
	if err := n.call(ctx, func() {
		wall := n.wall(n.kernel.Now())
		for b := range n.stores() {
			p := b.Store.Progress()
			if p.Knows(member) {
				known = true
				p.Remove(member, wall)
			}
		}
	}); err != nil {
		return err
	}
	if !known {
		return n.noSuchMember(member)
	}
	var missed []string
	for _, a := range n.cluster.RemoveAll(ctx, member) {
		if a.Err != nil {
			missed = append(missed, a.Node+": "+a.Err.Error())
		}
	}
	if len(missed) > 0 {
		return fmt.Errorf("member %s is removed here, and not on all: %s; remove it once more when they answer", member, strings.Join(missed, ", "))
	}
	return nil
}

// noSuchMember returns the error for a name that no member ever had.
func (n *Node) noSuchMember(name string) error {
	var all, missed []string
	for _, m := range n.cluster.Members() {
		if all = append(all, m.Node); m.Absent {
			missed = append(missed, m.Node)
		}
	}
	switch like := phrase.Similar(name, missed); {
	case like != "":
		return fmt.Errorf("no member is named %s: did you mean %s?", name, like)
	case len(missed) > 0:
		return fmt.Errorf("no member is named %s: the cluster misses %s", name, phrase.Some(missed))
	}
	return fmt.Errorf("no member is named %s: the members are %s", name, phrase.Some(all))
}
