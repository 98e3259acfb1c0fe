package hostmap

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Holder decides which elements of a Subset are shared although they do not match its condition. Such an element is called a
// partner: it is shared because an entry refers to it, and a "hold" on its key records that. Holds are derived from the entries
// of one map, so nothing is saved. There are two kinds of Holder:
//
//   - With a Link, each entry of this member holds the key of its partner. An entry of another member does not, because
//     that member shares its own partners.
//   - Without a Link, From is To. An entry that does not match was shared as a partner by some member. It holds its own
//     key from when it is in the kernel map until the element is deleted or evicted. The hold remains if the store drops
//     the entry, or the agent would mistake its own copy for a private element.
//
// Only the event loop may use a Holder.
type Holder struct {
	From, To Bound
	Link     *schema.Reference
	// Back is set if the Link closes a cycle. An entry that is shared only as a partner then takes no hold. Otherwise two
	// elements could keep each other shared after both have stopped matching.
	Back   bool
	Member string // this member's node ID

	subset   *Subset            // the Subset of To
	holds    []hold             // the hold of each entry, by store slot; 0 means none
	ending   map[crdt.Slot]bool // entries whose hold ends once their pending write is applied
	partners []crdt.Entry       // newly held keys, each with the version of the entry that holds it
}

// Bound pairs a Map with its replication state.
type Bound struct {
	Map
	State *reconcile.Map
}

// Begin creates the holds for all existing entries. The next scan then reads the elements that they refer to.
func (h *Holder) Begin() {
	h.subset, h.ending = h.To.Fields().subset, make(map[crdt.Slot]bool)
	for slot := range h.From.State.Store.Slots() {
		switch e, known := h.From.State.Store.At(slot); {
		case h.Link != nil:
			h.follow(slot)
		case known && h.isPartner(e) && !h.From.State.HasNoCopy(slot): // Without a copy, an element with this key is private.
			own, _ := h.subset.hold(e.Key)
			h.set(slot, own)
		case known && e.Deleted && h.From.State.MayHaveCopy(slot):
			h.holdEnded(slot, e)
		}
	}
	h.partners = nil
}

// holdEnded keeps a tombstone's key shared until the delete is applied, unless a private element has replaced the replicated
// copy. The value of a dropped entry is not saved, so any element with its key counts as the copy.
func (h *Holder) holdEnded(slot crdt.Slot, e crdt.Entry) {
	own, _ := h.subset.hold(e.Key)
	if value, err := h.To.Lookup(e.Key); err != nil || !reconcile.Dropped(e) && !h.From.State.IsCopy(slot, value) {
		h.subset.release(own)
		return
	}
	h.set(slot, own)
	h.ending[slot] = true
}

// End releases all holds.
func (h *Holder) End() {
	for slot := range h.holds {
		h.set(crdt.Slot(slot), 0)
	}
}

// Saved updates the holds of changed entries. Call it before the entries are written to the kernel map.
func (h *Holder) Saved(slots []crdt.Slot) {
	for _, slot := range slots {
		h.follow(slot)
	}
}

// Written updates the holds after the kernel has applied or refused ops.
func (h *Holder) Written(ops []mapwatch.Op) {
	for i := 0; h.Link == nil && i < len(ops); i++ {
		if slot, known := h.From.State.Store.Find(ops[i].Key); known {
			h.follow(slot)
		}
	}
}

// Maintain releases the holds of entries whose pending write turned out to be unnecessary. Call it each second.
func (h *Holder) Maintain() {
	for slot := range h.ending {
		h.follow(slot)
	}
}

// Reveal reports newly held elements to the replication state of To, which ignored them while they were private. It returns
// whether any of them was private.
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

// follow recomputes the hold of the entry in a slot.
func (h *Holder) follow(slot crdt.Slot) {
	var next hold
	delete(h.ending, slot)
	backlog := &h.From.State.Backlog
	pending, _ := backlog.Lacks(slot)
	switch e, known := h.From.State.Store.At(slot); {
	case !known:
	case h.Link != nil:
		next = h.holdPartner(e)
	case pending, backlog.HoldsBack(slot), backlog.Standing(slot, e).Waiting, e.Deleted && h.From.State.MayHaveCopy(slot): // The kernel map is unchanged.
		if h.has(slot) && !h.isPartner(e) {
			h.ending[slot] = true
		}
		return
	case h.isPartner(e):
		next, _ = h.subset.hold(e.Key)
	}
	h.set(slot, next)
}

// holdPartner takes a hold on the key that e refers to. It returns 0 if e must not hold a key.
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

// isPartner reports whether e is a live entry of From that does not match the Subset's condition.
func (h *Holder) isPartner(e crdt.Entry) bool {
	s := h.From.Fields().Subset()
	return s != nil && !e.Deleted && !s.Holds(e.Key, e.Value)
}

func (h *Holder) has(slot crdt.Slot) bool { return int(slot) < len(h.holds) && h.holds[slot] != 0 }

// set replaces the hold of a slot.
func (h *Holder) set(slot crdt.Slot, next hold) {
	if h.has(slot) {
		h.subset.release(h.holds[slot])
	} else if next == 0 {
		return
	}
	h.holds = append(h.holds, make([]hold, max(0, int(slot)+1-len(h.holds)))...)
	h.holds[slot] = next
}

// Refer returns the key of another map that e refers to, in shared form.
func Refer(r *schema.Reference, from Map, e crdt.Entry, to Map) (key []byte, fits bool) {
	t := from.Fields()
	key = r.Append(make([]byte, 0, r.Bytes()), t.ShowKey(e.Key), t.ShowValue(e.Value))
	if len(key) != to.Watched()[0].Shape().KeyBytes {
		return nil, false
	}
	if t = to.Fields(); t != nil && t.schema.Key.Has() {
		key = t.SharedKey(key)
	}
	return key, true
}
