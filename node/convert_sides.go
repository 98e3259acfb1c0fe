package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/convert"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/private"
	"github.com/mapgossip/mapgossip/internal/schema"
)

// While the members have different layouts of a map with the option convert, each side keeps its
// tombstones for the other side. A store that began empty on a side, on a new host or after a
// refusal, is incomplete until it has the entries of a complete one, or of a load.

// sides is what a binding with the option convert knows about the other layouts of its map.
type sides struct {
	completeness
	types string // types describes the latest kernel map, see convert.Types.
	// apartAt is the boot time at which a member last had another layout, or at which the binding began.
	apartAt  int64
	sawOther bool // A member has had another layout since the binding began.
}

// completeness says whether a store may lack the entries of another layout.
type completeness struct {
	Incomplete bool `json:"incomplete,omitempty"`
	// Refusal says why this host's entries were not converted. It can have a key and a value.
	Refusal string `json:"refusal,omitempty"`
	// PublicRefusal says the same without them. Release 0.8.0 has not saved it.
	PublicRefusal string `json:"public_refusal,omitempty"`
}

// cause returns the clause that says why the entries were not converted.
func (c completeness) cause() error {
	return private.Hide(errors.New(c.Refusal), cmp.Or(c.PublicRefusal, "of what the agent's log names"))
}

// savedConversion is what a later conversion must know about a map, besides its stores.
type savedConversion struct {
	completeness
	Types   string `json:"types,omitempty"`
	MapType string `json:"map_type,omitempty"`
	Added   []byte `json:"added,omitempty"` // Added is set until the first scan is over, see FirstRead.TakeAdded.
	// These are as in mapMeta, which a formerMap does not keep.
	Unstamped   []crdt.Timestamp `json:"unstamped,omitempty"`
	Horizon     int64            `json:"horizon,omitempty"`
	EvictedNone bool             `json:"evicted_none,omitempty"`
}

func (b *binding) converts() bool { return option.Converts(b.MapOptions) }

// noteTypes records the types of the kernel map, if the option needs them.
func (b *binding) noteTypes() {
	switch {
	case !b.converts():
		b.sides = sides{}
	case b.Kernel != nil:
		b.sides.types = convert.Types(b.Kernel.Layouts())
	}
}

// resumeSides takes over what an earlier run or a former map knew. A kernel map has the later types.
func (b *binding) resumeSides(was savedConversion) {
	b.sides.completeness = was.completeness
	b.sides.types = was.Types
	b.noteTypes()
}

// savedConversion returns the zero value for a map without the option.
func (b *binding) savedConversion() savedConversion {
	if !b.converts() {
		return savedConversion{}
	}
	return savedConversion{completeness: b.sides.completeness, Types: b.sides.types, MapType: b.Shape.Type, Added: b.State.FirstRead.Added(),
		Unstamped: b.State.FirstRead.Pending(), Horizon: b.State.LRU.Cache.Horizon(), EvictedNone: b.State.Backlog.Evicted() == 0}
}

// reviewSides notes whether a member has another layout of b, and whether the store is complete.
func (pr *progress) reviewSides(b *binding, now int64) {
	if !b.converts() {
		return
	}
	s := &b.sides
	filled, _ := pr.cluster.Filled(b.Name) // Once this is true, the layouts of the members are known.
	if pr.cluster.Layouts(b.Name) != nil {
		s.apartAt = now
		s.sawOther = true
	}
	switch {
	case b.State.IsComplete():
		s.completeness = completeness{}
	case !s.Incomplete, filled && s.Refusal == "" && !pr.awaitsOtherSide(b, now):
		b.setComplete()
	}
}

func (b *binding) setComplete() {
	b.sides.completeness = completeness{}
	b.State.MarkComplete()
}

// holdsTombstones reports whether the tombstones of b must stay for hosts of another layout. That
// lasts for Config.TombstoneMinAge after the last of them was seen, because it may be rebooting.
func (pr *progress) holdsTombstones(b *binding, now int64) bool {
	return b.converts() && now-b.sides.apartAt < int64(pr.minAge)
}

// awaitsOtherSide reports whether a member with another layout may still bring its entries along.
func (pr *progress) awaitsOtherSide(b *binding, now int64) bool {
	return b.sides.sawOther && pr.holdsTombstones(b, now)
}

// incompleteWait returns what readiness waits for on a host that never had the entries of b, or "".
func (pr *progress) incompleteWait(b *binding) string {
	if !b.sides.Incomplete || b.sides.Refusal != "" || b.State.IsComplete() {
		return ""
	}
	if pr.cluster.Layouts(b.Name) == nil && !pr.awaitsOtherSide(b, pr.clock.now()) {
		return ""
	}
	return fmt.Sprintf("only members with another layout have its entries: give one of them this layout, or run '%s' here with a dump of theirs", b.loadCommand())
}

// unconverted returns the error of a map whose entries are missing after a refusal, or nil.
func (b *binding) unconverted() error {
	if b.sides.Refusal == "" || b.State.IsComplete() {
		return nil
	}
	return fmt.Errorf("the entries of the former layout were not converted, because %w: %s", b.sides.cause(), b.refusalRemedy())
}

// refusalRemedy says how the entries get into b after a refusal. Any refusal can hide a rename.
func (b *binding) refusalRemedy() string {
	return fmt.Sprintf("unless a member with the new layout has the entries, run 'mapgossip dump %s -o json' on a host with the old layout, or take a backup; "+
		"if a struct member was renamed, first rename it in that file, because members are matched by name; then run '%s' here", b.Name, b.loadCommand())
}

// loadCommand returns the command that restores b from a dump, with the sums if a load can set them.
func (b *binding) loadCommand() string {
	counters := schema.Describe(b.fields).Counters
	hasWindows := slices.ContainsFunc(counters, func(c schema.DescribedCounter) bool { return c.Since })
	if len(counters) == 0 || hasWindows {
		return fmt.Sprintf("mapgossip load %s FILE", b.Name)
	}
	return fmt.Sprintf("mapgossip load %s FILE --counters", b.Name)
}

// promiseNow advances this member's watermark of a map that gets another layout, so that the members
// which keep the old one know that they have its last writes. Every local change must have been merged.
func (pr *progress) promiseNow(b *binding) {
	if !b.converts() || !pr.clock.confirmed() {
		return
	}
	pr.promise = max(pr.promise, pr.clock.wall(pr.clock.now()))
	for _, name := range b.storeNames() {
		state := pr.maps.byName[name].State
		state.Store.Progress().Update(pr.self, pr.promise, pr.promise, nil, pr.forgetAfter, true)
		state.Stamps.SetWatermark(pr.promise)
	}
}
