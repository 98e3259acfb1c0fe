package reconcile

import (
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Ready is what the caller must do about the events since the last Ready, in this order. If one of the
// first three fields is set, all others are empty.
//
//	Found       look these keys up in the kernel, and pass all results to ConfirmFound
//	Lookup      look these keys up in the kernel, and pass each to Confirm
//	LastLookup  look these keys up before they are deleted, and pass each to conn.LastLookups.LookedUp
//	Save        write these entries to disk, each with its restore.Start.JournalStanding
//	Dropped     delete these elements from the fallback map
//	TimedOut    pass the dependents of these entries to conn.ImpliedExpiry.Release
//	Spread      send these entries to all members but From
//	Unrecorded  report these changes to the callers of Node.Follow
//	Write       write to the kernel, and call Written
//	Used        start the timers of these elements, and of Adopted
//	Recent      look these keys up for a while, and pass each to Reread
//
// The memory is valid as that of engine.Ready.
type Ready struct {
	engine.Ready
	policy.Out
	Found      []string
	LastLookup []string
	Recent     []RecentKey
}

// Ready returns what the caller must do, with at most limit writes, or false if there is nothing to do. The caller carries that
// out before it passes the next event, and calls Ready until it returns false.
func (m *Map) Ready(limit int) (r Ready, more bool) {
	if len(m.found.reads) > 0 {
		return Ready{Found: m.found.ask()}, true
	}
	if m.hasConns && !m.Checking() && !m.Closed {
		if r.LastLookup = m.Conns.LastLookups.Take(limit); len(r.LastLookup) > 0 {
			return r, true
		}
	}
	r.Ready, more = m.Engine.Ready(limit, m.order())
	if len(r.Lookup) > 0 || (!more && len(m.Out.Unrecorded)+len(m.Out.Adopted) == 0) {
		return r, more
	}
	m.Conns.Adopt(m.Out.Adopted)
	spare := &m.last
	r.Out, m.Out = m.Out, policy.Out{Unrecorded: spare.Unrecorded[:0], Used: spare.Used[:0], Adopted: spare.Adopted[:0]}
	r.Recent, m.recent = m.recent, spare.Recent[:0]
	m.last = r
	return r, true
}

// order returns how the queued writes are sorted.
func (m *Map) order() engine.Order {
	switch {
	case m.Queued() == 0:
	case m.IsFull(), m.Options.Connects(): // A delete frees a port that an update may give to another connection.
		return engine.DeletesFirst
	case m.Capacity.Holds(m.Queued()):
		return engine.DeletesLast
	}
	return engine.AsQueued // The map could overflow before the deletes.
}
