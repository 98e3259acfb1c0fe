package engine

import (
	"iter"
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// unseenWords is how many words of Scan.Seen one call of Unseen reads, so that it takes milliseconds.
const unseenWords = 2048

// A Scan is one comparison of a whole kernel map with the store. Scanned takes the elements that the
// kernel holds, and then Unseen finds the entries that it lacks. Several scans may run at a time.
type Scan struct {
	Began     int64     // The scan has read no element earlier.
	Slots     crdt.Slot // The store had this many slots then. The scan misses no later ones.
	Seen      slots.Set // Seen has the keys that the scan has read.
	JudgesAll bool      // Policies also judge the elements that are as expected.
	Differed  int       // The scan has made this many keys unsettled.
	next      int       // Unseen continues at this word of Seen.
}

// BeginScan starts a Scan. Call it before reading the kernel map.
func (m *Map) BeginScan(now int64) Scan {
	n := m.Store.Slots()
	return Scan{Began: now, Slots: n, Seen: make(slots.Set, (int(n)+63)/64)}
}

// Scanned compares n elements, whose keys and values lie end to end. The scan began to read them at the
// time at. Scanned appends the place of each key in the store to spots, and retains no memory.
func (m *Map) Scanned(scan *Scan, keys, values []byte, n int, at, now int64, spots []crdt.Spot) []crdt.Spot {
	keyBytes, valueBytes := len(keys)/n, len(values)/n
	var likely []crdt.Slot // likely has the probable slots of the next keys that the store knows.
	for i := range n {
		if i%PrefetchKeys == 0 {
			likely = m.prefetchEntries(n-i, func(j int) []byte { return keys[(i+j)*keyBytes:][:keyBytes] })
			if m.Keys.waiting > 0 {
				m.Keys.Prefetch(likely)
			}
		}
		key, kernel := keys[i*keyBytes:][:keyBytes], Content{true, values[i*valueBytes:][:valueBytes]}
		var spot crdt.Spot
		spot.Slot, spot.Known = m.Store.FindNear(key, likely)
		spots = append(spots, spot)
		if spot.Known {
			likely = likely[min(len(likely), 1):]
			scan.see(spot.Slot)
		}
		holds := m.compareRead(spot, kernel)
		if holds != HoldsUnknown && !scan.JudgesAll {
			continue
		}
		if m.judgeRead(m.sight(FromScan, key, kernel, spot, at, now), holds) {
			scan.Differed++
		}
	}
	return spots
}

func (s *Scan) see(slot crdt.Slot) {
	if slot < s.Slots {
		s.Seen[slot/64] |= 1 << (slot % 64)
	}
}

// UnseenIn yields the slots that the scan has not read, among the 64 of one word of Seen.
func (s *Scan) UnseenIn(word int) iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for missing := ^s.Seen[word]; missing != 0; missing &= missing - 1 {
			slot := crdt.Slot(64*word + bits.TrailingZeros64(missing))
			if slot >= s.Slots || !yield(slot) {
				return
			}
		}
	}
}

// Read is Scanned for one element, outside a Scan. It reports whether the element is not as expected.
func (m *Map) Read(key []byte, kernel Content, at, now int64) (differs bool) {
	spot := m.Store.Locate(key)
	holds := m.compareRead(spot, kernel)
	return holds == HoldsUnknown && m.judgeRead(m.sight(FromScan, key, kernel, spot, at, now), holds)
}

// compareRead returns what a read element shows. A difference proves no change: its record may be on
// the way, or the read may have preceded the entry's write.
func (m *Map) compareRead(spot crdt.Spot, kernel Content) Holding {
	if !spot.Known {
		return HoldsUnknown
	}
	if m.Keys.Waits(spot.Slot) {
		if m.Keys.Base(spot.Slot) == m.Values.Fingerprint(kernel) {
			return HoldsKnown
		}
		return HoldsUnknown
	}
	if e, _ := m.Store.At(spot.Slot); m.Values.Same(kernel, ContentOf(e)) {
		return HoldsEntry
	}
	return HoldsUnknown
}

// judgeRead makes a key unsettled unless a Policy explains what was read, and reports whether it did.
func (m *Map) judgeRead(s *Sighting, holds Holding) (differs bool) {
	s.Holds = holds
	callAll(m.on.judge, s)
	staysLocal := !s.Known && s.Action != Publish
	if staysLocal || s.Decide() != VerdictLookup {
		return false
	}
	m.unsettleRead(s)
	return true
}

// unsettleRead schedules a lookup of a key at which a read has found an unexpected content.
func (m *Map) unsettleRead(s *Sighting) {
	u := m.Unsettled.Add(s.Key, s.Now)
	u.Differed = true
	read := m.Values.Fingerprint(s.Content)
	if u.Read != read {
		u.Read, u.ReadAt = read, s.At
	}
	if u.Lookup != nil && m.Values.Fingerprint(*u.Lookup) != read { // That lookup may be outdated.
		m.Unsettled.Schedule(u, s.Now+LookupDelay)
	}
	s.Unsettled, s.Verdict = u, VerdictLookup
	callAll(m.on.decided, s)
}

// Unseen makes the keys unsettled that the kernel map should have, and that the scan has not read. Each
// call stops after about limit keys have needed work. Call it until Scan.IsDone is true.
func (m *Map) Unseen(scan *Scan, limit int, now int64) {
	work := func() int { return scan.Differed + m.backlog.writes.Len() }
	limit += work()
	for end := min(scan.next+unseenWords, len(scan.Seen)); scan.next < end && work() < limit; scan.next++ {
		for slot := range scan.UnseenIn(scan.next) {
			if m.judgeMissing(slot, scan.Began, now) {
				scan.Differed++
			}
		}
	}
}

// IsDone reports whether Unseen has handled all slots.
func (s *Scan) IsDone() bool { return s.next == len(s.Seen) }

// judgeMissing is judgeRead for a key that a scan has not read since the time began.
func (m *Map) judgeMissing(slot crdt.Slot, began, now int64) (differs bool) {
	e, known := m.Store.At(slot)
	waits := m.Keys.Waits(slot)
	// A key that has changed since may have come and gone without being read.
	isQuiet := m.Keys.History(slot).Active() < began
	if !known || (e.Deleted && !waits && isQuiet) {
		return false
	}
	holds := HoldsKnown
	if wasWritten := !waits || m.Keys.IsOutdated(slot); !e.Deleted && wasWritten && isQuiet {
		holds = HoldsUnknown
	}
	return m.judgeRead(m.sight(FromScan, e.Key, Content{}, crdt.Spot{Slot: slot, Known: true}, now, now), holds)
}
