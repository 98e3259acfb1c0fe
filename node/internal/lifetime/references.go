package lifetime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Some programs count in a binding how many connections use it, and free it at zero. That number cannot be
// replicated: a host without packets ends a connection and counts down, and the agent undoes only the delete. Nor does the
// agent's timer count down. So each host has its own (schema.Field.References), and the agent keeps it at the number of
// entries that keep the element.
//
// Too few references end live connections, and too many only keep a port until Expire. So the agent raises a count at once.
// It lowers one only after a connection has ended, and once a scan has shown that programs have begun no other one.
//
// The agent changes a count only in an adopted binding: the agent has written the binding or a connection that keeps it,
// or another host has used such a connection. Programs count all other references themselves, so a wrong field cannot
// harm a host that has carried all traffic.

// referencesLimit is how many counts one iteration looks at for no event of its own.
const referencesLimit = 4096

// referenceCounter is the feature that does this.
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

// references are the counts in the elements of one kernel map.
type references struct {
	field   *hostmap.References
	self    string          // the node ID
	adopted map[string]bool // by the keys of bindings, in the form of the store

	from   []parentMap          // what the rest is made of
	keyOf  map[reference]string // in the form of the store
	counts map[string]int       // by these keys
	due    []string             // keys to look at
	ended  map[string]excess    // keys that have lost a reference
	err    error
}

// excess is by how much a count was too high at some time (boot); zero: that was not looked at yet.
type excess struct{ by, since int64 }

// keeperOf is a map that keeps another one, as it was configured and bound.
type parentMap struct {
	of         *linkedMap
	generation int // of its links
}

// reference is what one line of Keeps makes of one element.
type reference struct {
	linkedElement
	link int
}

// of returns nil if b counts no references, or has no kernel map. Another kernel map begins with nothing.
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

// fault says why the counts of a map may be wrong.
func (c *referenceCounter) fault(m *feature.Map) error {
	if r := c.of(m); r != nil && r.err != nil {
		return fmt.Errorf("elements count too few or too many references: %w", r.err)
	}
	return nil
}

// follow corrects the counts that r may have made wrong, once that is carried out.
func (c *referenceCounter) follow(m *feature.Map, r reconcile.Ready) {
	if own := c.of(m); own != nil {
		own.followBindings(m, r)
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
					refs.adopted[key], refs.due = true, append(refs.due, key)
				}
			}
		}
		for _, op := range r.Write {
			if op.Delete { // no program counts down for it
				adopt(op)
			}
		}
		for _, slot := range r.Save {
			refs.note(to.view, reference{linkedElement{parent, slot}, i})
		}
		for _, op := range r.Write {
			if !op.Delete { // it may undo a delete for which a program has counted down
				adopt(op)
			}
		}
		refs.raise(to.view, len(refs.due)-before)
	}
}

// followBindings adopts the bindings that the agent has written, and forgets those that are gone.
func (r *references) followBindings(m *feature.Map, ready reconcile.Ready) {
	for _, slot := range ready.Save {
		if e, known := m.State.Store.At(slot); known && e.Deleted && r.counts[string(e.Key)] == 0 {
			delete(r.adopted, string(e.Key))
		}
	}
	before := len(r.due)
	for _, op := range ready.Write {
		if !op.Delete {
			r.adopted[string(op.Key)], r.due = true, append(r.due, string(op.Key))
		}
	}
	r.raise(m, len(r.due)-before)
}

// note follows an entry that has changed.
func (r *references) note(to *feature.Map, ref reference) {
	is := ""
	if e, known := ref.of.view.State.Store.At(ref.slot); known && !e.Deleted {
		key, _ := hostmap.Refer(ref.of.links[ref.link].Key, ref.of.view.Kernel, e, to.Kernel)
		if is = string(key); is != "" && e.Version.Member != r.self && reconcile.ShowsUse(e.Version) && !r.adopted[is] {
			r.adopted[is], r.due = true, append(r.due, is)
		}
	}
	was := r.keyOf[ref]
	if was == is {
		return
	}
	if was != "" {
		if r.counts[was]--; r.counts[was] == 0 {
			delete(r.counts, was)
		}
		delete(r.keyOf, ref)
		r.ended[was] = excess{}
	}
	if is != "" {
		r.keyOf[ref], r.due = is, append(r.due, is)
		r.counts[is]++
	}
}

// maintain does each second what no event asks for.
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
	r.from, r.due = from, nil
	r.keyOf, r.counts, r.ended = make(map[reference]string), make(map[string]int), make(map[string]excess)
	for _, parent := range from {
		for i, l := range parent.of.links {
			for slot := crdt.Slot(0); l.To == m.Name && slot < parent.of.view.State.Store.Slots(); slot++ {
				r.note(m, reference{linkedElement{parent.of, slot}, i})
			}
		}
	}
}

// surplus returns by how much the count in an element is too high, and the element's key in the kernel map; 0 if
// there is none, or if it is not adopted.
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
	// A program that has counted down too often has gone below zero.
	count, unused := layout.Layout{Kind: layout.Int, Bytes: r.field.Place.Bytes}.Load(value[r.field.Place.At:]), 64-8*r.field.Place.Bytes
	return int64(count)<<unused>>unused - int64(r.counts[key]), own
}

// raise raises the counts that are too low, of so many of the latest keys that are due.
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

// lowerCounts lowers the counts that were too high before the latest scans of the keepers began, and still are.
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
		if left--; left < 0 {
			break
		}
		delete(r.ended, key)
		if by, own := r.surplus(m, key); by > 0 && was.since == 0 {
			r.ended[key] = excess{by, now}
		} else if by > 0 {
			ops = append(ops, addOp(own, -min(by, was.by))) // the rest may be connections that have begun since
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
		if !errors.Is(op.Err, mapwatch.ErrNotFound) { // else the element has just ended
			r.err = cmp.Or(r.err, op.Err)
		}
	}
}
