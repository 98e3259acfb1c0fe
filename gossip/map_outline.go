package gossip

import (
	"hash/fnv"
	"sync"

	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/outline"
)

// Maps of one shape can still have their struct members at different offsets. So reports and batches carry the ID of
// the sender's outline (package outline). Equal IDs need nothing more. Different IDs can also mean a renamed
// struct member, so a report to a member with another ID includes the outline, and the receiver compares.
//
// Until that comparison, the receiver accepts neither entries nor digests. But it still counts the sender as taking part in the
// map, because a member that stops taking part loses its connections, and tombstones do not wait for it.

const (
	// unreportedOutline is the ID for a map that only a push/pull has reported, which has no place for IDs.
	// No outline has an even ID.
	unreportedOutline = 2
	// maxComparisons bounds the results that one map remembers.
	maxComparisons = 256
)

// outlineID returns wire.Map.OutlineID.
func outlineID(text string) uint64 {
	if text == "" {
		return 0
	}
	sum := fnv.New64a()
	sum.Write([]byte(text))
	return sum.Sum64() | 1
}

// localOutline is the outline of a local map, and how other outlines compare with it. Safe for concurrent use.
type localOutline struct {
	spec Map // has Outline and OutlineID, and does not change

	mu    sync.Mutex
	moved map[uint64]string // results of outline.Moved, by the other outline's ID
}

func (m *localMap) setOutline(text string) {
	o := &localOutline{spec: m.Map, moved: make(map[uint64]string)}
	o.spec.Outline, o.spec.OutlineID = text, outlineID(text)
	m.outline.Store(o)
}

// Spec returns the map with its present outline. The caller must not change the result.
func (m *localMap) Spec() *Map { return &m.outline.Load().spec }

// compareOutline describes a struct member that has another offset in theirs, if there is one. pending means that
// the answer needs an outline that no member has sent yet. Maps of different shapes are not compared.
func (m *localMap) compareOutline(theirs Map) (moved string, pending bool) {
	o, id := m.outline.Load(), theirs.OutlineID
	if id == 0 || o.spec.OutlineID == 0 || id == o.spec.OutlineID || !m.SameShape(theirs) {
		return "", false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if moved, known := o.moved[id]; known {
		return moved, false
	}
	if outlineID(theirs.Outline) != id {
		return "", true
	}
	if len(o.moved) >= maxComparisons {
		clear(o.moved)
	}
	o.moved[id] = wire.Readable(outline.Moved(o.spec.Outline, theirs.Outline))
	return o.moved[id], false
}

// awaitsOutline reports whether the comparison with theirs is pending.
func (m *localMap) awaitsOutline(theirs Map) bool {
	_, pending := m.compareOutline(theirs)
	return pending
}

// SetOutline replaces the outline of a map whose entries stay valid, as after a struct member was renamed.
// It ignores a map that this member does not have, and does not block.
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
