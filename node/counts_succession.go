package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A map that gets other fields or another name is a new map to the cluster, and its stores begin
// empty. But its counters still hold the numbers of its predecessor, which are no new traffic.
//
//   - If the kernel map and its counters stay, the new map inherits the predecessor's counts. They
//     include the shares of earlier kernel maps, which no host could read again.
//   - Otherwise the numbers are judged by their provenance, see reconcile.Provenance.

// predecessor is a map that the binder has forgotten.
type predecessor struct {
	name     string
	id       uint32 // id is that of the kernel map.
	keyBytes int
	fields   string
	counts   *counts
}

// canInherit reports whether c can take over the counts of a predecessor that had this kernel map,
// key size and fields.
func (c *counts) canInherit(id uint32, keyBytes int, fields string) bool {
	return id == c.of.Shape.ID && keyBytes == c.of.Shape.KeyBytes && schema.SameCounters(fields, c.of.fields)
}

// succeed gives a map that came late what its predecessor knew about its counters.
func (bd *binder) succeed(b *binding) {
	i := slices.IndexFunc(bd.predecessors, func(p predecessor) bool { return p.id == b.Shape.ID || p.name == b.Name })
	if i < 0 || b.counts == nil {
		return
	}
	p, c := bd.predecessors[i], b.counts
	if !c.canInherit(p.id, p.keyBytes, p.fields) {
		c.sums.SetProvenance(b.Translation().ProvenanceAfter(p.fields))
		return
	}
	c.sums.Inherit(p.counts.sums)
	c.sums.SetProvenance(p.counts.sums.Provenance())
	c.known = p.counts.known
}

// predecessorOf returns the name under which the earlier run has saved the kernel map of b. If that
// run had another kernel map, the result is the name of b. boot is the kernel's boot ID.
func (kept stateMeta) predecessorOf(b *binding, boot string) (name string, sameKernelMap bool) {
	for name, was := range kept.Maps {
		if was.Boot == "" && kept.Host != nil { // A standby does not vouch for its map's contents.
			was.Boot = kept.Host.Boot
		}
		if b.Kernel != nil && was.ID == b.Shape.ID && was.Boot == boot {
			return name, true
		}
	}
	return b.Name, false
}

// inheritSaved edits the saved maps so that c gets the saved counts of its predecessor.
func (c *counts) inheritSaved(kept stateMeta, boot string) {
	name, same := kept.predecessorOf(c.of, boot)
	was := kept.Maps[name]
	if store, has := kept.Maps[name+option.CountsSuffix]; has && same && c.canInherit(was.ID, was.KeyBytes, was.Fields) {
		store.Fields, store.Outline = c.store.fields, c.store.outline
		kept.Maps[c.store.Name] = store
	}
}

// resume notes where the numbers in the kernel map come from, once the saved counts are restored.
func (c *counts) resume(kept stateMeta, boot string) {
	c.known = c.store.saved != nil
	name, same := kept.predecessorOf(c.of, boot)
	was, ran := kept.Maps[name]
	switch {
	case !ran:
	case same && c.canInherit(was.ID, was.KeyBytes, was.Fields):
		c.sums.SetProvenance(was.Provenance)
	case c.known || c.of.Kernel == nil:
		c.sums.Replaced()
	default:
		c.sums.SetProvenance(c.of.Translation().ProvenanceAfter(was.Fields))
	}
}

// provenance returns what the next run must know about numbers that this run has not judged yet.
func (c *counts) provenance() []reconcile.Provenance {
	if c == nil {
		return nil
	}
	return c.sums.Provenance()
}
