package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// maxParts limits the entries of one connection, and so cuts a chain of links. A real connection has one to three elements.
const maxParts = 8

// Restorer decides about the deferred entries of all maps of a host, see conn_deadlines.go. A connection is an entry with a
// deadline, called its root, together with the root's direct and indirect dependents.
//
// A root is decided at once. A dependent does not name its parents, and can have several. So unless it is restored together
// with a root, a dependent waits for a sweep through all roots.
//
// Dependents are written before their parents. If a new connection takes the key of a dependent, its parents lapse.
type Restorer struct {
	// Lookup returns what a kernel map holds for a key, or false if that is not known.
	Lookup func(m *Map, key []byte) (Content, bool)

	queue []restoration
	parts []part // The method connection reuses this buffer.
}

// part is one entry of a connection.
type part struct {
	m    *Map
	slot crdt.Slot
}

func (p part) entry() crdt.Entry {
	e, _ := p.m.Store.At(p.slot)
	return e
}

// restoration is a queued connection. Of its parts, in the order of Restorer.connection, only the first parts may still need a
// write.
type restoration struct {
	root  part
	parts int
}

// connection returns root and all its direct and indirect dependents, with parents first. It returns nil if root has no
// deadline. The result is valid until the next call.
func (r *Restorer) connection(root part) []part {
	if e, known := root.m.Store.At(root.slot); !known || root.m.Conns.Deadlines.of(e) == 0 {
		return nil
	}
	r.parts = append(r.parts[:0], root)
	for i := 0; i < len(r.parts); i++ {
		for to, key := range r.parts[i].m.Conns.links.dependents(r.parts[i].entry()) {
			slot, known := to.Store.Find(key)
			if p := (part{to, slot}); known && to.options.Deadlines && !p.entry().Deleted && len(r.parts) < maxParts && !slices.Contains(r.parts, p) {
				r.parts = append(r.parts, p)
			}
		}
	}
	return r.parts
}

// isLive reports whether a connection has a deadline that has not expired at wall, see Deadlines.isExpired.
func isLive(parts []part, wall int64) bool {
	return slices.ContainsFunc(parts, func(p part) bool {
		e, d := p.entry(), &p.m.Conns.Deadlines
		return d.of(e) != 0 && !d.isExpired(e, wall)
	})
}

// Sweep visits the connections whose roots are in the slots [from, to) of m. It marks each as expired or as needed, and queues
// the live ones that the kernel map lacks. wall and now are the present.
func (r *Restorer) Sweep(m *Map, from, to crdt.Slot, wall, now int64) {
	for slot := from; slot < min(to, m.Store.Slots()) && m.Conns.Deadlines.Of != nil; slot++ {
		parts, mark := r.connection(part{m, slot}), expiredAt
		if slices.ContainsFunc(parts, func(p part) bool { return p.m.Conns.Deadlines.of(p.entry()) >= wall }) {
			mark = neededAt
		}
		live := isLive(parts, wall)
		if live && slices.ContainsFunc(parts, func(p part) bool {
			return p.m.Conns.Deadlines.isOmitted(p.slot) || mark == neededAt && p.m.Conns.Deadlines.fitsAgain(p.slot)
		}) {
			r.queue = append(r.queue, restoration{parts[0], maxParts})
		}
		for _, p := range parts {
			p.m.keys.reset(orphanedAt, p.slot)
			if p.m.keys.advance(mark, p.slot, now); live && mark == expiredAt {
				p.m.keys.advance(graceAt, p.slot, now)
			}
		}
	}
}

// Take queues the roots that a map has deferred.
func (r *Restorer) Take(m *Map) {
	for _, slot := range m.Conns.Deadlines.roots {
		r.queue = append(r.queue, restoration{part{m, slot}, maxParts})
	}
	m.Conns.Deadlines.roots = nil
}

// Due reports whether Step has something to do.
func (r *Restorer) Due() bool { return len(r.queue) > 0 }

// Step queues the write of at most one entry of each queued connection. If it returns true, carry out the Ready of
// each map, and call it again.
func (r *Restorer) Step(wall, now int64) (wrote bool) {
	queue := r.queue
	r.queue = nil
	for _, next := range queue {
		wrote = r.step(next, wall, now) || wrote
	}
	return wrote
}

// step is Step for one connection.
func (r *Restorer) step(next restoration, wall, now int64) bool {
	root, parts := next.root, r.connection(next.root)
	if len(parts) == 0 {
		return false
	}
	if d := &root.m.Conns.Deadlines; !isLive(parts, wall) {
		d.lapse(root.slot)
		d.wanted = d.wanted || root.m.options.Kept > 0 // The root may be a dependent of a live connection.
		return false
	}
	last := -1 // This part is the last one that needs a write.
	for i, p := range parts {
		kernel, known := r.Lookup(p.m, p.entry().Key)
		switch {
		case !known:
		case p.m.keys.is(p.slot, flagWrite): // The parents wait for the result of that write.
			r.queue = append(r.queue, next)
			return false
		case p.isTaken(kernel, root.entry().Version, wall-now):
			for _, parent := range parts[:i] {
				if parent.m.Conns.Deadlines.isOmitted(parent.slot) {
					parent.m.Conns.Deadlines.lapse(parent.slot)
				}
			}
			return false
		case i < next.parts && !kernel.Present && p.mayRestore():
			last = i
		}
	}
	if last < 0 {
		return false
	}
	if parts[last].m.Conns.Deadlines.admit(parts[last].slot); last > 0 {
		r.queue = append(r.queue, restoration{root, last})
	}
	return true
}

// isTaken reports whether a program of this host has given a dependent to a new connection since another member's root got its
// version. kernel is what the element holds, and booted is the wall time of the boot.
func (p part) isTaken(kernel Content, root crdt.Version, booted int64) bool {
	m, e := p.m, p.entry()
	if m.Conns.Deadlines.of(e) != 0 || root.Member == m.member {
		return false
	}
	if at := m.keys.last(takenAt, p.slot); at != 0 && e.Version.Member == m.member && madeAt(root) < booted+at {
		return true
	}
	return kernel.Present && !m.Values.Same(kernel, contentOf(e)) && m.Values.fingerprint(kernel) != m.keys.prior(p.slot)
}

// mayRestore reports whether the Restorer may write a part that a lookup has not found. No record or scan may have shown its
// delete yet.
func (p part) mayRestore() bool {
	m := p.m
	return m.Conns.Deadlines.isOmitted(p.slot) || m.Conns.Deadlines.fitsAgain(p.slot) ||
		!m.keys.waits(p.slot) && m.restored == nil && !m.Standby.now && m.policy(Content{}, p.slot, true) == FateUndo
}
