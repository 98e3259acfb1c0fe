package engine

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A Policy makes a map differ from a plain one. The engine calls the functions that are not nil, for
// one Policy after the other, so each sees what the earlier ones have decided. A Policy must not
// retain the arguments. It may call Merge, Write and the methods of Keys and Unsettled.
type Policy struct {
	// Judge may change s.Holds and s.Action. A scan skips it for an element that is as expected.
	Judge func(s *Sighting)
	// Stamp may change the entry that publishes a program's change. If it returns false, the engine
	// discards the change.
	Stamp func(c *Change) bool
	// Admit takes another member's entry before the merge. If it returns false, the engine does nothing
	// more, and Receive returns c.Slot, c.Won and c.Err.
	Admit func(c *Change) bool
	// Queue is asked before the write of an entry is queued. If it returns false, the entry just waits.
	// Only Hold also stops retries, and writes that are queued already.
	Queue func(slot crdt.Slot) bool
	// Hold returns true to keep a queued entry out of the kernel map, until Map.Write queues it again.
	// The entry counts as pending, unless Hold gives it the Reason Held with Keys.SetReason.
	// If Hold returns false, it may put conditions on op. op is nil if the engine only considers a retry.
	Hold func(slot crdt.Slot, op *mapwatch.Op) bool
	// Excuse returns the Reason of an entry that the kernel has refused: Refused, or a variant of it.
	Excuse func(slot crdt.Slot, why error) Reason

	Observer
}

// An Observer learns what the engine has done. Any function may be nil.
type Observer struct {
	Decided func(s *Sighting)    // The engine has carried out s.Verdict.
	Merged  func(c *Change)      // The store has a new entry, whose write is queued if one is due.
	Written func(w *Write)       // The caller has tried to write an entry.
	Arrived func(slot crdt.Slot) // An entry has stopped waiting.
	Freed   func(slot crdt.Slot) // The store is about to give the slot to another key.
}

// A Sighting is what one event shows of a key in the kernel map.
type Sighting struct {
	Source Source
	Key    []byte
	Content
	At, Now int64 // At is the time of the record, or the start of the read.

	Slot  crdt.Slot
	Known bool       // The store has the key, so Slot is valid.
	Entry crdt.Entry // Entry is a tombstone unless Known. It is valid until the next merge.
	Waits bool       // Entry has yet to be written. Waits is false for a record and a scan.

	Record    mapwatch.Change // Record and Wall, its wall time, are set with FromRecord.
	Wall      int64
	Unsettled *UnsettledKey // Unsettled is set with FromLookup, and after VerdictLookup.

	Holds  Holding
	Action Action
	// Partial says that the kernel holds the key several times, and that Content is only one of them.
	// A Policy that sets Partial also queues the write that follows a change.
	Partial bool
	// Deferred says that a Policy queues the write that the Verdict calls for.
	Deferred bool

	Verdict Verdict
	spot    crdt.Spot
}

// Source is the kind of event behind a Sighting.
type Source uint8

const (
	FromRecord Source = iota // A hook has reported a change.
	FromScan                 // A scan has read the key, or has missed it.
	FromLookup               // An unsettled key was read, and the watermark has passed that read.
	FromCheck                // The key was read just before the write of a late entry.
)

// Holding is how the kernel map's content compares with the entry.
type Holding uint8

const (
	HoldsEntry    Holding = iota // The content equals the entry.
	HoldsKnown                   // The content differs for a known reason, which needs no action.
	HoldsOlder                   // The content is older than the entry.
	HoldsOutdated                // The content counts as the entry, but must be written again.
	HoldsChange                  // The content results from a change on this host.
	HoldsRewrite                 // As HoldsChange, but the content equals the entry.
	HoldsUnknown                 // Only a lookup can tell.
	HoldsEcho                    // As HoldsUnknown, but the record seems to be of the agent's own write.
	HoldsUnread                  // As HoldsUnknown, because the record lacks the content.
)

// Action is what a change on this host means.
type Action uint8

const (
	Publish  Action = iota // The change becomes the key's entry.
	Ignore                 // The change stays on this host.
	Undo                   // The entry is written over the change. Without an entry, this is Ignore.
	Evict                  // The kernel has removed the element. The entry stays, and waits as Evicted.
	HoldBack               // The change does not count, even over an entry that waits.
)

// Verdict is what a key needs.
type Verdict uint8

const (
	VerdictNone    Verdict = iota
	VerdictLookup          // The key becomes unsettled.
	VerdictWrite           // The entry is written.
	VerdictEvict           // The entry waits as Evicted.
	VerdictPublish         // The content gets a version, and is merged.
)

// Decide returns what the key needs, as the Sighting stands. The first matching case wins.
func (s *Sighting) Decide() Verdict {
	switch {
	case s.Holds == HoldsEntry, s.Holds == HoldsKnown:
		return VerdictNone
	case s.Holds == HoldsUnknown, s.Holds == HoldsEcho, s.Holds == HoldsUnread:
		return VerdictLookup
	case s.Holds == HoldsOlder, s.Holds == HoldsOutdated:
		return VerdictWrite
	case s.Action == Publish:
		return VerdictPublish
	case s.Action == Undo, s.Action == HoldBack, s.Waits: // An entry that waits is newer than a change that stays local.
		return VerdictWrite
	case s.Action == Evict:
		return VerdictEvict
	}
	return VerdictNone
}

// A Change is an entry on its way into the store.
type Change struct {
	crdt.Entry
	Cause Cause
	From  string // From is the member that sent the entry, or empty.
	Now   int64

	Slot   crdt.Slot
	Known  bool        // The store had the key, so Slot is valid before the merge, too.
	Was    crdt.Entry  // Was is the key's earlier entry, or a tombstone unless Known.
	Base   Fingerprint // Base is what the kernel map held in place of Was, or 0.
	Reason Reason      // Reason is why Was waited.

	// These fields are set with ByProgram. Version stems from Wall and After, see Stamps.Version.
	Sighting *Sighting
	At, Wall int64 // The program made the change at this boot time, and wall time.
	After    crdt.Timestamp
	Verify   bool // A lookup must follow the recorded change.

	// These fields are set with ByMember.
	Joining   bool // The sender has not completed a sync of the map since it started.
	Same      bool // A kernel map that holds Was needs no write.
	MustWrite bool // The entry is written even if Same.
	Late      bool // A lookup precedes the write, see SetLastRead.
	Backdated bool // Version does not say when the entry was made, so the entry is not fresh.
	Deferred  bool // A Policy queues the write.

	Won bool
	Err error

	spot   crdt.Spot
	memory []byte // memory holds Was.Value.
}

// Cause is who has made a Change.
type Cause uint8

const (
	ByProgram  Cause = iota // a program of this host
	ByMember                // another member, see Receive
	ByOperator              // an operator, see Put
	ByPolicy                // a Policy, see Merge
)

// A Write is the result of one operation of Ready.Write.
type Write struct {
	Slot      crdt.Slot
	Op        *mapwatch.Op
	Base      Fingerprint // Base is what the write was to replace.
	Fresh     bool        // See Keys.IsFresh.
	Reason    Reason      // Reason is Due unless the kernel has refused the write.
	End, Wall int64       // The write had ended at this boot time, and wall time.
}

// policies has the functions of all policies, without the nil ones.
type policies struct {
	judge, decided []func(*Sighting)
	stamp, admit   []func(*Change) bool
	queue          []func(crdt.Slot) bool
	hold           []func(crdt.Slot, *mapwatch.Op) bool
	excuse         []func(crdt.Slot, error) Reason
	merged         []func(*Change)
	written        []func(*Write)
	arrived, freed []func(crdt.Slot)
}

// SetPolicies replaces the policies of a Map, between two events.
func (m *Map) SetPolicies(all ...Policy) {
	on := &m.on
	*on = policies{}
	for _, p := range all {
		on.judge = appendIf(p.Judge != nil, on.judge, p.Judge)
		on.stamp = appendIf(p.Stamp != nil, on.stamp, p.Stamp)
		on.admit = appendIf(p.Admit != nil, on.admit, p.Admit)
		on.queue = appendIf(p.Queue != nil, on.queue, p.Queue)
		on.hold = appendIf(p.Hold != nil, on.hold, p.Hold)
		on.excuse = appendIf(p.Excuse != nil, on.excuse, p.Excuse)
		on.decided = appendIf(p.Decided != nil, on.decided, p.Decided)
		on.merged = appendIf(p.Merged != nil, on.merged, p.Merged)
		on.written = appendIf(p.Written != nil, on.written, p.Written)
		on.arrived = appendIf(p.Arrived != nil, on.arrived, p.Arrived)
		on.freed = appendIf(p.Freed != nil, on.freed, p.Freed)
	}
}

func appendIf[F any](isSet bool, all []F, f F) []F {
	if isSet {
		return append(all, f)
	}
	return all
}

// callAll calls each function.
func callAll[T any](all []func(T), argument T) {
	for _, f := range all {
		f(argument)
	}
}

// allAgree calls the functions until one returns false, and reports whether none did.
func allAgree[T any](all []func(T) bool, argument T) bool {
	for _, f := range all {
		if !f(argument) {
			return false
		}
	}
	return true
}
