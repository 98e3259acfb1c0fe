package engine

import (
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A Reason says why an entry waits. Each one below is a class, to which a Policy may add 1, 2 or 3
// for a variant. The engine treats all variants of a class alike.
type Reason uint8

const (
	Due     Reason = 4 * iota // The entry is written as soon as possible.
	Refused                   // The kernel has refused the write, which Retry repeats.
	Evicted                   // The kernel map has had the entry. Only a change of the key writes it again.
	Held                      // A Policy keeps the entry out, until Map.Write queues it.
	reasons
)

// Class returns the Reason of which r is a variant.
func (r Reason) Class() Reason { return r &^ 3 }

// cell is the state of a key whose entry waits: its base, and in the bits that a Fingerprint leaves
// free, its Reason and these marks. It is 0 for any other key, except for inRetries.
type cell uint64

const (
	reasonShift      = 2
	reasonBits  cell = cell(reasons-1) << reasonShift

	inWrites  cell = 1 << 6 // The key is in backlog.writes.
	inRetries cell = 1 << 7 // The key is in backlog.retries.
	fresh     cell = 1 << 8 // See Keys.IsFresh.
	outdated  cell = 1 << 9 // See Keys.WaitOutdated.

	stateBits = reasonBits | inWrites | inRetries | fresh | outdated
)

// History is what puts a late record of a key in order. It is zero once the key has been quiet for long.
type History struct {
	Since int64 // The kernel map got the entry at this time.
	LastWrite
	lastChange
}

// LastWrite is the agent's latest write of a key.
type LastWrite struct {
	Applied              Fingerprint // The agent wrote this content. It is 0 once a program has overwritten it.
	ApplyStart, ApplyEnd int64
}

// lastChange is a program's latest change of a key.
type lastChange struct {
	Captured int64
	Deleted  bool
	context  mapwatch.Context
}

// Active returns the time of the key's latest write, by a program or by the agent.
func (h History) Active() int64 { return max(h.ApplyEnd, h.Since, h.Captured) }

// Keys has what a Map remembers about each key besides its entry.
//
// A key takes 24 to 48 bytes while it or a neighbour in its page was written recently, and 8 more while
// such an entry waits. History has three columns, because a host that only sends or receives needs two.
type Keys struct {
	cells   slots.Column[cell]
	since   slots.Column[int64]
	writes  slots.Column[LastWrite]
	changes slots.Column[lastChange]
	used    []int64 // used has the time at which the History of each page was last set.

	waiting    int
	byReason   [reasons]int
	on         *policies
	prefetched uint64 // This sum keeps the compiler from removing the reads of Prefetch.
}

// Base returns what the kernel map holds in place of an entry, or 0 if it has the entry.
func (k *Keys) Base(slot crdt.Slot) Fingerprint { return Fingerprint(k.cells.At(slot) &^ stateBits) }

// Waits reports whether the kernel map lacks an entry.
func (k *Keys) Waits(slot crdt.Slot) bool { return k.waiting > 0 && k.Base(slot) != 0 }

// Reason returns why an entry waits. It is Due if the entry does not.
func (k *Keys) Reason(slot crdt.Slot) Reason {
	return Reason(k.cells.At(slot) & reasonBits >> reasonShift)
}

// Is reports whether an entry waits for a Reason of the given class.
func (k *Keys) Is(slot crdt.Slot, class Reason) bool { return k.Reason(slot).Class() == class }

// IsPending reports whether an entry waits, and not as Evicted.
func (k *Keys) IsPending(slot crdt.Slot) bool { return k.Waits(slot) && !k.Is(slot, Evicted) }

// IsQueued reports whether the write of an entry is queued.
func (k *Keys) IsQueued(slot crdt.Slot) bool { return k.has(slot, inWrites) }

// IsFresh reports whether an entry has arrived from a member or an operator, and was never written.
func (k *Keys) IsFresh(slot crdt.Slot) bool { return k.has(slot, fresh) }

// IsOutdated reports whether a key waits because of WaitOutdated.
func (k *Keys) IsOutdated(slot crdt.Slot) bool { return k.has(slot, outdated) }

// HadEntry reports whether the kernel map has had the present entry of a key.
func (k *Keys) HadEntry(slot crdt.Slot) bool {
	return !k.IsPending(slot) || (k.IsOutdated(slot) && !k.IsFresh(slot))
}

// Len returns how many entries wait.
func (k *Keys) Len() int { return k.waiting }

// Count returns how many entries wait for exactly this Reason, which must not be Due.
func (k *Keys) Count(r Reason) int { return k.byReason[r] }

// CountClass is Count for all variants of a class.
func (k *Keys) CountClass(class Reason) int {
	return k.byReason[class] + k.byReason[class+1] + k.byReason[class+2] + k.byReason[class+3]
}

// All yields the slots of the entries that wait.
func (k *Keys) All() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for i, page := range k.cells {
			for j := 0; page != nil && j < len(page) && k.waiting > 0; j++ {
				if page[j]&^stateBits != 0 && !yield(crdt.Slot(i*slots.PageSize+j)) {
					return
				}
			}
		}
	}
}

// Wait notes that the kernel map holds base in place of an entry. The Reason stays as it is.
func (k *Keys) Wait(slot crdt.Slot, base Fingerprint) {
	c := k.cells.Edit(slot)
	if *c&^stateBits == 0 {
		k.waiting++
	}
	*c = cell(base) | *c&stateBits
}

// WaitOutdated is Wait for an element that stems from the entry, and only has to be written again.
func (k *Keys) WaitOutdated(slot crdt.Slot, base Fingerprint) {
	k.Wait(slot, base)
	k.mark(slot, outdated, true)
}

// SetReason says why an entry waits.
func (k *Keys) SetReason(slot crdt.Slot, r Reason) {
	k.byReason[k.Reason(slot)]--
	k.byReason[r]++
	c := k.cells.Edit(slot)
	*c = *c&^reasonBits | cell(r)<<reasonShift
}

// Release makes an entry Due if it waits for a Reason of the given class, and reports whether it did.
func (k *Keys) Release(slot crdt.Slot, class Reason) bool {
	is := k.Is(slot, class)
	if is {
		k.SetReason(slot, Due)
	}
	return is
}

// Unqueue cancels the queued write of an entry, and reports whether there was one.
func (k *Keys) Unqueue(slot crdt.Slot) bool { return k.mark(slot, inWrites, false) }

// Synced notes that the kernel map has an entry.
func (k *Keys) Synced(slot crdt.Slot) {
	if !k.Waits(slot) {
		return
	}
	k.byReason[k.Reason(slot)]--
	*k.cells.Edit(slot) &= inRetries
	k.waiting--
	callAll(k.on.arrived, slot)
}

func (k *Keys) has(slot crdt.Slot, mark cell) bool { return k.cells.At(slot)&mark != 0 }

// mark sets or clears a mark, and reports whether that has changed it.
func (k *Keys) mark(slot crdt.Slot, mark cell, set bool) (changed bool) {
	changed = k.has(slot, mark) != set
	if changed {
		*k.cells.Edit(slot) ^= mark
	}
	return changed
}

// History returns the History of a key.
func (k *Keys) History(slot crdt.Slot) History {
	return History{k.since.At(slot), k.writes.At(slot), k.changes.At(slot)}
}

// SetSince notes when the kernel map got the entry of a key.
func (k *Keys) SetSince(slot crdt.Slot, since, now int64) {
	k.remember(slot, now)
	*k.since.Edit(slot) = since
}

// ClearApplied notes that the kernel map no longer holds what the agent wrote.
func (k *Keys) ClearApplied(slot crdt.Slot, now int64) {
	k.remember(slot, now)
	if k.writes.At(slot).Applied != 0 {
		k.writes.Edit(slot).Applied = 0
	}
}

// noteChange notes a program's change of a key, unless a later one is known.
func (k *Keys) noteChange(slot crdt.Slot, c lastChange, now int64) {
	k.remember(slot, now)
	if last := k.changes.Edit(slot); c.Captured >= last.Captured {
		*last = c
	}
}

// remember notes that a key's History is in use now, so that forget spares its page.
func (k *Keys) remember(slot crdt.Slot, now int64) {
	page := int(slot / slots.PageSize)
	for page >= len(k.used) {
		k.used = append(k.used, 0)
	}
	k.used[page] = max(k.used[page], now, 1)
}

// forget releases the History of the pages that were last used before a time, and returns their first slots.
func (k *Keys) forget(before int64) (pages []crdt.Slot) {
	for page, used := range k.used {
		if used == 0 || used >= before {
			continue
		}
		first := crdt.Slot(page * slots.PageSize)
		k.since.ResetPage(first)
		k.writes.ResetPage(first)
		k.changes.ResetPage(first)
		k.used[page] = 0
		pages = append(pages, first)
	}
	k.cells.Shrink()
	return pages
}

// clear forgets the History of a key.
func (k *Keys) clear(slot crdt.Slot) {
	k.since.Reset(slot)
	k.writes.Reset(slot)
	k.changes.Reset(slot)
}

// Prefetch loads the state of these keys into the CPU's cache.
func (k *Keys) Prefetch(all []crdt.Slot) {
	for _, slot := range all {
		k.prefetched += uint64(k.History(slot).Active()) + uint64(k.cells.At(slot))
	}
}
