package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Overrides count how the agent has changed the contents that a loader or a program gave the kernel
// map.
type Overrides struct {
	Preexisting Override // changes at the first start
	Replaced    Override // changes in a kernel map that took the place of another one
	// Guessed is the part of Preexisting.Overwritten for which no evidence favoured either host, so
	// that the order of the members' names decided.
	Guessed int
	Shared  int // elements that were deleted here and added again, because they pre-existed on another host, too
}

// Override counts elements by what the agent does to them.
type Override struct{ Overwritten, Deleted, Added int }

// count counts an element that the entry e overwrites or deletes.
func (o *Override) count(e crdt.Entry) {
	if e.Deleted {
		o.Deleted++
	} else {
		o.Overwritten++
	}
}

// OverrideCounter counts a map's Overrides for the log. No decision depends on it.
type OverrideCounter struct {
	options     *policy.Options
	values      *policy.Values
	preexisting *Preexisting
	unreported  Overrides
}

// Unreported returns how many elements the agent has overwritten, deleted or added since the last
// call of Reported.
func (c *OverrideCounter) Unreported() Overrides { return c.unreported }

// Reported sets the Overrides to zero.
func (c *OverrideCounter) Reported() { c.unreported = Overrides{} }

// replacing counts the pre-existing element cur if the entry e changes it, and reports whether e does.
func (c *OverrideCounter) replacing(cur, e crdt.Entry) bool {
	if c.options.SendOnly || c.values.Holds(engine.ContentOf(cur), engine.ContentOf(e)) {
		return false
	}
	c.unreported.Preexisting.count(e)
	return true
}

// adding counts the entry e if it adds a key to a kernel map that had elements at the agent's first
// start. Only an entry from before that start is counted: later entries are ordinary replication.
func (c *OverrideCounter) adding(e crdt.Entry) {
	inserts := !e.Deleted && !c.options.SendOnly
	if c.preexisting.imported && inserts && c.preexisting.predates(e) {
		c.unreported.Preexisting.Added++
	}
}

// restoring counts the entry e if writing it changes a kernel map that has replaced an earlier one.
// kernel is what the first scan has read under the entry's key.
func (c *OverrideCounter) restoring(e crdt.Entry, kernel engine.Content) {
	switch {
	case c.options.SendOnly || e.IsDrop() || c.values.Holds(kernel, engine.ContentOf(e)):
	case kernel.Present:
		c.unreported.Replaced.count(e)
	default:
		c.unreported.Replaced.Added++
	}
}
