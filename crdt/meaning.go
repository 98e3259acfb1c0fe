package crdt

import (
	"math"
	"time"
)

// A version also says how it came about. Releases have stored and sent these forms, so none may
// change. No clock counts as far as the marks in Logical.
//
//	Wall  Logical                     the version stands for               made by
//	0     any                         an element of unknown age            Found
//	set   0                           a write or a use at Wall             Clock.Stamp
//	set   1                           the delete of what had Logical 0     Next, ByProxy
//	set   2 and up                    an agent's renewal, or a new owner   Renewal
//	set   1<<23                       an operator's undo                   AsUndo
//	set   bit 24                      a write under an earlier layout      Recalled
//	set   1<<28 + n*256, below 1<<29  an element of unknown age            PreexistingAt, NextPreexisting
//	set   above 1<<31                 a use that only an LRU map has seen  InUse
//
// A Clock also raises Logical if it cannot advance Wall. Such a write looks like an agent's work.
//
// The store of a map's counters has other meanings:
//
//	bit 31  the lower 30 bits are the generation of a share  InGeneration
//	bit 30  the entry is amended, see package counter         Amended
//
// A tombstone in the name of dropMember only frees memory, and leaves the elements in the kernel maps.
const (
	undoLogical     = 1 << 23
	recalledBit     = 1 << 24
	preexistingFrom = 1 << 28
	preexistingStep = 1 << 8
	inUseFrom       = 1 << 31

	generationBit = 1 << 31
	amendedBit    = 1 << 30

	// dropMember is no valid member ID, and sorts after all valid ones.
	dropMember = "~dropped"
)

// Found returns the Timestamp for the content of a map whose first agent
// started at start, in nanoseconds since the Unix epoch. An earlier start gives
// a newer Timestamp, so a member that joins later loses. The resolution is one
// second, up to the year 2106.
func Found(start int64) Timestamp {
	seconds := min(max(start/1e9, 0), math.MaxUint32-1)
	return Timestamp{Logical: math.MaxUint32 - uint32(seconds)}
}

// IsFound reports whether t stems from Found, and so has no wall time.
func (t Timestamp) IsFound() bool { return t.Wall == 0 }

// FoundAt returns the start that was passed to Found, and whether t is such a
// Timestamp.
func (t Timestamp) FoundAt() (start int64, found bool) {
	return int64(math.MaxUint32-t.Logical) * 1e9, t.IsFound()
}

// MadeAt returns Wall, or the start that was passed to Found.
func (t Timestamp) MadeAt() int64 {
	if start, found := t.FoundAt(); found {
		return start
	}
	return t.Wall
}

// Age returns how old t is at a wall time.
func (t Timestamp) Age(wall int64) time.Duration { return time.Duration(wall - t.MadeAt()) }

// IsPreexisting reports whether t belongs to an element that was in a kernel map before an agent
// watched it, and that nobody has written or used since.
func (t Timestamp) IsPreexisting() bool {
	isMarked := t.Logical/preexistingFrom == 1 && t.Logical%preexistingStep == 0
	return t.IsFound() || isMarked
}

// PreexistingAt returns a pre-existing Timestamp with a wall time. A tombstone needs one, or it would
// be collected at once.
func PreexistingAt(wall int64) Timestamp { return Timestamp{Wall: wall, Logical: preexistingFrom} }

// NextPreexisting returns the earliest pre-existing Timestamp that follows t, and whose wall time is
// at least wall. wall must not be 0.
func (t Timestamp) NextPreexisting(wall int64) Timestamp {
	next := PreexistingAt(max(wall, t.MadeAt()))
	if next.Wall == t.Wall {
		next.Logical = max(preexistingFrom, t.Logical-t.Logical%preexistingStep+preexistingStep)
	}
	return next
}

// IsExact reports whether t is the time of a program's write or use, to which no step was added.
func (t Timestamp) IsExact() bool { return t.Logical == 0 }

// ByProxy returns the version of the tombstone with which another member deletes an entry in its
// writer's name. If v is pre-existing, so is the result.
func (v Version) ByProxy() Version {
	if v.Time.IsPreexisting() && !v.Time.IsFound() {
		v.Time.Logical += preexistingStep - 1
	}
	v.Time = v.Time.Next()
	return v
}

// Renewal returns the earliest Timestamp that wins over t, and over a delete that directly follows t.
// It loses to each later write.
func (t Timestamp) Renewal() Timestamp { return t.Next().Next() }

// IsRenewal reports whether t is neither exact, nor directly follows an exact Timestamp.
func (t Timestamp) IsRenewal() bool { return t.Logical > 1 }

// AsUndo returns the earliest Timestamp from t on for which IsUndo is true.
func (t Timestamp) AsUndo() Timestamp {
	if t.Logical > undoLogical {
		t.Wall++
	}
	t.Logical = undoLogical
	return t
}

// IsUndo reports whether t stems from AsUndo. A clock that has stalled for millions of events
// also yields one such Timestamp.
func (t Timestamp) IsUndo() bool { return !t.IsFound() && t.Logical == undoLogical }

// Recalled returns the Timestamp of an element whose entry had the time t under the map's earlier
// layout. It wins over t, because a program may have changed the element since.
func (t Timestamp) Recalled() Timestamp {
	t = t.Renewal()
	t.Logical |= recalledBit
	return t
}

// IsRecalled reports whether t stems from Recalled.
func (t Timestamp) IsRecalled() bool { return t.Logical&recalledBit != 0 && !t.IsPreexisting() }

// InUse returns the Timestamp that follows t, and only says that the entry is in use. It loses to each
// write that was made since t.
func (t Timestamp) InUse() Timestamp {
	if t.IsFound() {
		t = Timestamp{Wall: 1}
	}
	t.Logical = max(t.Logical, inUseFrom)
	return t.Next()
}

// IsInUse reports whether t stems from InUse.
func (t Timestamp) IsInUse() bool { return !t.IsFound() && t.Logical > inUseFrom }

// Generation counts the resets and deletes of an element's counters.
type Generation uint32

// InGeneration returns t with a generation in place of its steps. The result is not earlier than t,
// unless t has a later generation.
func (t Timestamp) InGeneration(g Generation) Timestamp {
	t.Logical = generationBit | t.Logical&amendedBit | uint32(g)
	return t
}

// Generation returns the argument of InGeneration, or false if t has no generation.
func (t Timestamp) Generation() (_ Generation, has bool) {
	if t.Logical&generationBit == 0 {
		return 0, false
	}
	return Generation(t.Logical &^ (generationBit | amendedBit)), true
}

// Amended returns t with the mark for which IsAmended is true.
func (t Timestamp) Amended() Timestamp {
	t.Logical |= amendedBit
	return t
}

// IsAmended reports whether t stems from Amended.
func (t Timestamp) IsAmended() bool { return t.Logical&amendedBit != 0 }

// Drop returns the tombstone that removes e from the stores, and leaves its elements in the kernel
// maps. All members make the same one, and each later write wins over it. It shares the key's memory.
func (e Entry) Drop() Entry {
	return Entry{Key: e.Key, Deleted: true, Version: Version{Time: e.Version.Time, Member: dropMember}}
}

// IsDrop reports whether e stems from Drop.
func (e Entry) IsDrop() bool { return e.Deleted && NamesDrop(e.Version.Member) }

// NamesDrop reports whether the member of a version is that of a drop, and so no real member.
func NamesDrop(member string) bool { return member == dropMember }
