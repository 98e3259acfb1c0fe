package policy

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// maxRecheckBytes bounds the keys without a slot that wait for a change scan.
const maxRecheckBytes = 1 << 20

// Rechecks are the keys that a change scan must compare even if their elements look unchanged. For
// example, the agent writes an entry, and a program puts the earlier value back: the element is as it
// was, and yet differs from the store.
type Rechecks struct {
	Horizon time.Duration // Horizon is the longest time between two full scans.

	tracking bool
	touched  slots.Set // These entries have changed, or their elements were written or looked up.
	listing  slots.Set // listing has the rechecks of the running scan until Listed.
	keys     []byte    // These keys were touched, and have no slot. They lie end to end.
	deferred slots.Set // See Postpone.
}

// Tracking reports whether all rechecks since the previous change scan are known. If not, the next
// change scan must read all elements.
func (r *Rechecks) Tracking() bool { return r.tracking }

// Len returns about how many rechecks an extra scan would have.
func (r *Rechecks) Len() int { return r.touched.Len() }

// Touch has the next change scan compare a key.
func (r *Rechecks) Touch(slot crdt.Slot) {
	if r.tracking {
		r.touched.Add(slot)
	}
}

// IsTouched reports whether Touch was called for a key.
func (r *Rechecks) IsTouched(slot crdt.Slot) bool { return r.touched.Has(slot) }

// Untouch takes a call of Touch back.
func (r *Rechecks) Untouch(slot crdt.Slot) { r.touched.Remove(slot) }

// TouchKey is Touch for a key that the store lacks.
func (r *Rechecks) TouchKey(key []byte) {
	r.tracking = r.tracking && len(r.keys) < maxRecheckBytes
	if r.tracking {
		r.keys = append(r.keys, key...)
	}
}

// Postpone is Touch for the next regular scan: a refresh or an expiry is coming up, or an extra scan has
// ignored a use or a change of times.
func (r *Rechecks) Postpone(slot crdt.Slot) {
	if r.tracking {
		r.deferred.Add(slot)
	}
}

// Freed keeps the recheck of a key whose slot the store is about to reuse.
func (r *Rechecks) Freed(store *crdt.Store, slot crdt.Slot) {
	if r.touched.Has(slot) || r.listing.Has(slot) {
		e, _ := store.At(slot)
		r.TouchKey(e.Key)
	}
}

// Take returns the rechecks for a change scan that begins, and starts to track those of the next one.
func (r *Rechecks) Take(regular bool) slots.Set {
	taken := r.touched
	if regular {
		for i, word := range r.deferred {
			taken.AddWord(i, word)
		}
		r.deferred = nil
	}
	r.tracking, r.touched, r.listing = true, nil, taken
	return taken
}

// TakeKeys returns the rechecks that have no slot, end to end.
func (r *Rechecks) TakeKeys() (keys []byte) {
	keys, r.keys = r.keys, nil
	return keys
}

// Listed notes that the caller has the keys of all slots that Take has returned.
func (r *Rechecks) Listed() { r.listing = nil }
