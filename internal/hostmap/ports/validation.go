package ports

import (
	"errors"
	"fmt"
	"math/bits"
)

// The option "free" may describe the bytes of a port in another order than the free list stores
// them. Elements then seem to use ports that the list never had. So the agent remembers all ports
// that it has seen in the list, and releases no others.
//
// That does not help if the list holds nearly all numbers: it then has the misread ports too, and the
// agent removes them. But a program has popped the true port of each connection that it opened. So once
// there are minSamples local connections, the agent checks whether the list still has their ports.

const (
	minSamples = 20 // how many local connections a validation needs
	minMisses  = 20 // Problem reports ports that the list never had once there are this many.
)

// poolValidation checks whether the option "free" describes the bytes of a list's ports correctly.
type poolValidation struct {
	from         int64  // Connections opened after this wall time took their ports from this list.
	changes      uint64 // The check waits until State.LocalChanges reaches this value, to have enough connections.
	done, failed bool   // After a failure, the agent leaves the list alone.

	samples map[string]string // the keys of sampled local connections, by port; nil outside a validation
	listed  map[string]bool   // the sampled ports that were found in the list
	until   int               // the value of pool.rotated at which the whole list has been seen

	// inherits is set from the start until the initial sync is done, if the map can be on standby. A
	// previous agent process may have removed ports for entries that it never wrote to the kernel map.
	// So the port of each entry counts as one that the list once had, and may be returned to it.
	inherits bool

	known        map[string]bool // the ports that the list has had, or may have had before the agent started
	hits, misses int             // how many ports of new elements the list had, and how many it never had
	swapped      int             // how many of the misses match a known port if their bytes are swapped
}

// countMiss counts the port of a new element if the free list never had it. Many such ports suggest
// that the option "free" names the wrong bytes.
func (p *pool) countMiss(port string, w pendingPort) {
	s := &p.validation
	if w.why != portInserted || s.known[port] {
		return
	}
	s.misses++
	if value, err := p.Map.Lookup([]byte(w.key)); err == nil && p.swapped.Reference != nil && s.known[p.swapped.in([]byte(w.key), value)] {
		s.swapped++
	}
}

// problem returns why the free list may contain ports that are in use, or nil.
func (p *pool) problem() error {
	switch s := &p.validation; {
	case p.err != nil:
		return fmt.Errorf("free: %w", p.err)
	case s.misses < minMisses || s.misses <= s.hits:
		return nil
	case s.swapped > s.misses/2:
		return fmt.Errorf("free %s: the queue has the ports of elements in the other byte order: write %s instead of %s", p.spec.Target, p.swapped.text, p.port.text)
	}
	return fmt.Errorf("free %s: the queue had few or none of the ports that elements of other hosts use here. Remove the line if each host has its own ports, or if a counter allocates them and the queue only recycles them. Otherwise, the text after '=' must match an item of the queue byte for byte, such as key.port+0x0000 for a port and two bytes of padding, or 'at' must locate the port in the item. Correct the line, then let your program create a new queue", p.spec.Target)
}

// endInheritance clears poolValidation.inherits once the initial sync is done. It then counts the
// ports of all entries as ports that the list once had, because a previous agent process may have
// removed them. The ports of later entries must be seen in the list.
func (p *pool) endInheritance(v view) {
	if p.list == nil || !p.validation.inherits || !v.Live || !v.Filled() {
		return
	}
	p.validation.inherits = false
	for e := range v.entries() { // Some entries may not be in the kernel map yet.
		if port := p.port.in(v.HostKey(e.Key), v.HostValue(e.Value)); port != "" {
			p.validation.known[port] = true
		}
	}
}

// validate checks, once for each list, that the ports of local connections are absent from the list.
func (p *pool) validate(v view) {
	s := &p.validation
	if p.list == nil || !p.started || s.done {
		return
	}
	if s.from == 0 {
		s.from = p.kernel.Now() + v.WallOffset
		s.changes = v.LocalChanges + minSamples
	}
	if v.LocalChanges < s.changes {
		return
	}
	s.changes += v.LocalChanges        // Postpone the next attempt, in case too few connections still exist.
	samples := make(map[string]string) // keys, by port
	for e := range v.entries() {
		if e.Version.Member == v.Self && e.Version.Time.Wall > s.from {
			key := string(v.HostKey(e.Key))
			if port := p.lookupPort(key); port != "" {
				samples[port] = key
			}
		}
		if len(samples) >= 10*minSamples {
			break
		}
	}
	if len(samples) < minSamples {
		return
	}
	size := p.list.Shape().MaxEntries
	s.done = true
	s.samples = samples
	s.listed = make(map[string]bool)
	s.until = p.rotated + size
	if _, isQueue := p.list.(portQueue); !isQueue || size <= rotateStep { // Only a large queue is rotated in steps.
		p.rotateAll(p.notePassed)
		s.until = p.rotated
		p.finishValidation()
	}
}

// finishValidation evaluates the samples once the whole list has been rotated, or an operation on
// the list has failed.
func (p *pool) finishValidation() {
	s := &p.validation
	if s.samples == nil || p.rotated < s.until && p.err == nil {
		return
	}
	samples := s.samples
	listed := s.listed
	s.samples = nil
	s.listed = nil
	free := 0
	for port := range listed {
		if p.lookupPort(samples[port]) == port { // Otherwise the connection has ended.
			free++
		}
	}
	if free > len(samples)/4 { // A few ports can still be listed because two hosts allocated them.
		s.failed = true
		p.err = errors.Join(fmt.Errorf("%s still has the ports of connections that began here: if its bytes have another order, name them one by one, such as key[5:6]+key[4:5]", p.spec.Target), p.list.Close())
		p.list = nil
	}
}

// counterValidation finds out whether a port counter and the ports of elements have the same byte
// order. Between two readings of the counter, programs of this host have allocated all ports from
// the first value to the second.
type counterValidation struct {
	started, done, failed bool   // After a failure, the agent leaves the counter alone.
	from                  uint64 // the first reading
	changes               uint64 // State.LocalChanges at that time
}

// validate checks once, for a map with a single counter, whether local elements use the ports that
// the counter has allocated. It fails only if elements use these ports in the opposite byte order.
// Finding none proves nothing, because the connections may have ended.
func (c *counterMap) validate(v view) {
	s, r := &c.validation, c.runs[c.onlyKey()]
	if r.high == 0 || c.holder != nil || s.done {
		return
	}
	element := c.element(c.onlyKey())
	if element == nil {
		return
	}
	next := c.load(element)
	allocated := r.distance(s.from, next)
	if !s.started || allocated > 2*(v.LocalChanges-s.changes) { // A jump this large means that a daemon has reset the counter.
		*s = counterValidation{started: true, from: next, changes: v.LocalChanges}
		return
	}
	if allocated < minSamples {
		return
	}
	isAllocated := func(port uint64) bool { return r.has(port) && r.distance(s.from, port) < allocated }
	swapped := uint64(0)
	for e := range v.entries() {
		if e.Version.Member != v.Self {
			continue
		}
		switch _, port, ok := c.portOf(v, e); {
		case ok && isAllocated(port):
			s.done = true
			return
		case ok && isAllocated(bits.ReverseBytes64(port)>>(64-8*c.port.Bytes())):
			swapped++
		}
	}
	if swapped < allocated/2 {
		s.started = false
		return
	}
	s.done = true
	s.failed = true
	c.err = fmt.Errorf("%s has just given out %d ports, and elements have them in another byte order: write ntohs(key.port) instead of key.port, or the other way round", c.spec.Target, allocated)
}
