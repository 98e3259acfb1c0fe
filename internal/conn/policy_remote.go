package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// This file has the parts of the policy that concern the entries of other members.

// arrival is what Conns has decided about a received entry before the merge.
type arrival struct {
	// held is the fingerprint that the element has as long as no program uses it. If held is not 0, the
	// agent looks the element up before the delete, and keeps the element if a program has used it.
	held engine.Fingerprint
	how  endCause // how says why a tombstone ends the present entry.
	// losesTimer says that the element has moved to another owner. A write stops its bpf_timer here.
	losesTimer bool
	byProgram  bool // The tombstone is known to stem from a program's delete of a connection.
}

// admit decides what the kernel map needs if a received entry wins.
func (cs *Conns) admit(c *engine.Change) bool {
	m := cs.m
	cs.arrival = arrival{}
	if c.Known {
		cs.arrival = cs.classify(c)
	}
	in := &cs.arrival
	c.MustWrite = c.MustWrite || in.losesTimer
	c.Backdated = in.how == endExpired || in.how == endByProxy
	c.Deferred = in.held != 0 || cs.mayStayLapsed(c)
	// The version of an expiry or of a connection's tombstone does not say whether it is late.
	c.Late = c.Late && in.how == endDeleted && !(c.Deleted && m.Options.Connects())
	return true
}

// classify returns the arrival of an entry whose key the store knows.
func (cs *Conns) classify(c *engine.Change) (in arrival) {
	m := cs.m
	if m.Options.ImpliesExpiry() && cs.mayDisplace(c) {
		cs.ImpliedExpiry.replacing(c.Was, c.Entry)
	}
	if m.Options.Kept != 0 {
		cs.DeletedDependents.replacing(c.Slot, c.Was, c.Entry, m.Closed)
	}
	in.losesTimer = m.Options.MovesTimers() && cs.losesTimer(c.Was, c.Entry, c.Now)
	if c.Deleted && (m.Options.Ages() || cs.Owners.isAbsent(c.Version.Member)) {
		in.how, in.held = cs.classifyDelete(c.Slot, c.Was, c.Entry, c.Now)
		if in.how == endElsewhere {
			cs.LastLookups.replacing(c.Slot, c.Was, c.Entry, c.Now)
		}
		in.byProgram = cs.endedByProgram(c.Was, c.Entry, c.Now)
	}
	return in
}

// mayDisplace reports whether an entry may replace a connection of this host: the key pre-existed here,
// or the entry updates an element that this member owns or is taking over.
func (cs *Conns) mayDisplace(c *engine.Change) bool {
	if cs.Preexisting.startedWith(c.Slot, c.Was) {
		return true
	}
	ours := cs.Owners.owns(c.Was) || cs.m.Standby.Incoming()
	return ours && !c.Was.Deleted && !c.Deleted
}

// mayStayLapsed reports whether an entry replaces one whose connection was over, and may still be. Its
// write then waits until the Restorer has checked the deadline.
func (cs *Conns) mayStayLapsed(c *engine.Change) bool {
	if c.Reason != policy.Lapsed || c.Base != engine.Absent || cs.m.Unsettled.Find(c.Key).HidesWrite() {
		return false
	}
	return (c.Same || cs.Deadlines.of(c.Entry) != 0) && cs.Deadlines.checksFirst(c.Entry)
}

// IsExpiry reports whether the entry that the engine has just received counts as an expiry, and not as a
// program's delete.
func (cs *Conns) IsExpiry(c *engine.Change) bool {
	return cs.arrival.how == endExpired || (c.From == "" && cs.m.Options.ImpliesExpiry())
}

// received notes that the store has accepted an entry of another member, or a tombstone of expire.
func (cs *Conns) received(c *engine.Change) {
	in := cs.arrival
	if cs.isOthersWrite(c) && !c.Same { // The earlier value may have been due for deletion as a dependent without a parent.
		cs.keys.reset(strandedAt, c.Slot)
	}
	if !c.Deleted && c.Version.Member == cs.m.Member {
		cs.receivedOwn(c)
	}
	// If the entry was delayed, this host may have seen packets since, and may claim the element again.
	if in.losesTimer && c.Same && !cs.Preexisting.isCopy(c.Slot) {
		cs.takeBack(c.Slot, c.Entry, c.Now)
	}
	switch {
	case !cs.keys.Waits(c.Slot):
	case in.held != 0:
		cs.postponeDelete(c, in)
	case c.Deferred:
		cs.Deadlines.postpone(c.Slot, false, c.Now)
	default:
		cs.checkIfTaken(c.Slot)
	}
}

// receivedOwn handles a live entry in this member's name.
func (cs *Conns) receivedOwn(c *engine.Change) {
	if !c.Known {
		cs.Stale.noteMissing(c.Slot, c.Entry, c.Now)
	}
	// If the entry dates from after this host's boot, and the first scan did not find its element, a
	// program has probably deleted the element. Pre-existing versions are rounded down to a second.
	deletedHere := !c.Known && cs.Preexisting.imported && c.Version.Time.MadeAt() > cs.booted-int64(time.Second)
	cs.ImpliedExpiry.received(c.Slot, deletedHere, cs.m.Standby.IsRelease(c.Entry, c.From), c.Now)
}

// postponeDelete delays the delete for a tombstone until a lookup has shown that no program uses the element.
func (cs *Conns) postponeDelete(c *engine.Change, in arrival) {
	u := cs.deleteUnused(c.Slot, c.Key, in.held, in.how, c.Now)
	delay := delayOf(u)
	delay.endedByProgram = delay.endedByProgram || in.byProgram
	// The content is saved with the tombstone. After a restart, the agent would otherwise take the element
	// for a new one, and never delete it.
	if cs.m.Options.EndsByOthers() && u.Older == nil && c.Base == 0 {
		u.Older = new(engine.ContentOf(c.Was).Clone())
	}
}
