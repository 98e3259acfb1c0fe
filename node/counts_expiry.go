package node

import (
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// During a roll-out, one side expires an element that the other side still uses. The tombstones of
// its shares would win when the sides meet, and nobody can read the share of a replaced kernel map
// again. So an expired element keeps its shares until this member has the entries of the other side.

// shareLead is how long a share without an entry stays, because it may have overtaken that entry.
const shareLead = 5 * time.Second

// heldExpiry is what a map's counts know about the shares of expired elements. Its zero value is that
// of a start, when the layouts of the members are unknown.
type heldExpiry struct {
	apartAt  int64 // apartAt is the wall time at which a member last had another layout. It is 0 once that member is back.
	hasSides bool  // The store has the entries of all sides.
	keptAt   int64 // keptAt is the wall time at which expired elements last kept their shares.
	ended    bool  // These shares have been ended since.
}

// expires reports whether the counts of elements end by the option expire.
func (c *counts) expires() bool { return c.of.Expire > 0 && !c.of.Shape.IsArray() }

// keepsExpired returns counter.Counting.KeepsExpired. The kept shares have the bounds of held tombstones.
func (x *countsFeature) keepsExpired(c *counts) bool {
	b := c.of
	if !c.expires() || c.expiry.hasSides {
		return false
	}
	entries, _ := b.State.Store.Len()
	crowded := c.sums.Len()-entries > feature.TombstoneLimit(b.Shape.MaxEntries)
	return !crowded && x.progress.holdsTombstones(b, x.host.Now())
}

// noteSides notes whether a member may have used elements of which this member does not know.
func (x *countsFeature) noteSides(c *counts, wall int64) {
	b, e := c.of, &c.expiry
	filled := x.host.Filled(b.Name) // Once this is true, the layouts of the members are known.
	// A member that has stopped counts, too, because it may be rebooting into this layout.
	isBehind := func(m crdt.Mark) bool {
		isForgotten := time.Duration(wall-m.Seen) > x.progress.forgetAfter
		return m.Member != x.self && m.Has < e.apartAt && !isForgotten
	}
	switch {
	case x.progress.cluster.Layouts(b.Name) != nil:
		e.apartAt = wall
	case e.apartAt != 0 && !slices.ContainsFunc(b.State.Store.Progress().Report().Marks, isBehind):
		e.apartAt = 0
	}
	e.hasSides = filled && e.apartAt == 0
}

// endExpired ends the shares that expired elements have kept, once no other side may need them. An
// earlier run or a former map may have kept some, too.
func (x *countsFeature) endExpired(_ context.Context, m *feature.Map, now int64) {
	c := x.maps.counts[m]
	if c == nil || !c.expires() {
		return
	}
	e, wall := &c.expiry, x.host.Wall(now)
	x.noteSides(c, wall)
	if x.keepsExpired(c) {
		e.keptAt = wall
		e.ended = false
	}
	before := wall - int64(shareLead)
	if e.ended || before <= e.keptAt || m.Stage != feature.Live || !x.host.Filled(m.Name) {
		return
	}
	e.ended = true
	c.endWithoutEntry(before)
}
