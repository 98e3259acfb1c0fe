package ports

import "errors"

// A port can be anywhere in a queue, but only the head can be read. So the agent marks the ports to
// remove or restore as pending, and rotates the queue: it pops each port, and pushes it back unless
// it is pending. Programs always find free ports meanwhile. After a whole rotation, the agent knows
// whether the queue contained a pending port.

// pendingPort tracks a port that is in use but may still be in the free list, or that is released
// but may be missing from it. markPending creates it, and resolveRemoved, resolveAbsent or
// resolveFree deletes it.
type pendingPort struct {
	why     portEvent
	key     string // the key of the element that uses or used the port
	from    int    // pool.rotated when the wait began, to tell when the whole list has been seen
	aside   bool   // The port was popped, and stays out of the list until it is resolved.
	missing bool   // Neither the list nor an element had the port after a whole rotation.
	twice   bool   // The list may have the port twice, if a program released it before the agent removed it.
}

// portEvent is what last happened to the element of a pending port.
type portEvent uint8

const (
	portWritten  portEvent = iota // The agent wrote the element, which may have existed before.
	portInserted                  // The agent inserted the element, so the list should have the port.
	portFound                     // The element predates the agent, so the list should not have the port.
	portReleased                  // The element is deleted, and the agent must release the port.
	portReturned                  // A program deleted the element and releases the port, which another element may use.
)

// inUse reports whether the element that uses the port still exists.
func (w pendingPort) inUse() bool { return w.why != portReleased && w.why != portReturned }

// markPending notes that a port may have to be removed from the free list or returned to it,
// because of an event on the element with this key. It replaces any earlier note for the port.
func (p *pool) markPending(port, key string, why portEvent) {
	was, pending := p.pending[port]
	w := pendingPort{why: why, key: key, from: p.rotated, aside: was.aside}
	w.twice = pending && w.inUse()
	if foundAgain := why == portFound && was.why == portFound; w.twice && !foundAgain {
		// The port was claimed again before the first claim was resolved, so two elements may use it.
		// Finding the port in the list would not rule that out, because a program may have released it.
		p.shared[port] = true
	}
	p.pending[port] = w
	p.list.markedPending(port)
}

// mayBeInUse reports whether a port may still be in the free list although an element may use it.
func (p *pool) mayBeInUse(port string) bool {
	w, pending := p.pending[port]
	return pending && w.why != portReleased
}

// remove takes a port that was just popped from the free list, and reports whether it must stay out
// because it may be in use.
func (p *pool) remove(port string) bool {
	switch w, pending := p.pending[port]; {
	case !pending || w.why == portReleased:
		return false
	case w.twice || w.why == portReturned:
		p.setAside(port, w)
	default:
		p.resolveRemoved(port)
	}
	return true
}

// pass takes a port that was just popped while cycling through the free list. It reports whether
// the port is pending: waiting to be removed or returned. Such a port stays out until the whole
// list has been seen, so that a port that the list had twice is pushed back only once.
func (p *pool) pass(port string, passed func(port string)) bool {
	passed(port)
	w, pending := p.pending[port]
	if pending {
		p.setAside(port, w)
	}
	return pending
}

func (p *pool) setAside(port string, w pendingPort) {
	w.aside = true
	p.pending[port] = w
}

// rotateAll cycles once through the whole free list. That removes or returns each pending port,
// unless neither the list nor an element has the port.
func (p *pool) rotateAll(passed func(port string)) {
	p.list.rotate(p, p.list.Shape().MaxEntries, passed)
}

func ignorePort(string) {}

// verify checks that the elements whose ports the agent has removed from the list still exist. A
// program may have deleted one and released its port just before the agent removed that port. The
// port would then be lost, so verify schedules its return.
func (p *pool) verify() {
	for port, key := range p.unverified {
		if w, pending := p.pending[port]; (!pending || w.why == portReturned) && p.lookupPort(key) != port {
			p.markPending(port, key, portReleased)
		}
	}
	clear(p.unverified)
}

// resolve decides whether each pending port is free or in use, once the whole list has been cycled
// through since the port became pending.
func (p *pool) resolve() {
	unclear := make(map[string]pendingPort)
	for port, w := range p.pending {
		switch {
		case p.rotated-w.from < p.list.Shape().MaxEntries:
		case !w.aside || p.shared[port]:
			unclear[port] = w
		case w.inUse():
			p.resolveRemoved(port)
		default:
			p.resolveFree(port)
		}
	}
	if len(unclear) > 0 {
		p.resolveByScan(unclear)
	}
}

// resolveByScan scans the map's elements to find out which of these ports are in use. It is for
// ports that the free list did not have, or that several elements may use.
func (p *pool) resolveByScan(ports map[string]pendingPort) {
	err := p.eachPort(func(port, key string) {
		if w, unclear := ports[port]; unclear && (!w.inUse() || w.key != key) {
			p.shared[port] = true
			if w.inUse() {
				p.resolveAbsent(port, w)
			}
			delete(ports, port)
			delete(p.pending, port)
		}
		p.share(port, key)
	})
	for port, w := range ports {
		switch {
		case err != nil || !w.missing && !w.aside && w.why != portFound && w.why != portReturned:
			// The port is missing from the list. A program may have just allocated it, or be about
			// to release it, so wait until the whole list has been seen again. The same applies if
			// the scan failed.
			w.missing = err == nil
			w.from = p.rotated
			p.pending[port] = w
		case w.inUse() && w.aside:
			p.resolveRemoved(port)
		case w.inUse():
			p.shared[port] = p.shared[port] || w.why != portFound
			p.resolveAbsent(port, w)
		case w.why == portReturned && !w.aside: // The program has allocated the port again.
			delete(p.pending, port)
			delete(p.shared, port)
		default:
			p.resolveFree(port)
		}
	}
	p.err = errors.Join(p.err, err)
}

// resolveRemoved ends the tracking of a port that is in use and was removed from the free list. For
// speed, it assumes that the element still exists; verify checks that later.
func (p *pool) resolveRemoved(port string) {
	w := p.pending[port]
	delete(p.pending, port)
	p.unverified[port] = w.key
	if w.why == portInserted {
		p.validation.hits++
	}
}

// resolveAbsent ends the tracking of a port that is in use and was not found in the free list.
func (p *pool) resolveAbsent(port string, w pendingPort) {
	p.share(port, w.key)
	p.countMiss(port, w)
	delete(p.pending, port)
}

// resolveFree resolves a port that no element uses, by pushing it to the list.
func (p *pool) resolveFree(port string) {
	p.push(port)
	delete(p.pending, port)
	delete(p.shared, port)
}
