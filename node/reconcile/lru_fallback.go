package reconcile

// With Options.Apart, the entries of other members go to a fallback map, and this host's programs write the watched maps.
// Nothing reports what the fallback map evicts, so the sizes of the maps decide how many entries count as missing.
// Capacity.writable is the size of the fallback map. Capacity.limit, which the other members get as Peers.Largest, adds the
// watched maps to it.

// watchedCapacity returns how many elements one member can hold in the maps that its programs write, without its fallback map.
//
// HAZARD: members report only the sum of both sizes. The result is too low for a member that has larger watched maps than this
// one and a smaller fallback map. This member can then report that it is fit to take over although it lacks entries.
func (c *Cache) watchedCapacity() int { return c.Capacity() - c.capacity.writable }

// FallbackExcess returns how many more entries the watched maps of another member hold than the fallback map can.
// It is 0 without Options.Apart.
func (c *Cache) FallbackExcess() int {
	if !c.options.Apart {
		return 0
	}
	entries, _ := c.store.Len()
	needed := min(entries-c.keys.failed, c.watchedCapacity(), c.peers.Largest)
	// This host's entries fill the fallback map, too, but programs find them in the watched maps.
	return max(0, min(needed-c.capacity.writable, c.foreign, c.keys.lost()))
}

// fallbackNeeds returns the rank from which an entry is too old to count as missing. All members together hold no more entries
// in the maps that their programs write, and the fallback map may have evicted older ones. The calculation assumes at least two
// members, because a lone survivor still needs the entries of its dead partner.
func (c *Cache) fallbackNeeds() int {
	return max(max(c.peers.Living, 2)*c.watchedCapacity(), c.capacity.writable-c.capacity.writable/10)
}
