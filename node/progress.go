package node

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// Each member promises the others a watermark: it will give no change an older timestamp. promiseLag is how far that promise
	// trails the clock. The clock can be set back that far before changes get later timestamps than the time at which they were
	// made.
	promiseLag = 5 * time.Second
	// maxPromise limits how far ahead of this host's clock the watermark of an earlier run is believed, until another member's
	// clock confirms this host's.
	maxPromise = 24 * time.Hour
	// The store collects old tombstones in steps, because each collection searches the whole store. A step is
	// Config.TombstoneMinAge divided by floorSteps, or maxFloorStep if that is shorter.
	floorSteps   = 16
	maxFloorStep = time.Minute
	// In a large cluster, the watermarks of other members advance in steps. There are at least markSteps steps in
	// Config.TombstoneMinAge.
	markSteps = 4
	// An update of a map's progress visits every member. So it runs at most updatesPerStep times a step, and at most once a tick.
	updatesPerStep = 300
	// A map with too many tombstones keeps each only for crowdedAge, which still serves a member that returns soon. If no absent
	// member may return, a map with many deletes keeps each for churnAge.
	crowdedAge = time.Minute
	churnAge   = 10 * time.Second
)

// ErrMemberAlive: Remove refuses to remove a member that is alive.
var ErrMemberAlive = gossip.ErrMemberAlive

// progress tracks what all members have, and collects the tombstones that none needs any more. After New, only the
// event loop uses it.
type progress struct {
	log         *slog.Logger
	board       *finding.Board
	clock       *clocks
	maps        *table
	cluster     *gossip.Cluster
	capture     interface{ Watermark() int64 }
	random      *rand.Rand
	self        string
	minAge      time.Duration // Config.TombstoneMinAge
	forgetAfter time.Duration

	promise        int64    // promise is this member's watermark, a wall time: no further change gets an older timestamp.
	promisedAt     int64    // boot: when promise was last computed
	unreachedSeeds []string // seeds that have not answered yet and block tombstones
	ticks          int
	forgetful      bool // forgetful means that this member is stopping, and is expected back without its state.
}

// resume restores the watermark that a map's past has published, so that this run gives no change an older timestamp.
func (pr *progress) resume(l ledger) {
	pr.promise = max(pr.promise, l.store().Progress().Has(pr.self))
	l.stamps().Promise(pr.promise)
}

// leave records that the other members need no longer keep tombstones for this member, except for the maps that askToWait
// selects. Every local change must have been merged before the call.
func (pr *progress) leave(forGood, keepsState bool) {
	pr.forgetful = !forGood && !keepsState
	pr.promise = max(pr.promise, pr.clock.wall(pr.clock.now()))
	for l := range pr.maps.ledgers() {
		p := l.store().Progress()
		p.Update(pr.self, pr.promise, pr.promise, nil, pr.forgetAfter, true)
		l.stamps().Promise(pr.promise)
		p.Remove(pr.self, pr.promise)
		pr.askToWait(l)
	}
}

// askToWait asks the other members to keep the tombstones of a map, if this member is stopping and its next run needs them.
func (pr *progress) askToWait(l ledger) {
	if b, isMap := l.(*binding); isMap && pr.forgetful && b.State.List.NeedsTombstones() {
		b.State.Store.Progress().StopStateless(pr.self)
	}
}

// update advances this member's watermark, its promise to give no change an older timestamp. It then collects the tombstones
// that all members have.
func (pr *progress) update() {
	wall, boot := pr.clock.wall(pr.clock.now()), pr.clock.now()
	// A published watermark cannot be taken back, even if this host's clock turns out to be wrong. So until another clock
	// confirms this one, the watermark advances only as far as the collection of tombstones needs.
	lag := pr.minAge
	// Right after the start, every other member seems absent.
	mayDrop := boot-pr.clock.openedAt >= int64(crowdedAge)
	for _, b := range pr.maps.all {
		if mayDrop && b.crowded() {
			lag = min(lag, crowdedAge)
		}
	}
	if pr.clock.confirmed() {
		lag = 0
	}
	promise := min(wall, pr.clock.wall(pr.capture.Watermark())) - int64(max(promiseLag, lag))
	if pr.capture.Watermark() == 0 { // the first batch of records is still to come
		promise = pr.promise
	}
	switch { // limit the harm of a clock that is ahead and will be set back
	case pr.clock.confirmed():
	case pr.promise != 0:
		promise = min(promise, pr.promise+2*(boot-pr.promisedAt))
	case boot-pr.clock.openedAt < int64(lag):
		promise = 0
	}
	pr.promise, pr.promisedAt = max(pr.promise, promise, 0), boot
	ready, _ := pr.cluster.Ready()
	pr.unreachedSeeds = nil
	if boot-pr.clock.openedAt < int64(pr.forgetAfter) {
		pr.unreachedSeeds = pr.cluster.Unreached()
	}
	waits := !ready || len(pr.unreachedSeeds) > 0
	pr.ticks++
	every := max(1, int(min(pr.cluster.MarkStep(), pr.minAge)/updatesPerStep/feature.Tick))
	for i, b := range pr.maps.all {
		if (pr.ticks+i)%every != 0 || b.State.Start.MayBackdate() {
			continue
		}
		if (b.announcement == knownFromStart || b.announcement == announcedLate) && (b.Stage == feature.Live || b.Stage == feature.Waiting) {
			pr.reviewSides(b, boot)
			waits := waits || pr.holdsTombstones(b, boot)
			pr.updateMap(b, wall, waits, mayDrop && b.crowded())
			if b.counts != nil {
				pr.updateMap(b.counts, wall, waits, mayDrop && b.counts.churns())
			}
		}
	}
}

// updateMap updates the watermarks of one map, and collects the tombstones that all members have. If waits is set, seeds that
// have never answered, or members with another layout, block the collection. If crowded is set, the map has too many tombstones,
// and neither they nor absent members block it.
func (pr *progress) updateMap(l ledger, wall int64, waits, crowded bool) {
	alive, left := pr.cluster.Taking(l.name())
	p := l.store().Progress()
	for member, at := range left {
		p.Remove(member, min(at.UnixNano(), wall)) // this host's clock may have been ahead
	}
	heard := make(map[string]int64, len(alive))
	for member, at := range alive {
		if at != 0 {
			heard[member] = pr.clock.wall(at)
		}
	}
	age := pr.minAge
	if crowded {
		age, waits = min(age, crowdedAge), false
		for _, m := range p.Report().Marks {
			if _, there := alive[m.Member]; m.Member != pr.self && p.WaitsFor(m.Member, wall, pr.forgetAfter) && !there {
				pr.log.Warn("too many tombstones to wait for a member that is gone: when that member returns, it takes the cluster's state",
					"map", l.name(), "member", m.Member)
				p.Remove(m.Member, wall)
			}
		}
	}
	away := func(m crdt.Mark) bool {
		return wall-m.Out < int64(pr.forgetAfter) && !p.WaitsFor(m.Member, wall, pr.forgetAfter)
	}
	if l.churns() && !slices.ContainsFunc(p.Report().Marks, away) {
		age = min(age, churnAge)
	}
	if pr.clock.confirmed() {
		p.ClampTimes(wall)
	}
	p.SetStep(min(pr.cluster.MarkStep(), age/markSteps, pr.forgetAfter/markSteps))
	p.Update(pr.self, wall, pr.promise, heard, pr.forgetAfter, waits)
	pr.askToWait(l)
	l.stamps().Promise(pr.promise)
	stable, reported, _ := p.Stable(wall, pr.forgetAfter)
	for member, has := range p.Stateless(wall, pr.forgetAfter) {
		if _, there := alive[member]; !crowded || there || member == pr.self {
			stable = min(stable, has)
			continue
		}
		f := status.Finding{Code: status.CodeTombstonesDropped, Map: l.name(), Member: member, Remedy: "empty its map before its agent starts, or deleted entries can come back",
			Evidence: "map " + l.name() + ": too many tombstones to wait for a member that stopped without state (" + member + ")"}
		pr.board.Report(f)
		p.Release(member, wall)
	}
	state := l.replication()
	floor := min(stable, reported-int64(age))
	if step := int64(min(age/floorSteps, maxFloorStep)); floor >= max(p.Floor(), state.allowedFloor)+step {
		state.allowedFloor = floor
		l.store().RaiseFloor(l.spareLasting(floor), pr.busy(l))
		l.stamps().Promise(pr.promise)
	}
	l.store().Collect(pr.busy(l))
}

// busy returns a test for the tombstones that must stay although they are old enough to be collected.
func (pr *progress) busy(l ledger) func(crdt.Slot) bool {
	now := pr.clock.now()
	return func(slot crdt.Slot) bool { return l.keepsTombstone(slot, now) }
}

// raiseFloorToDropped collects the tombstones by which old entries were trimmed from an LRU map's store, as far as all members
// have these tombstones. It does not wait for Config.TombstoneMinAge.
func (pr *progress) raiseFloorToDropped(b *feature.Map, now int64) {
	p := b.State.Store.Progress()
	stable, _, _ := p.Stable(pr.clock.wall(now), pr.forgetAfter)
	if floor := min(stable, b.State.LRU.Cache.DroppedUpTo()); floor > p.Floor() {
		b.State.Store.RaiseFloor(floor, pr.busy(pr.maps.bindingOf(b)))
		b.State.Stamps.Promise(pr.promise)
	}
}

// heldBackBy returns the member or the seed that keeps the tombstones of a map for too long; empty for none.
func (pr *progress) heldBackBy(b *binding, wall int64) string {
	_, tombstones := b.State.Store.Len()
	lasting := b.State.List.Lasting()
	staysAnyway := lasting > 0 && tombstones <= lasting
	if staysAnyway || pr.holdsTombstones(b, pr.clock.now()) { // No member is at fault.
		return ""
	}
	p := b.State.Store.Progress()
	stable, _, last := p.Stable(wall, pr.forgetAfter)
	relay := heldBackRounds * pr.cluster.MarkStep() // In a large cluster, marks take several hops.
	if pr.clock.now()-pr.clock.openedAt < int64(relay) || stable >= wall-int64(pr.minAge+promiseLag+heldBackRounds*pr.clock.syncInterval+relay) {
		return ""
	}
	if last == pr.self && len(pr.unreachedSeeds) > 0 {
		return "seed " + pr.unreachedSeeds[0]
	}
	return last
}

// learn merges what another member reported of its progress. See crdt.Store.Learn.
func (pr *progress) learn(l ledger, r crdt.Report, complete bool) {
	wall := pr.clock.wall(pr.clock.now())
	believed := wall + int64(maxPromise)
	if pr.clock.confirmed() { // the earlier run cannot have promised more
		believed = wall + int64(pr.clock.maxSkew)
	}
	state := l.replication()
	for _, m := range r.Marks {
		state.ranBefore = state.ranBefore || (m.Member == pr.self && pr.isOfEarlierRun(m))
		// Another member knows a later watermark of this member, which an earlier run published before its state was lost. Adopt
		// that watermark. If this host's clock is behind, both runs stamp their changes just after it, so a random offset keeps
		// their versions apart.
		if has := min(m.Has, believed); m.Member == pr.self && has > pr.promise {
			pr.promise = has + 1 + pr.random.Int64N(int64(time.Millisecond))
		}
	}
	if b, isMap := l.(*binding); isMap {
		pr.warnOfForgotten(b, r)
		if complete {
			b.State.Start.FirstRead.Exchanged()
		}
	}
	l.store().Learn(r, complete, wall, pr.busy(l))
	l.stamps().Promise(pr.promise)
}

// isOfEarlierRun reports whether a mark of this member shows a stop, or a watermark from before this run's first one.
func (pr *progress) isOfEarlierRun(m crdt.Mark) bool {
	first := pr.clock.wall(pr.clock.openedAt) - int64(promiseLag)
	return m.Out > 0 || (m.Has > 0 && m.Has < first)
}

// warnOfForgotten warns once if deleted entries may come back. That is the case if this run began with elements but without
// saved state, and the report shows that the cluster has collected tombstones from after the earlier run's last watermark. The
// cluster does that only when no member waits for this one.
func (pr *progress) warnOfForgotten(b *binding, r crdt.Report) {
	if b.forgotten || b.resumed || !b.State.List.NeedsTombstones() || !b.State.List.HasPreexisting() {
		return
	}
	if has := r.Has(pr.self); has > 0 && has < min(r.Floor, pr.clock.wall(pr.clock.openedAt)) {
		b.forgotten = true
		f := status.Finding{Code: status.CodeForgottenDeletes, Map: b.Name, Remedy: "check the map, and keep the state directory as long as the map",
			Evidence: "map " + b.Name + ": this agent has returned without state, and the other members have forgotten the deletes of its absence, " +
				"so deleted entries can come back, or this host's new ones be lost"}
		pr.board.Report(f, "absent_since", time.Unix(0, has).UTC())
	}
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
	if err := n.loop.Call(ctx, func() {
		wall := n.clock.wall(n.clock.now())
		for l := range n.maps.ledgers() {
			p := l.store().Progress()
			if p.Knows(member) {
				known = true
				p.Remove(member, wall)
				p.Release(member, wall)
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
		return fmt.Errorf("member %s is removed here, and not on all: %s; remove it once more when they answer", member, phrase.List(missed, ", "))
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
