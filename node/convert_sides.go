package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/field/convert"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/restore"
)

// While the members have different layouts of a map, each side keeps its
// tombstones for the other side. A store that began empty on a side, on a new host or after a
// refusal, is incomplete until it has the entries of a complete one, or of a load.

// sides is what a binding knows about the other layouts of its map. It is zero with convert=off.
type sides struct {
	completeness
	// Dumps names the files in the state directory whose entries were neither converted nor loaded.
	Dumps []string
	types string // types describes the latest kernel map, see convert.Types.
	// apart means that the map has had two layouts within Config.TombstoneMinAge. apartAt is the boot
	// time at which that was last so, or at which the binding began.
	apart   bool
	apartAt int64

	hasConnections bool
	// convertible is false for a table of connections and for a map with copies. A conversion would
	// lose what the agent knows about owners, and about the copies of a key.
	convertible bool
}

// completeness says whether a store may lack the entries of another layout.
type completeness struct {
	Incomplete bool `json:"incomplete,omitempty"`
	// Refusal says why this host's entries were not converted. It can have a key and a value.
	Refusal string `json:"refusal,omitempty"`
	// PublicRefusal says the same without them. Release 0.8.0 has not saved it.
	PublicRefusal string `json:"public_refusal,omitempty"`
	// Migrated means that the entries were converted after all, over values that a loader seems to
	// have migrated.
	Migrated bool `json:"migrated,omitempty"`
	// Awaits means that the store began empty beside an older one of another layout, which had entries,
	// or beside a store that waits for such entries.
	Awaits bool `json:"awaits,omitempty"`
}

// savedConversion is what a later conversion must know about a map, besides its stores.
type savedConversion struct {
	completeness
	Dumps             []string `json:"dumps,omitempty"`
	Apart             bool     `json:"apart,omitempty"`
	Types             string   `json:"types,omitempty"`
	restore.Converted          // Converted is set until the first scan is over.

	// Releases up to 0.9.0 wrote these, and a droppedMap has them nowhere else.
	MapType     string           `json:"map_type,omitempty"`
	Unstamped   []crdt.Timestamp `json:"unstamped,omitempty"`
	Horizon     int64            `json:"horizon,omitempty"`
	EvictedNone bool             `json:"evicted_none,omitempty"`
}

func (b *binding) converts() bool { return option.Converts(b.MapOptions) }

// resumeSides takes over what the past of b knew. A kernel map has the later types.
func (b *binding) resumeSides(was savedConversion, configured option.Set) {
	store := b.State.Store
	if !b.converts() {
		b.sides = sides{}
		if was.Refusal != "" || was.Awaits { // The operator accepts the map as it is.
			restore.MarkCarriedOver(store)
		}
		return
	}
	s := &b.sides
	s.completeness, s.Dumps, s.apart, s.types = was.completeness, was.Dumps, was.Apart, was.Types
	s.hasConnections = configured.IsConnectionTable(&b.Parsed)
	s.convertible = !s.hasConnections && !option.HasCopies(b.MapConfig)
	if b.Kernel != nil {
		s.types = convert.Types(b.Kernel.Layouts())
	}
	if s.Refusal != "" && !restore.IsComplete(store) && !restore.AwaitsOperator(store) {
		restore.MarkRefused(store, store.Progress().Report().Origin)
	}
}

// savedConversion returns the zero value for a map with convert=off.
func (b *binding) savedConversion() savedConversion {
	if !b.converts() {
		return savedConversion{}
	}
	return savedConversion{completeness: b.sides.completeness, Dumps: b.sides.Dumps, Apart: b.sides.apart, Types: b.sides.types, Converted: b.State.Start.FirstRead.Expected()}
}

// reviewSides notes whether a member has another layout of b, and whether the store is complete.
func (pr *progress) reviewSides(b *binding, now int64) {
	if !b.converts() {
		return
	}
	s := &b.sides
	if b.mayMeet(pr.cluster.Layouts(b.Name)) {
		s.apart = true
		s.apartAt = now
	}
	s.apart = pr.holdsTombstones(b, now)
	if restore.IsComplete(b.State.Store) || !s.Incomplete {
		b.setComplete()
		return
	}
	filled, _ := pr.cluster.Filled(b.Name) // Once this is true, the layouts of the members are known.
	if !filled || s.Refusal != "" || s.Awaits {
		return
	}
	if restore.AwaitsOperator(b.State.Store) {
		s.Awaits = true
		return
	}
	switch pr.olderSide(b) {
	case gossip.OlderSideNone:
		b.setComplete()
	case gossip.OlderSideFound:
		s.Awaits = true
	}
}

// mayMeet reports whether the tombstones of b can reach another of these layouts. Without types, they
// can only if nothing but the map's type or its fields differ.
func (b *binding) mayMeet(layouts []gossip.Layout) bool {
	if b.sides.types != "" {
		return len(layouts) > 0
	}
	ours := b.gossipMap()
	return slices.ContainsFunc(layouts, func(l gossip.Layout) bool {
		return l.Type != ours.Type && l.KeyBytes == ours.KeyBytes && l.ValueBytes == ours.ValueBytes
	})
}

// olderSide says whether members with another layout had entries or sums before the store of b began.
func (pr *progress) olderSide(b *binding) (side gossip.OlderSide) {
	origin := b.State.Store.Progress().Report().Origin
	for _, name := range b.storeNames() {
		side = max(side, pr.cluster.OlderSide(name, origin))
	}
	return side
}

// lacksOtherSide reports whether b lacks the entries of another layout, and needs them. Programs make
// connections anew, and a copy of an old one does not serve them.
func (pr *progress) lacksOtherSide(b *binding) bool {
	s := &b.sides
	if !s.Incomplete || s.hasConnections || restore.IsComplete(b.State.Store) {
		return false
	}
	if s.Refusal != "" || s.Awaits || restore.AwaitsOperator(b.State.Store) {
		return true
	}
	filled, _ := pr.cluster.Filled(b.Name)
	return filled && pr.olderSide(b) != gossip.OlderSideNone
}

func (b *binding) setComplete() {
	b.sides.completeness = completeness{}
	restore.MarkFounded(b.State.Store)
}

// holdsTombstones reports whether the tombstones of b must stay for hosts of another layout. That
// lasts for Config.TombstoneMinAge after the last of them was seen, because it may be rebooting.
func (pr *progress) holdsTombstones(b *binding, now int64) bool {
	return b.sides.convertible && b.sides.apart && now-b.sides.apartAt < int64(pr.minAge)
}

// promiseNow advances this member's watermark of a map that gets another layout, so that the members
// which keep the old one know that they have its last writes. Every local change must have been merged.
func (pr *progress) promiseNow(b *binding) {
	if !b.sides.convertible || !pr.clock.confirmed() {
		return
	}
	pr.promise = max(pr.promise, pr.clock.wall(pr.clock.now()))
	for _, l := range b.ledgers() {
		l.store().Progress().Update(pr.self, pr.promise, pr.promise, nil, pr.forgetAfter, true)
		l.stamps().Promise(pr.promise)
	}
}
