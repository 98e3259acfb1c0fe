package hostmap

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Holder says which elements of a Subset are shared although they do not match. It derives that from the entries of
// one map, so nothing is saved. There are two kinds:
//
//   - With a Link, an entry of this member holds the key of its partner. An entry of another member does not, because
//     that member shares its own partners.
//   - Without, From is To. An entry that does not match was shared as a partner by some member. It holds its own key, from
//     when the kernel map has it until the element is deleted or evicted. The hold outlasts a drop of the entry, or the
//     agent would take its own copy for a private element.
//
// Only the event loop may use a Holder.
type Holder struct {
	From, To Bound
	Link     *schema.Reference
	// Back means that the Link closes a circle. Then a mere partner holds nothing, or the element that keeps it could
	// stop matching and still be shared.
	Back   bool
	Member string // this one

	subset   *Subset            // of To
	holds    []hold             // by slot; 0: none
	ending   map[crdt.Slot]bool // entries that hold their own key only until the kernel has taken their write
	partners []crdt.Entry       // keys that have got their first hold, with the versions of the holding entries
}

// Bound is a Map with its entries.
type Bound struct {
	Map
	State *reconcile.Map
}

// Begin takes the holds of all entries. The next scan reads their partners.
func (h *Holder) Begin() {
	h.subset, h.ending = h.To.Fields().subset, make(map[crdt.Slot]bool)
	for slot := range h.From.State.Store.Slots() {
		switch e, known := h.From.State.Store.At(slot); {
		case h.Link != nil:
			h.follow(slot)
		case known && h.isPartner(e) && !h.From.State.Found.HasNoCopy(slot): // else an element with its key is private
			own, _ := h.subset.hold(e.Key)
			h.set(slot, own)
		case known && e.Deleted && h.From.State.Found.MayHaveCopy(slot):
			h.holdEnded(slot, e)
		}
	}
	h.partners = nil
}

// holdEnded holds the key of a tombstone until its delete is written, unless a private element has replaced the copy.
// The state does not have the value of a dropped entry, so any element with its key counts as the copy.
func (h *Holder) holdEnded(slot crdt.Slot, e crdt.Entry) {
	own, _ := h.subset.hold(e.Key)
	if value, err := h.To.Lookup(e.Key); err != nil || !reconcile.Dropped(e) && !h.From.State.Found.IsCopy(slot, value) {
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

// Saved takes the entries that have changed, before they are written.
func (h *Holder) Saved(slots []crdt.Slot) {
	for _, slot := range slots {
		h.follow(slot)
	}
}

// Written takes the writes that the kernel has taken or refused.
func (h *Holder) Written(ops []mapwatch.Op) {
	for i := 0; h.Link == nil && i < len(ops); i++ {
		if slot, known := h.From.State.Store.Find(ops[i].Key); known {
			h.follow(slot)
		}
	}
}

// Maintain releases the holds of entries that have needed no write after all. Call it each second.
func (h *Holder) Maintain() {
	for slot := range h.ending {
		h.follow(slot)
	}
}

// Reveal passes the new partners to their map, which has ignored their records. It reports whether any was private.
func (h *Holder) Reveal(now func() int64) (some bool) {
	for _, p := range h.partners {
		if value, err := h.To.Lookup(p.Key); err == nil && !h.subset.Holds(p.Key, value) {
			h.To.State.Found.Reveal(p.Key, value, p.Version, now())
			some = true
		}
	}
	h.partners = nil
	return some
}

// follow gives the entry in a slot the hold that it should have.
func (h *Holder) follow(slot crdt.Slot) {
	var next hold
	delete(h.ending, slot)
	backlog := &h.From.State.Backlog
	pending, _ := backlog.Lacks(slot)
	switch e, known := h.From.State.Store.At(slot); {
	case !known:
	case h.Link != nil:
		next = h.holdPartner(e)
	case pending, backlog.HoldsBack(slot), backlog.Standing(slot, e).Waiting, e.Deleted && h.From.State.Found.MayHaveCopy(slot): // the kernel map has what it had
		if h.has(slot) && !h.isPartner(e) {
			h.ending[slot] = true
		}
		return
	case h.isPartner(e):
		next, _ = h.subset.hold(e.Key)
	}
	h.set(slot, next)
}

// holdPartner holds the key that an entry refers to, or returns 0.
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

// isPartner reports whether an entry of From has a value that does not match.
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
