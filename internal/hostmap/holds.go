package hostmap

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Holder decides which elements of a Subset are shared although they do not match its condition.
// Such an element is called a partner: it is shared because an entry refers to it, and a "hold" on
// its key records that. Holds are derived from the entries of one map, so nothing is saved. There
// are two kinds of Holder:
//
//   - With a Link, each entry of this member holds the key of its partner. An entry of another
//     member does not, because that member shares its own partners.
//   - Without a Link, From is To. An entry that does not match was shared as a partner by some
//     member. It holds its own key from when it is in the kernel map until the element is deleted
//     or evicted. The hold remains if the store drops the entry, or the agent would mistake its own
//     copy for a private element.
//
// Only the event loop may use a Holder.
type Holder struct {
	From, To Bound
	Link     *schema.Reference
	// Back is set if the Link closes a cycle, such as from a NAT's reverse element back to its forward
	// element. An entry that does not itself match the option "only" then keeps no other element
	// shared. Otherwise two elements could keep each other shared after both have stopped matching.
	Back   bool
	Member string // this member's node ID

	subset   *Subset            // the Subset of To
	holds    []hold             // for each store slot, the key that its entry keeps shared; 0 means none
	ending   map[crdt.Slot]bool // entries that keep their key shared only until their queued write is applied
	partners []crdt.Entry       // keys that have just become shared, each with the version of the referring entry
}

// Bound pairs a Map with its replication state, which has the store and the queue of writes to the
// kernel.
type Bound struct {
	Map
	State *reconcile.Map
}

// Begin marks as shared the keys that the entries already in the store need. The next scan then
// reads their elements.
func (h *Holder) Begin() {
	h.subset = h.To.Fields().subset
	h.ending = make(map[crdt.Slot]bool)
	for slot := range h.From.State.Store.Slots() {
		switch e, known := h.From.State.Store.At(slot); {
		case h.Link != nil:
			h.follow(slot)
		// If the agent has not written the entry, an element with its key is the host's own, and
		// must stay unshared.
		case known && h.isPartner(e) && !h.From.State.Start.HasNoCopy(slot):
			own, _ := h.subset.hold(e.Key)
			h.set(slot, own)
		case known && e.Deleted && h.From.State.Start.MayHaveCopy(slot):
			h.holdEnded(slot, e)
		}
	}
	h.partners = nil
}

// holdEnded keeps a tombstone's key shared until the delete is applied, because the agent never
// deletes an unshared element. It does not do so if a program has replaced the replicated element
// with one of its own. If the store discarded the entry for lack of capacity, the old value is
// unknown, so any element with the key counts as the replicated one.
func (h *Holder) holdEnded(slot crdt.Slot, e crdt.Entry) {
	own, _ := h.subset.hold(e.Key)
	if value, err := h.To.Lookup(e.Key); err != nil || !e.IsDrop() && !h.From.State.Start.IsCopy(slot, value) {
		h.subset.release(own)
		return
	}
	h.set(slot, own)
	h.ending[slot] = true
}

// End stops sharing all elements that were shared only because of this Holder.
func (h *Holder) End() {
	for slot := range h.holds {
		h.set(crdt.Slot(slot), 0)
	}
}

// Saved updates which keys stay shared after the entries in these slots have changed in the store.
// Call it before the entries are written to the kernel map.
func (h *Holder) Saved(slots []crdt.Slot) {
	for _, slot := range slots {
		h.follow(slot)
	}
}

// Written updates which keys stay shared after the kernel has applied or refused ops.
func (h *Holder) Written(ops []mapwatch.Op) {
	for i := 0; h.Link == nil && i < len(ops); i++ {
		if slot, known := h.From.State.Store.Find(ops[i].Key); known {
			h.follow(slot)
		}
	}
}

// Maintain stops sharing the keys that stayed shared only for a queued write, if that write turned
// out to be unnecessary. Call it each second.
func (h *Holder) Maintain() {
	for slot := range h.ending {
		h.follow(slot)
	}
}

// Reveal starts the replication of the elements in To that have just become shared because an entry
// refers to them. Until then the agent ignored them, because they do not match the option "only".
// Reveal reports whether it found such an element.
func (h *Holder) Reveal(now func() int64) (some bool) {
	for _, p := range h.partners {
		if value, err := h.To.Lookup(p.Key); err == nil && !h.subset.Holds(p.Key, value) {
			h.To.State.Reveal(p.Key, value, p.Version, now())
			some = true
		}
	}
	h.partners = nil
	return some
}

// follow recomputes which key, if any, the entry in a slot keeps shared.
func (h *Holder) follow(slot crdt.Slot) {
	var next hold
	delete(h.ending, slot)
	backlog := &h.From.State.Backlog
	pending, _ := backlog.Lacks(slot)
	switch e, known := h.From.State.Store.At(slot); {
	case !known:
	case h.Link != nil:
		next = h.holdPartner(e)
	// The kernel map does not reflect this entry yet, so the key that was shared for the old
	// element stays shared.
	case pending, backlog.HoldsBack(slot), h.From.State.Start.Standing(slot, e).Waiting, e.Deleted && h.From.State.Start.MayHaveCopy(slot):
		if h.has(slot) && !h.isPartner(e) {
			h.ending[slot] = true
		}
		return
	case h.isPartner(e):
		next, _ = h.subset.hold(e.Key)
	}
	h.set(slot, next)
}

// holdPartner marks the key that e refers to as shared, and returns that mark. It returns 0 if e
// keeps no key shared, for example because e is a tombstone or belongs to another member.
func (h *Holder) holdPartner(e crdt.Entry) hold {
	if e.Deleted || e.Version.Member != h.Member || h.Back && h.isPartner(e) {
		return 0
	}
	key, fits := Refer(h.Link, h.From.Map, e, h.To.Map)
	if !fits {
		return 0
	}
	next, first := h.subset.hold(key)
	if first {
		h.partners = append(h.partners, crdt.Entry{Key: key, Version: e.Version})
	}
	return next
}

// isPartner reports whether e, an entry of From, is shared only because another entry refers to it:
// e is no tombstone, and does not match the option "only".
func (h *Holder) isPartner(e crdt.Entry) bool {
	s := h.From.Fields().Subset()
	return s != nil && !e.Deleted && !s.Holds(e.Key, e.Value)
}

func (h *Holder) has(slot crdt.Slot) bool { return int(slot) < len(h.holds) && h.holds[slot] != 0 }

// set records next as the key that the slot's entry keeps shared, and releases the previous key. 0
// means none.
func (h *Holder) set(slot crdt.Slot, next hold) {
	if h.has(slot) {
		h.subset.release(h.holds[slot])
	} else if next == 0 {
		return
	}
	h.holds = append(h.holds, make([]hold, max(0, int(slot)+1-len(h.holds)))...)
	h.holds[slot] = next
}

// Refer follows the link r from the entry e of one map, and returns the key of the dependent element in
// the other map, in shared form. fits is false if the link builds keys of the wrong size for that map.
func Refer(r *schema.Reference, from Map, e crdt.Entry, to Map) (key []byte, fits bool) {
	t := from.Fields()
	key = r.Append(make([]byte, 0, r.Bytes()), t.ShowKey(e.Key), t.ShowValue(e.Value))
	if len(key) != to.Watched()[0].Shape().KeyBytes {
		return nil, false
	}
	t = to.Fields()
	if t != nil && t.schema.Key.Has() {
		key = t.SharedKey(key)
	}
	return key, true
}
