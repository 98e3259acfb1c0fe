package conn

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// maxParts limits how many entries the Restorer collects for one connection when it follows links.
// A real connection has one to three elements.
const maxParts = 8

// Restorer decides whether entries that the kernel maps lack are written again, or stay out because
// their connection's deadline has passed. It works on all maps of a host. A connection is an entry
// with a deadline, called its root, together with the root's direct and indirect dependents.
//
// A root can be decided at once, by its deadline. A dependent does not name its parents, and can
// have several. So unless it is restored together with a root, a dependent waits for a sweep
// through all roots.
//
// Dependents are written before their parents. If a new connection takes the key of a dependent,
// the old parents are not restored.
type Restorer struct {
	// Lookup returns what a kernel map holds for a key, or false if that is not known.
	Lookup func(cs *Conns, key []byte) (engine.Content, bool)

	queue []restoration
	parts []part // Restorer.connection reuses this buffer for its result.
}

// part is one entry of a connection.
type part struct {
	cs   *Conns
	slot crdt.Slot
}

func (p part) entry() crdt.Entry {
	e, _ := p.cs.m.Store.At(p.slot)
	return e
}

// restoration is a connection that is queued to be restored. Its entries are written from last to
// first, in the order that Restorer.connection returns. The field parts says how many entries at
// the start of that list may still need a write.
type restoration struct {
	root  part
	parts int
}

// connection returns root and all its direct and indirect dependents, with parents first. It
// returns nil if root has no deadline. The result is valid until the next call.
func (r *Restorer) connection(root part) []part {
	if e, known := root.cs.m.Store.At(root.slot); !known || root.cs.Deadlines.of(e) == 0 {
		return nil
	}
	r.parts = append(r.parts[:0], root)
	for i := 0; i < len(r.parts); i++ {
		for to, key := range r.parts[i].cs.links.dependents(r.parts[i].entry()) {
			slot, known := to.m.Store.Find(key)
			p := part{to, slot}
			isPart := known && to.m.Options.Deadlines && !p.entry().Deleted
			if isPart && len(r.parts) < maxParts && !slices.Contains(r.parts, p) {
				r.parts = append(r.parts, p)
			}
		}
	}
	return r.parts
}

// isLive reports whether a connection has a deadline that has not expired at wall, see
// Deadlines.isExpired.
func isLive(parts []part, wall int64) bool {
	return slices.ContainsFunc(parts, func(p part) bool {
		e := p.entry()
		d := &p.cs.Deadlines
		return d.of(e) != 0 && !d.isExpired(e, wall)
	})
}

// Sweep visits the connections whose roots (the entries with the deadline) are in the slots [from, to)
// of a map. It marks their entries as expired or as needed, and queues for restoring each live connection
// of which a kernel map lacks an entry. The present is now in boot time, and wall in wall time.
func (r *Restorer) Sweep(cs *Conns, from, to crdt.Slot, wall, now int64) {
	for slot := from; slot < min(to, cs.m.Store.Slots()) && cs.m.Values.Deadline != nil; slot++ {
		parts := r.connection(part{cs, slot})
		mark := expiredAt
		if slices.ContainsFunc(parts, func(p part) bool { return p.cs.Deadlines.of(p.entry()) >= wall }) {
			mark = neededAt
		}
		live := isLive(parts, wall)
		isMissing := func(p part) bool {
			d := &p.cs.Deadlines
			return d.isOmitted(p.slot) || (mark == neededAt && d.fitsAgain(p.slot))
		}
		if live && slices.ContainsFunc(parts, isMissing) {
			r.queue = append(r.queue, restoration{parts[0], maxParts})
		}
		for _, p := range parts {
			p.cs.keys.reset(orphanedAt, p.slot)
			p.cs.keys.advance(mark, p.slot, now)
			if live && mark == expiredAt {
				p.cs.keys.advance(graceAt, p.slot, now)
			}
		}
	}
}

// Take queues the connections of a map that have gone missing from the kernel map since the last call,
// so that Step checks their deadlines and restores them.
func (r *Restorer) Take(cs *Conns) {
	for _, slot := range cs.Deadlines.roots {
		r.queue = append(r.queue, restoration{part{cs, slot}, maxParts})
	}
	cs.Deadlines.roots = nil
}

// Due reports whether any connection is queued for Step.
func (r *Restorer) Due() bool { return len(r.queue) > 0 }

// Step queues the write of at most one entry of each queued connection. If it returns true, carry
// out the writes that Map.Ready returns for each map, and call Step again.
func (r *Restorer) Step(wall, now int64) (wrote bool) {
	queue := r.queue
	r.queue = nil
	for _, next := range queue {
		wrote = r.step(next, wall, now) || wrote
	}
	return wrote
}

// step queues the write of the next missing entry of one connection, dependents first, and reports
// whether it did.
func (r *Restorer) step(next restoration, wall, now int64) bool {
	root := next.root
	parts := r.connection(next.root)
	if len(parts) == 0 {
		return false
	}
	if d := &root.cs.Deadlines; !isLive(parts, wall) {
		d.lapse(root.slot)
		// The expired root may itself be a dependent of a live connection, which only a sweep can show.
		d.wanted = d.wanted || root.cs.m.Options.Kept > 0
		return false
	}
	// last is the index of the last entry in parts that needs a write; -1: none does.
	last := -1
	for i, p := range parts {
		kernel, known := r.Lookup(p.cs, p.entry().Key)
		switch {
		case !known:
		case p.cs.m.Keys.IsQueued(p.slot): // The write of p is queued already. Its parents wait for the result.
			r.queue = append(r.queue, next)
			return false
		case p.isTaken(kernel, root.entry().Version, wall-now):
			for _, parent := range parts[:i] {
				if parent.cs.Deadlines.isOmitted(parent.slot) {
					parent.cs.Deadlines.lapse(parent.slot)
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
	parts[last].cs.Deadlines.admit(parts[last].slot)
	if last > 0 {
		r.queue = append(r.queue, restoration{root, last})
	}
	return true
}

// isTaken reports whether a program of this host has reused the dependent p for a new connection,
// so that the old connection must not be restored. Only another member's connection can lose a
// dependent in this way. The argument root is the version of the old connection's root entry, and
// only a reuse after that version counts. kernel is what the dependent's element holds, and booted
// is the wall time of the host's boot.
func (p part) isTaken(kernel engine.Content, root crdt.Version, booted int64) bool {
	cs, m := p.cs, p.cs.m
	e := p.entry()
	if p.cs.Deadlines.of(e) != 0 || root.Member == m.Member {
		return false
	}
	if at := cs.keys.last(takenAt, p.slot); at != 0 && e.Version.Member == m.Member && root.Time.MadeAt() < booted+at {
		return true
	}
	return kernel.Present && !m.Values.Same(kernel, engine.ContentOf(e)) && m.Values.Fingerprint(kernel) != m.Keys.Base(p.slot)
}

// mayRestore reports whether the Restorer may write the entry p, whose key a lookup has not found
// in the kernel map. A program may just have deleted the element, unseen by the agent so far. In
// that case p is written only if the map's policy would revert the delete anyway.
func (p part) mayRestore() bool {
	d := &p.cs.Deadlines
	if d.isOmitted(p.slot) || d.fitsAgain(p.slot) {
		return true
	}
	return !p.cs.m.Keys.Waits(p.slot) && d.undoesDelete(p.slot)
}
