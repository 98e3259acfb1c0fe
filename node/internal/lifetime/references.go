package lifetime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Some programs store in a dependent how many connections use it, and free the dependent when that
// count reaches zero. The count cannot be replicated. For example, a standby's program deletes a
// connection that looks idle and decrements the count, and the agent undoes only the delete. A
// timer that the agent has started deletes a connection without decrementing the count. So each
// host has its own count (schema.Field.References), and the agent keeps it equal to the number of
// the dependent's parents.
//
// A count that is too low ends live connections, while one that is too high only keeps a port until
// Expire. So the agent raises a count at once. It lowers a count only after a connection has ended,
// and once a scan has shown that programs have begun no other connection.
//
// The agent changes the count only in a dependent that it has adopted. It adopts a dependent when
// it writes the dependent or one of its parents, or when another host uses such a parent. Programs
// maintain all other counts themselves, so a wrongly declared field cannot harm a host that has
// carried all traffic. In timers.go, "adopted" means something else: that this host has become the
// owner of another host's element.

// referencesLimit bounds one round of maintenance in a map. The round checks at most this many
// reference counts that may be too low, and at most this many that may be too high.
const referencesLimit = 4096

// referenceCounter is the feature that corrects the reference counts in dependents.
type referenceCounter struct {
	host  feature.Host
	links *linkFollower
	maps  map[*feature.Map]*references
}

func (c *referenceCounter) Subscribe(on *feature.Hooks) {
	on.Executed.Add(c.follow)
	on.Fault.Add(c.fault)
	on.Maintain.Add(c.maintain)
	on.Removed.Add(func(m *feature.Map) { delete(c.maps, m) })
}

// references tracks what the reference counts in one kernel map should be, and which of them may
// need a correction.
type references struct {
	field *hostmap.References
	self  string // self is this member's node ID.
	// adopted has the keys of the dependents whose counts the agent may correct. All keys in this
	// struct are in shared form, as the store has them.
	adopted map[string]bool

	from   []parentMap          // from has the maps of the parents, from which the fields below are derived.
	keyOf  map[reference]string // keyOf has the dependent to which each reference leads.
	counts map[string]int       // counts has the number of parents of each dependent.
	due    []string             // The counts of these dependents may be too low.
	ended  map[string]excess    // These dependents have lost a parent, so their counts may be too high.
	err    error
}

// excess says by how much a count was too high, and at which boot time. It is zero until the count
// has been read.
type excess struct{ by, since int64 }

// parentMap identifies a map of parents and the state of its links, so that a change of the links
// causes a recount.
type parentMap struct {
	of         *linkedMap
	generation int // generation is the value of linkedMap.generation when the references were counted.
}

// reference is one link of one parent.
type reference struct {
	linkedElement
	link int
}

// of returns the state for m's reference counts, or nil if m has no such field or no kernel map.
// Each new kernel map starts with an empty state.
func (c *referenceCounter) of(m *feature.Map) *references {
	field := m.Translation().References()
	if field == nil {
		return nil
	}
	if r := c.maps[m]; r == nil || r.field != field {
		c.maps[m] = &references{field: field, self: c.host.Self, adopted: make(map[string]bool)}
	}
	return c.maps[m]
}

// fault returns the error that may have left reference counts in m wrong, or nil.
func (c *referenceCounter) fault(m *feature.Map) error {
	if r := c.of(m); r != nil && r.err != nil {
		return fmt.Errorf("elements count too few or too many references: %w", r.err)
	}
	return nil
}

// follow corrects reference counts after the agent has saved the entries in r.Save and written the
// elements in r.Write. The map m may hold parents, dependents or both.
func (c *referenceCounter) follow(m *feature.Map, r reconcile.Ready) {
	if own := c.of(m); own != nil {
		own.followDependents(m, r)
	}
	parent := c.links.asParent(m)
	if parent == nil || m.Kernel == nil {
		return
	}
	for i, l := range parent.compiled() {
		to := c.links.byName[l.To]
		if to == nil {
			continue
		}
		refs := c.of(to.view)
		if refs == nil || !slices.Contains(refs.from, parentMap{parent, parent.generation}) {
			continue
		}
		before := len(refs.due)
		adopt := func(op mapwatch.Op) {
			if slot, known := m.State.Store.Find(op.Key); known {
				if key := refs.keyOf[reference{linkedElement{parent, slot}, i}]; key != "" {
					refs.adopted[key] = true
					refs.due = append(refs.due, key)
				}
			}
		}
		for _, op := range r.Write {
			if op.Delete { // No program decrements the count for the agent's delete.
				adopt(op)
			}
		}
		for _, slot := range r.Save {
			refs.note(to.view, reference{linkedElement{parent, slot}, i})
		}
		for _, op := range r.Write {
			if !op.Delete { // The write may undo a delete for which a program has decremented the count.
				adopt(op)
			}
		}
		refs.raise(to.view, len(refs.due)-before)
	}
}

// followDependents marks the dependents that the agent has written as adopted: the agent corrects
// their reference counts from now on. A deleted dependent loses that mark if it has no parent left.
func (r *references) followDependents(m *feature.Map, ready reconcile.Ready) {
	for _, slot := range ready.Save {
		if e, known := m.State.Store.At(slot); known && e.Deleted && r.counts[string(e.Key)] == 0 {
			delete(r.adopted, string(e.Key))
		}
	}
	before := len(r.due)
	for _, op := range ready.Write {
		if !op.Delete {
			r.adopted[string(op.Key)] = true
			r.due = append(r.due, string(op.Key))
		}
	}
	r.raise(m, len(r.due)-before)
}

// note records to which dependent ref leads after the parent's entry has changed, and updates how
// many parents the old and the new dependent have.
func (r *references) note(to *feature.Map, ref reference) {
	is := ""
	if e, known := ref.of.view.State.Store.At(ref.slot); known && !e.Deleted {
		key, _ := hostmap.Refer(ref.of.links[ref.link].Key, ref.of.view.Kernel, e, to.Kernel)
		is = string(key)
		usedElsewhere := is != "" && e.Version.Member != r.self && !e.Version.Time.IsPreexisting()
		if usedElsewhere && !r.adopted[is] {
			r.adopted[is] = true
			r.due = append(r.due, is)
		}
	}
	was := r.keyOf[ref]
	if was == is {
		return
	}
	if was != "" {
		r.counts[was]--
		if r.counts[was] == 0 {
			delete(r.counts, was)
		}
		delete(r.keyOf, ref)
		r.ended[was] = excess{}
	}
	if is != "" {
		r.keyOf[ref] = is
		r.due = append(r.due, is)
		r.counts[is]++
	}
}

// maintain runs each second, and corrects the reference counts in m that may be too low or too
// high. If the parents' maps or their links have changed, it first counts all references again.
func (c *referenceCounter) maintain(_ context.Context, m *feature.Map, _ int64) {
	r := c.of(m)
	if r == nil {
		return
	}
	var from []parentMap
	for _, parent := range c.links.maps {
		if parent.view.KeepsMap(m.Name) && parent.view.Kernel != nil {
			parent.compiled()
			from = append(from, parentMap{parent, parent.generation})
		}
	}
	if !slices.Equal(from, r.from) {
		r.recount(m, from)
	}
	r.raise(m, referencesLimit)
	c.lowerCounts(m)
}

// recount counts all references anew.
func (r *references) recount(m *feature.Map, from []parentMap) {
	r.from = from
	r.due = nil
	r.keyOf = make(map[reference]string)
	r.counts = make(map[string]int)
	r.ended = make(map[string]excess)
	for _, parent := range from {
		for i, l := range parent.of.links {
			for slot := crdt.Slot(0); l.To == m.Name && slot < parent.of.view.State.Store.Slots(); slot++ {
				r.note(m, reference{linkedElement{parent.of, slot}, i})
			}
		}
	}
}

// surplus returns by how much the count in a dependent is too high, and the dependent's key in host
// form. It returns 0 and nil if the element is missing or not adopted.
func (r *references) surplus(m *feature.Map, key string) (by int64, own []byte) {
	if !r.adopted[key] {
		return 0, nil
	}
	fields := m.Translation()
	own, err := fields.HostKey([]byte(key))
	if err != nil {
		return 0, nil
	}
	value, err := fields.Map.Lookup(own)
	if err != nil {
		return 0, nil
	}
	// The count is signed, because a program may have decremented it below zero.
	count := layout.Layout{Kind: layout.Int, Bytes: r.field.Place.Bytes}.Load(value[r.field.Place.At:])
	unused := 64 - 8*r.field.Place.Bytes
	return int64(count)<<unused>>unused - int64(r.counts[key]), own
}

// raise takes at most the given number of keys from the end of r.due. It raises the reference count
// of each of these dependents if the count is too low.
func (r *references) raise(m *feature.Map, keys int) {
	from := max(0, len(r.due)-keys)
	slices.Sort(r.due[from:])
	var ops []mapwatch.WindowOp
	for _, key := range slices.Compact(r.due[from:]) {
		if r.counts[key] == 0 {
			continue
		}
		if by, own := r.surplus(m, key); by < 0 {
			ops = append(ops, addOp(own, -by))
		}
		if _, waits := r.ended[key]; waits {
			r.ended[key] = excess{}
		}
	}
	r.due = r.due[:from]
	r.add(ops)
}

// lowerCounts lowers the counts that are too high. A count also looks too high if a program has
// begun a connection that the agent has not seen yet. So a count is lowered only if it is still too
// high after a later scan of all its parents' maps.
func (c *referenceCounter) lowerCounts(m *feature.Map) {
	r := c.of(m)
	now := c.host.Now()
	known := now
	for _, parent := range c.host.Targets() {
		if !parent.KeepsMap(m.Name) {
			continue
		}
		linked := c.links.byName[parent.Name]
		if linked == nil || linked.view.Stage != feature.Live || linked.err != nil {
			return
		}
		known = min(known, linked.view.Scans.ReadFrom)
	}
	var ops []mapwatch.WindowOp
	left := referencesLimit
	for key, was := range r.ended {
		if was.since >= known {
			continue
		}
		left--
		if left < 0 {
			break
		}
		delete(r.ended, key)
		if by, own := r.surplus(m, key); by > 0 && was.since == 0 {
			r.ended[key] = excess{by, now}
		} else if by > 0 {
			// Remove only the excess that was there before the scans. Any more may belong to
			// connections that have begun since.
			ops = append(ops, addOp(own, -min(by, was.by)))
		} else if own == nil && r.counts[key] == 0 {
			delete(r.adopted, key)
		}
	}
	r.add(ops)
}

func addOp(key []byte, n int64) mapwatch.WindowOp {
	return mapwatch.WindowOp{Key: key, Add: []uint64{uint64(n)}, Counts: make([]uint64, 1)}
}

func (r *references) add(ops []mapwatch.WindowOp) {
	if len(ops) == 0 {
		return
	}
	r.field.Add(ops)
	r.err = nil
	for _, op := range ops {
		if !errors.Is(op.Err, mapwatch.ErrNotFound) { // A missing element has just been deleted.
			r.err = cmp.Or(r.err, op.Err)
		}
	}
}
