package reconcile

import (
	"math"
	"math/bits"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A change scan is a Scan of only those keys at which a full scan could find work. The caller finds
// the elements that differ from its previous read of the kernel map. The Map adds the keys for which
// that read proves nothing any more, the rechecks. For example, the agent writes an entry, and a
// program puts the earlier value back: the element is as it was, and yet differs from the store.

// maxRecheckBytes bounds the keys without a slot that wait for a change scan.
const maxRecheckBytes = 1 << 20

// Rechecks are the keys that a change scan must compare even if their elements look unchanged.
type Rechecks struct {
	tracking bool
	touched  slotSet // These entries have changed, or their elements were written or looked up.
	listing  slotSet // listing has the running scan's rechecks until NextRechecks has returned them all.
	keys     []byte  // These keys were touched, and have no slot. They lie end to end.
	// deferred has the keys that only a regular scan must compare: a refresh or an expiry is coming
	// up, or an extra scan has ignored their use or a change of their times.
	deferred slotSet
	horizon  time.Duration // See ChangeScan.Horizon.
	blindAt  int64         // A change scan of this boot time has ignored deletes. A later full scan resets it.
}

// Tracking reports whether all rechecks since the previous change scan are known. If not, the next
// change scan must read all elements.
func (r *Rechecks) Tracking() bool { return r.tracking }

// Len returns about how many rechecks an extra scan would have.
func (r *Rechecks) Len() int { return r.touched.len() }

func (r *Rechecks) touch(slot crdt.Slot) {
	if r.tracking {
		r.touched.add(slot)
	}
}

func (r *Rechecks) touchKey(key []byte) {
	r.tracking = r.tracking && len(r.keys) < maxRecheckBytes
	if r.tracking {
		r.keys = append(r.keys, key...)
	}
}

func (r *Rechecks) postpone(slot crdt.Slot) {
	if r.tracking {
		r.deferred.add(slot)
	}
}

// ChangeScan describes a change scan.
type ChangeScan struct {
	// Extra is set for a scan between two regular ones, which no rule counts as a scan.
	Extra bool
	// StateOnly makes an extra scan leave changes of time fields to the next regular scan.
	StateOnly bool
	// Horizon is the longest time between two full scans. Change scans follow the entries that may
	// expire sooner.
	Horizon time.Duration
}

// partial is the part of a Scan that only a change scan has.
type partial struct {
	ChangeScan
	blind    bool    // The scan ignores deletes.
	expected slotSet // The caller passes the elements of these slots, unless the kernel map lacks them.
	listed   int     // NextRechecks continues at this word of expected.
}

// ChangeScansFindDeletes reports whether a change scan would find the missing keys. It ignores them
// where only a count of all elements tells a delete from an eviction, or shows that a full map has
// capacity again. It also does where a key can have several copies, and on standby.
func (m *Map) ChangeScansFindDeletes() bool {
	oneDirection := m.options.Updates != FateSpread || m.options.SendOnly
	uncounted := m.Capacity.Private != nil || (m.Capacity.lru && oneDirection)
	if m.Rechecks.blindAt != 0 || uncounted {
		return false
	}
	full := m.Backlog.Refused() != 0
	return !full && !m.options.Copies && m.Standby.TrustsRemovals()
}

// BeginChangeScan is BeginScan for a change scan, of which only one may run at a time. The caller
// then passes the changed elements and those of NextRechecks to Scanned, and the keys that have left
// the kernel map to Vanished. It calls Scan.EndChanges before Unseen.
func (m *Map) BeginChangeScan(now int64, findings *Findings, c ChangeScan) *Scan {
	s := m.BeginScan(now, findings, false)
	r := &m.Rechecks
	s.partial = &partial{ChangeScan: c, blind: !m.ChangeScansFindDeletes(), expected: r.touched}
	s.DeletesFirst = !s.partial.blind
	// These keys may have elements that neither the store nor this scan counts.
	s.had += len(m.Unsettled.keys)
	if !c.Extra {
		for i, word := range r.deferred {
			s.partial.expected.addWord(i, word)
		}
		r.deferred = nil
	}
	if s.partial.blind {
		r.blindAt = max(now, 1)
	}
	r.tracking = true
	r.touched = nil
	r.listing = s.partial.expected
	r.horizon = c.Horizon
	return s
}

// NextRechecks returns some thousand of a change scan's rechecks, end to end, and whether more follow.
func (m *Map) NextRechecks(s *Scan) (keys []byte, more bool) {
	p := s.partial
	r := &m.Rechecks
	keys, r.keys = r.keys, nil
	for n := 0; p.listed < len(p.expected) && n < unseenKeys; p.listed++ {
		for word := p.expected[p.listed]; word != 0; word &= word - 1 {
			if e, known := m.Store.At(crdt.Slot(64*p.listed + bits.TrailingZeros64(word))); known {
				keys = append(keys, e.Key...)
				n++
			}
		}
	}
	more = p.listed < len(p.expected)
	if !more {
		r.listing = nil
	}
	return keys, more
}

// Vanished notes that the kernel map lacks a key, unless the change scan has read it.
func (m *Map) Vanished(s *Scan, key []byte) {
	if slot, known := m.Store.Find(key); known {
		s.partial.expected.add(slot)
	}
}

// EndChanges ends the read of a change scan. Unless that read has passed all elements, each key that
// was not expected counts as present. EndChanges reports whether Map.Unseen has anything to do.
func (s *Scan) EndChanges(all bool) (unfinished bool) {
	for i := range s.seen {
		if s.partial.blind {
			s.seen[i] = math.MaxUint64
		} else if !all {
			s.seen[i] |= ^s.partial.expected.word(i)
		}
		unfinished = unfinished || s.seen[i] != math.MaxUint64
	}
	return unfinished || len(s.later) > 0 || !s.Extra()
}

// Extra reports whether s is an extra scan, for which the caller skips Conns.Age and Conns.AgeUnseen.
func (s *Scan) Extra() bool { return s.partial != nil && s.partial.Extra }

// ignoresTimes reports whether an element differs from its entry only in time fields, which the
// scan leaves to the next regular one.
func (s *Scan) ignoresTimes(m *Map, slot crdt.Slot, kernel Content) bool {
	if s.partial == nil || !s.partial.StateOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	return m.Values.steady != nil && m.Values.equalBy(m.Values.steady, kernel, contentOf(e))
}

// freeing keeps what a recheck and the first read need of a slot that the store is about to reuse.
func (m *Map) freeing(slot crdt.Slot) {
	m.FirstRead.judge(slot)
	m.Loader.forget(slot)
	m.uses.forget(slot)
	if r := &m.Rechecks; r.touched.has(slot) || r.listing.has(slot) {
		e, _ := m.Store.At(slot)
		r.touchKey(e.Key)
	}
}
