package reconcile

// With Options.Apart, nothing reports what the fallback map evicts, so sizes decide what is missing. Capacity.writable is the
// size of the fallback map. Capacity.limit, which the other members get as Peers.Largest, adds the watched maps to it.

// watchedCapacity returns how many elements the watched maps of one member can hold.
//
// HAZARD: members report only the sum of both sizes. The result is too low for a member that has larger watched maps
// than this one and a smaller fallback map, and this member can then be fit although it misses entries.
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

// fallbackNeeds returns the rank from which entries are too old to be missed: the watched maps of all members together hold no
// more, and the fallback map may have evicted them. At least two members count, because the last one still needs the entries of
// its dead partner.
func (c *Cache) fallbackNeeds() int {
	return max(max(c.peers.Living, 2)*c.watchedCapacity(), c.capacity.writable-c.capacity.writable/10)
}
