package gossip

import (
	"hash/fnv"
	"sync"

	"github.com/mapgossip/mapgossip/internal/field/outline"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// An outline is the field layout of a map's key and value (package outline). Maps of equal type and
// sizes can still have their fields at different offsets, so reports and batches carry the ID of the
// sender's outline. Equal IDs mean equal layouts. Different IDs can also result from a renamed field,
// so a report to a member with another ID includes the outline, and the receiver compares the offsets
// and the numbers of enums.
//
// Until that comparison, the receiver accepts neither entries nor digests. But it still counts the
// sender as replicating the map, because a member that stops replicating loses its connections, and
// tombstones do not wait for it.

const (
	// unreportedOutline is the placeholder ID for a map that is known only from a push/pull, which
	// carries no layout IDs. Real IDs are odd, so none collides with it.
	unreportedOutline = 2
	// maxComparisons limits the cached layout comparisons of one map.
	maxComparisons = 256
	// otherLayoutType replaces the type of a map in the reports to a member that cannot see by itself
	// that the layouts differ. The member then keeps its entries and tombstones as for any other layout.
	otherLayoutType = "another struct or enum"
)

// outlineID hashes a field layout to its wire.Map.OutlineID, which is odd, or 0 for an empty layout.
func outlineID(text string) uint64 {
	if text == "" {
		return 0
	}
	sum := fnv.New64a()
	sum.Write([]byte(text))
	return sum.Sum64() | 1
}

// localOutline holds the field layout of a local map, and caches its comparisons with the layouts
// of other members. Safe for concurrent use.
type localOutline struct {
	spec     Map // spec includes Outline and OutlineID, and never changes.
	hasEnums bool

	mu       sync.Mutex
	compared map[uint64]string // compared has the results of outline.Change by the ID of the other layout.
}

func (m *localMap) setOutline(text string) {
	o := &localOutline{spec: m.Map, hasEnums: outline.HasEnums(text), compared: make(map[uint64]string)}
	o.spec.Outline, o.spec.OutlineID = text, outlineID(text)
	m.outline.Store(o)
}

// Spec returns the map's description, including its current field layout. The caller must not
// change the result.
func (m *localMap) Spec() *Map { return &m.outline.Load().spec }

// compareOutline compares the field layouts of the local map and theirs. change is the result of
// outline.Change. pending means that no member has sent the other layout yet. Maps of different types
// or sizes are not compared.
func (m *localMap) compareOutline(theirs Map) (change string, pending bool) {
	o := m.outline.Load()
	id := theirs.OutlineID
	if id == 0 || o.spec.OutlineID == 0 || id == o.spec.OutlineID || !m.SameShape(theirs) {
		return "", false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if change, known := o.compared[id]; known {
		return change, false
	}
	if outlineID(theirs.Outline) != id {
		return "", true
	}
	if len(o.compared) >= maxComparisons {
		clear(o.compared)
	}
	o.compared[id] = wire.Readable(outline.Change(o.spec.Outline, theirs.Outline))
	return o.compared[id], false
}

// awaitsOutline reports whether the field layout of theirs must still arrive before it can be
// compared with the local layout.
func (m *localMap) awaitsOutline(theirs Map) bool {
	_, pending := m.compareOutline(theirs)
	return pending
}

// SetOutline replaces the field layout of a map whose entries stay valid, as after a field was
// renamed. It ignores a map that this member does not have, and does not block.
func (c *Cluster) SetOutline(mapName, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.maps.find(mapName); m != nil && m.Spec().Outline != text {
		m.setOutline(text)
		c.maps.changes++
		c.readiness.reviewLocked()
		c.members.announceMaps()
	}
}

// mayMisread reports whether a member could accept entries of ours although it numbers an enum
// differently. Without wire.CapEnumLayouts it compares only the offsets, so this member must decide.
func (r *member) mayMisread(ours *localMap) bool {
	if !ours.outline.Load().hasEnums || r.peer.Capabilities().Has(wire.CapEnumLayouts) {
		return false
	}
	theirs, has := r.report.maps[ours.Name]
	return !has || !ours.accepts(theirs.Map)
}
