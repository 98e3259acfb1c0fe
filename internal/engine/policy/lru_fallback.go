package policy

import "github.com/mapgossip/mapgossip/internal/engine"

// With Options.Apart, the entries of other members go to a fallback map, and this host's programs
// write the watched maps. Nothing reports what the fallback map evicts, so the sizes of the maps
// decide how many entries count as missing. Capacity.writable is the size of the fallback map.
// Capacity.limit is the total size of the fallback map and the watched maps. The other members get
// that total as Peers.Largest.

// watchedCapacity returns how many elements one member can hold in the maps that its programs
// write, without its fallback map.
//
// HAZARD: a member reports only the total size of its watched maps and its fallback map. The result
// is too low for a member that has larger watched maps than this one and a smaller fallback map.
// This member can then report that it is fit to take over although it lacks entries.
func (c *Cache) watchedCapacity() int { return c.Capacity() - c.capacity.writable }

// FallbackExcess returns how many entries of another member's watched maps do not fit into this
// host's fallback map. It returns 0 without Options.Apart.
func (c *Cache) FallbackExcess() int {
	if !c.options.Apart {
		return 0
	}
	entries, _ := c.store.Len()
	needed := min(entries-c.keys.CountClass(engine.Refused), c.watchedCapacity(), c.peers.Largest)
	// This host's entries fill the fallback map, too, but programs find them in the watched maps.
	return max(0, min(needed-c.capacity.writable, c.foreign, lost(c.keys)))
}

// fallbackNeeds returns how many of the newest entries a failover needs. That is the capacity of
// the watched maps of all members, but at least 90% of the fallback map. Older entries do not count
// as missing, and the fallback map may have evicted them. The calculation assumes at least two
// members, because a lone survivor still needs the entries of its dead partner.
func (c *Cache) fallbackNeeds() int {
	return max(max(c.peers.Living, 2)*c.watchedCapacity(), c.capacity.writable-c.capacity.writable/10)
}
