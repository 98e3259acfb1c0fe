package reconcile

import (
	"bytes"
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
)

// One call of Unseen stops at either limit. Each takes some milliseconds at most.
const (
	unseenWords = 2048 // words of 64 slots
	unseenKeys  = 4096 // keys that become unsettled; the last word may add 63
)

// Scan is one comparison of a whole kernel map with the store. Scanned takes what the
// kernel holds; then Unseen finds what it lacks. A Scan costs one bit for each slot.
type Scan struct {
	// DeletesFirst makes new keys wait for Unseen if the map has no capacity for them beside the store's
	// entries. Some of these must have been deleted then, and until other members know which, their maps are full.
	// Each delete lets one new key follow, so their maps lack at most some thousand elements meanwhile.
	DeletesFirst bool

	began    int64     // boot: no element was read earlier
	slots    crdt.Slot // slots of the store at that moment; later ones do not count
	seen     []uint64  // bit i%64 of word i/64 is set if the key of slot i was read
	equal    int       // elements that are as the store says
	next     int       // the word at which Unseen goes on
	aged     int       // the word at which AgeUnseen goes on
	findings *Findings
	drained  bool
	elements int // that were read
	had      int // elements that the kernel map had before or has now, at most
	pace     pace
	later    []laterChunk // see DeletesFirst
	freed    int          // deletes that no key of later has followed yet
}

// laterChunk has elements as Scanned takes them.
type laterChunk struct {
	keys, values []byte
	n            int
	at           int64
}

// BeginScan starts a comparison, before the kernel map is read. now is boot. findings
// counts the results and may be nil. drained means that many keys were deleted at once
// before. Several scans may run at the same time.
func (m *Map) BeginScan(now int64, findings *Findings, drained bool) *Scan {
	slots := m.Store.Slots()
	return &Scan{began: now, slots: slots, seen: make([]uint64, (int(slots)+63)/64), findings: findings, drained: drained, had: m.Capacity.elements(),
		pace: pace{from: m.Counters.Settled}}
}

// Equal returns how many elements the scan found as the store says.
func (s *Scan) Equal() int { return s.equal }

// Scanned compares n elements of the kernel map with the store. keys and values lie end to
// end, and the Map keeps no memory of them. at is when the scan began to read them (boot).
//
// A key that differs becomes unsettled: a lookup must confirm it, or trustScan.
//
// importing is for the first scan of a kernel map. If an earlier run left entries of this
// very kernel map, programs made the differences while the agent was down. Otherwise the
// age of the contents is unknown: where the store has an entry, that wins, and any other
// key becomes an entry with the time of Stamps.SetImportTime.
func (m *Map) Scanned(s *Scan, keys, values []byte, n int, importing bool, at, now int64) {
	if n == 0 {
		return
	}
	s.findings.read(n)
	s.elements += n
	if importing {
		m.Conns.importing(at)
	}
	kb, vb := len(keys)/n, len(values)/n
	entries, _ := m.Store.Len()
	m.read = m.read[:0]
	later, postpones := laterChunk{at: at}, s.DeletesFirst && !m.Capacity.lru
	var likely []crdt.Slot // of the next known keys
	for i := range n {
		if i%PrefetchKeys == 0 {
			likely = m.prefetchEntries(n-i, func(j int) []byte { return keys[(i+j)*kb : (i+j+1)*kb] })
			if m.keys.waiting > 0 {
				m.keys.prefetch(likely)
			}
		}
		key, kernel := keys[i*kb:(i+1)*kb], Content{true, values[i*vb : (i+1)*vb]}
		slot, known := findAgain(m.Store, key, likely, 0)
		if known && len(likely) > 0 {
			likely = likely[1:]
		}
		m.read = append(m.read, slot)
		if m.Capacity.lru && !m.Capacity.expects(slot, known) {
			s.had++
		}
		if known && slot < s.slots {
			s.seen[slot/64] |= 1 << (slot % 64)
		}
		k := m.scanFacts(kernel, slot, known, importing)
		switch decide(k) {
		case verdictInSync:
			if k.holds != holdsEntry {
				continue
			}
			s.equal++
			if importing {
				m.keys.synced(slot)
				if m.options.Copies && m.restored.mayBeUnwritten(slot) { // other copies may lack it
					m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
				}
			}
		case verdictLookup:
			if postpones && !known && entries+m.Unsettled.Len() >= m.Capacity.limit {
				later.keys, later.values, later.n = append(later.keys, key...), append(later.values, kernel.Value...), later.n+1
				continue
			}
			s.differs(m, key, kernel, at, now)
		case verdictStamp:
			m.Conns.importElement(key, kernel)
		case verdictWrite: // only the first scan knows what is older
			if m.Conns.overridesTombstone(slot, key, kernel, now) {
				continue
			}
			m.Conns.restoring(slot, kernel)
			m.overwrite(slot, kernel, now)
		}
	}
	if later.n > 0 {
		s.later = append(s.later, later)
	}
}

// differs takes an element that a scan read at some time (boot), and that is not as the store says.
func (s *Scan) differs(m *Map, key []byte, kernel Content, at, now int64) {
	s.pace.differed++
	s.findings.add(m.unsettleScanned(key, kernel, at, now))
	m.trustScan(key, kernel, at)
}

// takeLater takes the next elements that have waited for the deletes.
func (s *Scan) takeLater(m *Map, now int64) {
	c := s.later[0]
	s.later[0], s.later = laterChunk{}, s.later[1:]
	s.freed -= c.n
	kb, vb := len(c.keys)/c.n, len(c.values)/c.n
	for i := range c.n {
		s.differs(m, c.keys[i*kb:][:kb], Content{true, c.values[i*vb:][:vb]}, c.at, now)
	}
}

// scanned returns what an element tells that a scan read. A record may still be on its way, so only a
// lookup can tell why it differs from the entry.
func (m *Map) scanFacts(kernel Content, slot crdt.Slot, known, importing bool) facts {
	k := facts{holds: holdsUnknown}
	unknownAge := importing && !m.restored.stayed()
	if !known {
		if k.policy = m.policy(kernel, slot, false); unknownAge || importing && m.restored.isBehind() || k.policy != FateSpread {
			k.holds = holdsChange
		}
		return k
	}
	e, _ := m.Store.At(slot)
	entry, prior := contentOf(e), m.keys.prior(slot)
	switch {
	case unknownAge && m.options.Copies:
		k.holds = holdsOlder
	case importing && m.restored.replaced():
		if m.Values.holds(kernel, entry) {
			k.holds = holdsEntry
		} else if r := m.keys.recent(slot); prior != 0 || r.active() == 0 { // else this member or a program has written it since
			k.holds = holdsOlder
		}
	case prior != 0:
		if prior == m.Values.fingerprint(kernel) {
			k.holds = holdsKnown
		}
	case importing && !m.Values.holds(kernel, entry) && m.restored.hasOlder(slot, kernel):
		k.holds = holdsOlder
	case m.Values.Same(kernel, entry):
		k.holds = holdsEntry
	case e.Deleted && m.options.SendOnly && m.policy(kernel, slot, true) != FateSpread:
		k.holds = holdsKnown
	}
	return k
}

// Unseen makes those keys unsettled that the kernel map should have and the scan did not
// read. It does a part of the work at a time and returns true when it is done. Other events
// may come between two calls.
func (m *Map) Unseen(s *Scan, now int64) (done bool) {
	if len(s.later) > 0 && (s.later[0].n <= s.freed || s.next == len(s.seen)) {
		s.takeLater(m, now)
		return false
	}
	unseen := 0
	for end := min(s.next+unseenWords, len(s.seen)); s.next < end && unseen < unseenKeys; s.next++ {
		for missing := ^s.seen[s.next]; missing != 0; missing &= missing - 1 {
			slot := crdt.Slot(64*s.next + bits.TrailingZeros64(missing))
			if slot >= s.slots {
				break
			}
			if m.restored.replaced() {
				if m.keys.waits(slot) { // else it is written already
					m.Conns.restoring(slot, Content{})
					m.writeRestored(slot)
					unseen++
				}
				continue
			}
			if !m.missing(slot, s.began) {
				continue
			}
			if m.restored.hasOlder(slot, Content{}) {
				m.overwrite(slot, Content{}, now)
				continue
			}
			e, _ := m.Store.At(slot)
			if m.options.Apart && e.Version.Member != m.member && !e.Deleted {
				m.LRU.evict(slot) // the other map has it
				continue
			}
			u := m.unsettleScanned(e.Key, Content{}, now, now)
			u.had = max(u.had, s.had, m.Capacity.mostElements())
			if u.scan = scanDiffers; s.drained || m.Unsettled.drained >= s.began {
				u.scan = scanDrained
			}
			s.findings.add(u)
			s.pace.differed++
			unseen++
		}
	}
	if s.freed += unseen; s.next < len(s.seen) || len(s.later) > 0 {
		return false
	}
	m.Standby.scanned(s.began, m.Conns.latestUse())
	m.Capacity.scanned()
	m.Conns.scanned()
	if !m.Capacity.lru && !m.array {
		m.Backlog.gainCapacity(m.Capacity.limit - s.elements - m.Capacity.private() - m.Backlog.tries)
	}
	return true
}

// missing reports whether the kernel map should have had a key ever since the scan began
// (boot). A key that changed later may have come and gone without being read; its records,
// or the next scan, will show.
func (m *Map) missing(slot crdt.Slot, began int64) bool {
	waits := m.keys.waits(slot) && m.keys.moved(slot) == 0 // of what waits since ClocksMoved, only the times are wrong
	if e, known := m.Store.At(slot); (!known || e.Deleted || waits) && !m.keys.is(slot, flagRetained) {
		return false
	}
	r := m.keys.recent(slot)
	return r.active() < began
}

// unsettleScanned makes key unsettled because a scan read something else there, at some
// time (boot), than the store says. The scan may just have read it before the entry was
// written.
func (m *Map) unsettleScanned(key []byte, kernel Content, at, now int64) *unsettledKey {
	u := m.Unsettled.add(key, now)
	u.scan = max(u.scan, scanDiffers)
	m.noteUndated(key, u, kernel)
	if !m.Standby.TrustsRemovals() {
		slot, known := m.Store.Find(key)
		u.removedBy[onStandby] = u.removedBy[onStandby] || !kernel.Present || known && m.keys.waits(slot)
	}
	f := m.Values.fingerprint(kernel)
	if u.scanned == nil || u.scanned.content != f {
		u.scanned = &scanRead{f, at}
	}
	if u.lookup != nil && m.Values.fingerprint(*u.lookup) != f { // it may be outdated
		m.Unsettled.schedule(string(key), u, now+lookupDelay)
	}
	return u
}

// Findings count what came of the keys that a scan found to differ. The methods do nothing
// on nil.
type Findings struct {
	Elements int         // in the kernel map
	Open     int         // keys that are still unsettled
	Differed uint64      // keys that differed in the lookup, too
	Stamped  uint64      // of these: local changes without a record
	Written  uint64      // of these: entries written to the kernel map
	writing  []crdt.Slot // entries that were queued to be written and are not in Written yet
}

func (f *Findings) read(elements int) {
	if f != nil {
		f.Elements += elements
	}
}

// add counts an unsettled key. If an earlier scan found the key too, it no longer counts
// there.
func (f *Findings) add(u *unsettledKey) {
	if f == nil || u.findings == f {
		return
	}
	if u.findings != nil {
		u.findings.Open--
	}
	u.findings = f
	f.Open++
}

// settled counts the verdict on one of the keys.
func (f *Findings) settled(v verdict) {
	if f == nil {
		return
	}
	f.Open--
	if v != verdictInSync {
		f.Differed++
	}
}

// stamp counts a local change without a record.
func (f *Findings) stamp() {
	if f != nil {
		f.Stamped++
	}
}

// due notes an entry that was queued to be written.
func (f *Findings) due(slot crdt.Slot) {
	if f != nil {
		f.writing = append(f.writing, slot)
	}
}

// Tally adds to f.Written the queued entries that the kernel has by now. Call it when no
// write is due: the kernel refused those that it still lacks.
func (b *Backlog) CountWritten(f *Findings) {
	for _, slot := range f.writing {
		if !b.keys.waits(slot) {
			f.Written++
		}
	}
	f.writing = f.writing[:0]
}

// findAgain is Store.Find for a key that is likely in slots[i].
func findAgain(store *crdt.Store, key []byte, slots []crdt.Slot, i int) (crdt.Slot, bool) {
	if i < len(slots) {
		if e, known := store.At(slots[i]); known && bytes.Equal(e.Key, key) {
			return slots[i], true
		}
	}
	return store.Find(key)
}
