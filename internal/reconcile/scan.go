package reconcile

import (
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// One call of Unseen stops at these limits, so that it takes some milliseconds at most.
const (
	unseenKeys = 4096 // keys that become unsettled
	refillKeys = 1024 // keys that are written to a new kernel map, which takes long with counters
)

// Scan is one comparison of a whole kernel map with the store. Map.Scanned takes the elements that the
// kernel holds, and then Map.Unseen finds the entries that it lacks. A Scan costs one bit for each slot.
type Scan struct {
	policy.Scan
	// DeletesFirst postpones new keys until Unseen has found the deletes that made space for them. It applies if the new keys
	// and the store's entries together exceed the kernel map, which proves that some entries were deleted. The maps of other
	// members are full until they get those deletes. Each delete lets one new key follow, so those maps lack at most some
	// thousand elements meanwhile.
	DeletesFirst bool

	partial  *partial // partial is nil in a full scan.
	findings *Findings
	elements int // The scan has read this many elements.
	aged     int // AgeUnseen continues at this word of Seen.
	pace     pace
	later    []laterChunk // These new elements wait for the deletes, see DeletesFirst.
	filling  *laterChunk  // Scanned adds new elements to this chunk, unless it is nil.
	freed    int          // freed counts the missing keys so far, minus the postponed elements that have followed.
}

// laterChunk holds postponed elements, in the form of the arguments of Map.Scanned.
type laterChunk struct {
	keys, values []byte
	n            int
	at           int64
}

// BeginScan starts a comparison. Call it before reading the kernel map. findings counts the results, and
// may be nil. drained is as in policy.Scan.
func (m *Map) BeginScan(now int64, findings *Findings, drained bool) *Scan {
	s := &Scan{findings: findings, pace: pace{from: m.Counters.Settled}}
	s.Scan = policy.Scan{Scan: m.Engine.BeginScan(now), Drained: drained, MostElements: m.Capacity.Elements()}
	return s
}

// judging shows a scan to the policies, until it is called with nil.
func (m *Map) judging(s *Scan) {
	m.scan, m.Scan = s, nil
	if s != nil {
		m.Scan = &s.Scan
	}
}

// Scanned is that of the engine. importing is set for the first scan of a kernel map, see first_scan.go.
func (m *Map) Scanned(s *Scan, keys, values []byte, n int, importing bool, at, now int64) {
	m.spots = m.spots[:0]
	if n == 0 {
		return
	}
	s.findings.read(n)
	s.elements += n
	s.First, s.JudgesAll = importing, importing
	if importing {
		m.Conns.Importing(at)
	}
	if s.DeletesFirst && !m.Capacity.IsLRU() {
		s.filling = &laterChunk{at: at}
	}
	m.judging(s)
	m.spots = m.Engine.Scanned(&s.Scan.Scan, keys, values, n, at, now, m.spots)
	m.judging(nil)
	m.CountScanned(&s.Scan, m.spots)
	if s.filling != nil && s.filling.n > 0 {
		s.later = append(s.later, *s.filling)
	}
	s.filling = nil
	if s.Extra() && m.Options.Ages() {
		m.postponeUses()
	}
}

// Age is that of conn.Conns, for the elements that Scanned has just got.
func (m *Map) Age(keys, values []byte, at, wall, now int64) {
	m.Conns.Age(m.spots, keys, values, at, wall, now)
}

// AgeUnseen is that of conn.Conns.
func (m *Map) AgeUnseen(s *Scan, wall, now int64) (done bool) {
	return m.Conns.AgeUnseen(&s.Scan.Scan, &s.aged, wall, now)
}

// judgeScanned is engine.Policy.Judge for what a read has found, or has missed.
func (m *Map) judgeScanned(seen *engine.Sighting) {
	s := m.scan
	switch {
	case !seen.Present:
		m.judgeMissing(seen)
	case s != nil && s.First:
		m.judgeFirst(seen)
	}
	staysLocal := !seen.Known && seen.Action != engine.Publish
	if seen.Holds != engine.HoldsUnknown || staysLocal {
		return
	}
	if m.ignoresTimes(seen) || m.postponesNew(seen) || m.confirmsAtOnce(seen) {
		seen.Holds = engine.HoldsKnown
	}
}

// postponesNew keeps a new element for later, and reports whether it did. See Scan.DeletesFirst.
func (m *Map) postponesNew(seen *engine.Sighting) bool {
	if m.scan == nil || m.scan.filling == nil || seen.Known || !m.wouldOverflow() {
		return false
	}
	later := m.scan.filling
	later.keys, later.values = append(later.keys, seen.Key...), append(later.values, seen.Value...)
	later.n++
	return true
}

// wouldOverflow reports whether the entries and the keys that wait for a lookup fill a map that cannot evict.
func (m *Map) wouldOverflow() bool {
	entries, _ := m.Store.Len()
	return !m.Capacity.IsLRU() && entries+m.differing() >= m.Capacity.Limit()
}

// takeLater compares the next chunk of new elements that DeletesFirst has postponed.
func (m *Map) takeLater(s *Scan, now int64) {
	c := s.later[0]
	s.later[0], s.later = laterChunk{}, s.later[1:]
	s.freed -= c.n
	m.spots = m.Engine.Scanned(&s.Scan.Scan, c.keys, c.values, c.n, c.at, now, m.spots[:0])
}

// suspected notes that a read has made a key unsettled.
func (m *Map) suspected(seen *engine.Sighting) {
	if m.scan == nil {
		return
	}
	m.scan.findings.add(seen.Unsettled)
	if seen.Present {
		m.TrustScan(seen)
	}
}

// Unseen makes the keys unsettled that the kernel map should have and that the scan did not read. Each call does a part of the
// work, and the last one returns true. Other events may come between two calls.
func (m *Map) Unseen(s *Scan, now int64) (done bool) {
	m.judging(s)
	defer m.judging(nil)
	if len(s.later) > 0 && (s.later[0].n <= s.freed || s.IsDone()) {
		m.takeLater(s, now)
		return false
	}
	limit := unseenKeys
	if m.Phase == policy.Refilling {
		limit = refillKeys
	}
	before := s.Differed
	m.Engine.Unseen(&s.Scan.Scan, limit, now)
	s.freed += s.Differed - before
	if !s.IsDone() || len(s.later) > 0 {
		return false
	}
	m.scanned(s)
	return true
}

// scanned notes that a scan is over.
func (m *Map) scanned(s *Scan) {
	if p := s.partial; p != nil && (p.Extra || p.blind) {
		return
	}
	m.Standby.Scanned(s.Began)
	m.Capacity.Scanned()
	m.Conns.Scanned(s.Began)
	if s.partial != nil {
		return
	}
	if s.Began > m.blindAt {
		m.blindAt = 0
	}
	if !m.Capacity.IsLRU() && !m.Array {
		m.HasCapacity(m.Capacity.Free(s.elements))
	}
}
