package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/restore"
)

// Conns has the state of one map's connections. Most parts matter only if the elements are connections.
// The exceptions are Options.Expire and the rules for pre-existing elements.
type Conns struct {
	Uses              Uses              // which elements the programs of this host use
	Activity          Activity          // whether packets change the elements at all, on any host
	Owners            Owners            // which owners are absent, and which deletes others made in their name
	ImpliedExpiry     ImpliedExpiry     // which entries are deleted because no program will delete them
	Deadlines         Deadlines         // which connections are not restored because their deadline has passed
	LastLookups       LastLookups       // which elements are checked for a use just before the agent deletes them
	DeletedDependents DeletedDependents // the values of deleted dependents, which a new connection may still need
	Undone            Undone            // whether the agent keeps restoring elements that a program keeps deleting
	Preexisting       Preexisting       // which host wins for an element from before the agents ran
	Overrides         OverrideCounter   // how many elements that it found in the kernel map the agent has changed
	Stale             Stale             // which entries stay out of the kernel map because their connections may have ended
	Numbers           Numbers           // which elements are written again with other numbers

	m        *policy.Map
	start    *restore.Start
	keys     keyTable
	handover handover
	arrival  arrival // arrival is about the entry that the engine is receiving.
	links    Links   // nil: no entry has dependents
	booted   int64   // the wall time of the host's boot, as of the latest Age; 0: unknown
	next     []crdt.Slot
}

// New returns the Conns of a map. The caller passes the engine's events on, see policy.go.
func New(m *policy.Map, start *restore.Start) *Conns {
	cs := &Conns{m: m, start: start, keys: keyTable{Keys: &m.Keys, m: m, start: start}}
	o, store, keys, values := &m.Options, m.Store, &cs.keys, &m.Values
	cs.Preexisting = Preexisting{cs: cs, m: m}
	cs.Overrides = OverrideCounter{options: o, values: values, preexisting: &cs.Preexisting}
	cs.Stale = Stale{cs: cs, m: m}
	cs.Deadlines = Deadlines{cs: cs, m: m}
	cs.Numbers = Numbers{cs: cs, m: m}
	cs.Activity = Activity{options: o, values: values}
	cs.Uses = Uses{options: o, values: values, keys: keys, activity: &cs.Activity, member: m.Member, array: m.Array}
	cs.Owners = Owners{options: o, store: store, keys: keys, values: values, standby: &m.Standby, members: &m.Members,
		uses: &cs.Uses, preexisting: &cs.Preexisting, member: m.Member}
	cs.ImpliedExpiry = ImpliedExpiry{m: m, options: o, store: store, keys: keys, owners: &cs.Owners, uses: &cs.Uses, preexisting: &cs.Preexisting}
	cs.LastLookups = LastLookups{m: m, keys: keys, uses: &cs.Uses, links: &cs.links}
	cs.DeletedDependents = DeletedDependents{options: o, store: store, keys: keys, unsettled: &m.Unsettled, standby: &m.Standby}
	cs.Undone = Undone{options: o, owners: &cs.Owners}
	return cs
}

// OptionsChanging forgets the observations that are valid only under the present options, before o
// replaces them.
func (cs *Conns) OptionsChanging(o *policy.Options) {
	was := &cs.m.Options
	if was.Kept == 0 && !was.Beside {
		cs.Uses.firstWatermark = 0
	}
	// Activity.last proves that packets use the elements, but only under these options.
	if dropsRefresh := o.Refresh == 0 && was.Refresh > 0; dropsRefresh || o.Timer != was.Timer {
		cs.Activity.last = 0
	}
	if was.Deadlines && !o.Deadlines {
		cs.Deadlines.clear()
	}
}

// Scanned notes that a regular scan, which began at the given boot time, has read the whole kernel map.
func (cs *Conns) Scanned(began int64) {
	h := &cs.handover
	h.steady = h.steady && began-max(cs.Uses.Latest(), h.outgoingFrom) < observation
	cs.Deadlines.scans++
}

// NeedsTombstone reports whether the tombstone in a slot must stay, because its element may be restored.
func (cs *Conns) NeedsTombstone(slot crdt.Slot) bool { return cs.DeletedDependents.has(slot) }

// Adopt notes that the bpf_timers of these elements run the agent's callback from now on.
func (cs *Conns) Adopt(all []crdt.Slot) {
	for _, slot := range all {
		cs.ImpliedExpiry.adopt(slot)
	}
}

// Importing notes that the first scan has read further elements at the given boot time.
func (cs *Conns) Importing(at int64) { cs.Preexisting.watched = at }

// OverridesTombstone handles an element that the first scan finds after the kernel map was replaced.
// If the key has a tombstone in this member's name, the tombstone may be about the old map, and the
// element a new connection. OverridesTombstone then publishes the element, and returns true.
func (cs *Conns) OverridesTombstone(slot crdt.Slot, kernel engine.Content, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	if m.Phase != policy.Refilling || !cs.Owners.outlivesTombstone(e) {
		return false
	}
	m.Renew(slot, crdt.Entry{Key: e.Key, Value: kernel.Value}, m.Stamps.Version(0, e.Version.Time), now)
	m.Keys.Synced(slot)
	return true
}

// Restoring notes that the agent is about to write an entry over what the first scan has read.
func (cs *Conns) Restoring(slot crdt.Slot, kernel engine.Content) {
	if cs.m.Phase == policy.Refilling {
		e, _ := cs.m.Store.At(slot)
		cs.Overrides.restoring(e, kernel)
	}
}

// PostponesRestoredDelete handles an element that the first scan has read, and for whose key the
// saved state has a tombstone. It delays the delete until a lookup has shown the element unused,
// and reports whether it did. A connection in use may depend on the element, or a packet may have
// started the element's timer.
func (cs *Conns) PostponesRestoredDelete(slot crdt.Slot, kernel engine.Content, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	if !e.Deleted || e.IsDrop() || !m.Options.EndsByOthers() {
		return false
	}
	cs.deleteUnused(slot, e.Key, m.Values.HeldFingerprint(kernel), endUnclear, now).Older = new(kernel.Clone())
	return true
}

// Imported notes that the first scan has read the whole kernel map. Call it before restore.Start.Imported.
func (cs *Conns) Imported() {
	if m := cs.m; m.Phase != policy.Running && (m.Standby.Incoming() || m.Standby.Outgoing()) {
		cs.ImpliedExpiry.recallDependents(cs.links)
	}
	cs.Preexisting.endRecall()
}
