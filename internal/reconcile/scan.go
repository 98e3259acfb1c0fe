package reconcile

import (
	"bytes"
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
)

// One call of Unseen stops at any of these limits, so that it takes some milliseconds at most.
const (
	unseenWords = 2048 // words of Scan.seen, with 64 slots each
	unseenKeys  = 4096 // keys that become unsettled; the last word may add 63
	refillKeys  = 1024 // keys that are written to a new kernel map, which takes long with counters
)

// Scan is one comparison of a whole kernel map with the store. Map.Scanned takes the elements that the kernel holds, and then
// Map.Unseen finds the entries that it lacks. A Scan costs one bit for each slot.
type Scan struct {
	// DeletesFirst postpones new keys until Unseen has found the deletes that made space for them. It applies if the new keys
	// and the store's entries together exceed the kernel map, which proves that some entries were deleted. The maps of other
	// members are full until they get those deletes. Each delete lets one new key follow, so those maps lack at most some
	// thousand elements meanwhile.
	DeletesFirst bool

	began    int64     // boot time: when the scan began; it read no element earlier
	slots    crdt.Slot // how many slots the store had when the scan began; later ones are ignored
	seen     []uint64  // bit i%64 of word i/64 is set if the key of slot i was read
	copies   []uint32  // with Map.FullCopies: how many copies of each slot's key were read; seen needs all of them
	next     int       // the index in seen at which Unseen continues
	aged     int       // the index in seen at which Conns.AgeUnseen continues
	partial  *partial  // nil in a full scan
	findings *Findings
	drained  bool
	first    bool // no scan has read this kernel map before
	elements int  // how many elements the scan has read
	had      int  // an upper bound of the kernel map's number of elements, before and during the scan
	pace     pace
	later    []laterChunk // new elements that wait for the deletes, see DeletesFirst
	freed    int          // missing keys found so far, minus the postponed elements that takeLater has handled
}

// laterChunk holds postponed elements, in the form of the arguments of Map.Scanned.
type laterChunk struct {
	keys, values []byte
	n            int
	at           int64
}

// BeginScan starts a comparison. Call it before reading the kernel map. findings counts the results, and may be nil. The
// argument drained says that many keys were deleted at once before the scan, so that a missing key counts as deleted, not as
// evicted. Several scans may run at the same time.
func (m *Map) BeginScan(now int64, findings *Findings, drained bool) *Scan {
	slots := m.Store.Slots()
	return &Scan{began: now, slots: slots, seen: make([]uint64, (int(slots)+63)/64), findings: findings, drained: drained, had: m.Capacity.elements(),
		pace: pace{from: m.Counters.Settled}}
}

// Scanned compares n elements of the kernel map with the store. keys and values lie end to end, and the Map does not retain
// their memory. at is the boot time at which the scan began to read them.
//
// A key that differs becomes unsettled: it waits for a lookup that shows what the key needs. If lookups keep failing, the
// scan's read takes their place, see trustScan.
//
// importing is set for the first scan of a kernel map. If the agent's earlier run has saved entries of this very kernel map,
// programs made the differences while the agent was down. Otherwise the age of the contents is unknown: where the store has an
// entry, the entry wins, and any other key becomes an entry with the time of Stamps.SetImportTime.
func (m *Map) Scanned(s *Scan, keys, values []byte, n int, importing bool, at, now int64) {
	if n == 0 {
		return
	}
	s.findings.read(n)
	s.elements += n
	s.first = importing
	if importing {
		m.Conns.importing(at)
	}
	kb, vb := len(keys)/n, len(values)/n
	entries, _ := m.Store.Len()
	m.read = m.read[:0]
	later, postpones := laterChunk{at: at}, s.DeletesFirst && !m.Capacity.lru
	var likely []crdt.Slot // the probable slots of the next keys that the store knows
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
		if known && slot < s.slots && m.sawCopy(s, slot) {
			s.seen[slot/64] |= 1 << (slot % 64)
		}
		if known && s.Extra() && m.options.ages() { // The change may also be a use.
			m.Rechecks.postpone(slot)
		}
		if importing && known && !m.restored.stayed() {
			m.FirstRead.compareConverted(slot, kernel)
			m.Loader.found(slot, kernel, now)
			m.FirstRead.saw(slot, kernel)
		}
		if importing && !known && m.restored.stayed() {
			m.FirstRead.sawUnknown(key, kernel)
		}
		k := m.scanFacts(kernel, slot, known, importing)
		switch decide(k) {
		case verdictInSync:
			if k.holds != holdsEntry {
				continue
			}
			// The value of another CPU may have called for a write already.
			if importing && !(m.options.PerCPU && m.keys.is(slot, flagWrite)) {
				m.keys.synced(slot)
				if m.options.Copies && m.restored.mayBeUnwritten(slot) { // The key's other copies may lack the entry.
					m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
				}
			}
		case verdictLookup:
			if known && s.ignoresTimes(m, slot, kernel) {
				m.Rechecks.postpone(slot)
				continue
			}
			if postpones && !known && entries+m.differing() >= m.Capacity.limit {
				later.keys, later.values, later.n = append(later.keys, key...), append(later.values, kernel.Value...), later.n+1
				continue
			}
			s.differs(m, key, kernel, at, now)
		case verdictStamp:
			if !m.FirstRead.recall(key, kernel, now) {
				m.Conns.importElement(key, kernel)
			}
		case verdictWrite: // Only the first scan can know that an element is older than its entry.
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

// differs schedules a lookup for an element that differs from the store. at is the boot time at which the scan read the
// element.
func (s *Scan) differs(m *Map, key []byte, kernel Content, at, now int64) {
	if s.pace.differed++; m.confirmsAtOnce(key, kernel, at, s.findings) {
		return
	}
	u := m.unsettleScanned(key, kernel, at, now)
	u.firstRead = u.firstRead || s.first
	s.findings.add(u)
	m.trustScan(key, kernel, at)
}

// takeLater schedules lookups for the next chunk of new elements that DeletesFirst has postponed.
func (s *Scan) takeLater(m *Map, now int64) {
	c := s.later[0]
	s.later[0], s.later = laterChunk{}, s.later[1:]
	s.freed -= c.n
	kb, vb := len(c.keys)/c.n, len(c.values)/c.n
	for i := range c.n {
		s.differs(m, c.keys[i*kb:][:kb], Content{true, c.values[i*vb:][:vb]}, c.at, now)
	}
}

// scanFacts returns what a scanned element shows about its key. A record may still be on its way, so usually only a lookup can
// show why the element differs from the entry.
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
		// A differing element is older than the entry, unless the agent or a program has written the key since the agent opened
		// this kernel map.
		if m.Values.holds(kernel, entry) {
			k.holds = holdsEntry
		} else if r := m.keys.recent(slot); prior != 0 || r.active() == 0 {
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
	case e.Deleted && m.options.SendOnly && m.policy(kernel, slot, true) != FateSpread, m.changesOnlyInitial(kernel, slot):
		k.holds = holdsKnown
	}
	return k
}

// Unseen makes the keys unsettled that the kernel map should have and that the scan did not read. Each call does a part of the
// work, and the last one returns true. Other events may come between two calls.
func (m *Map) Unseen(s *Scan, now int64) (done bool) {
	if len(s.later) > 0 && (s.later[0].n <= s.freed || s.next == len(s.seen)) {
		s.takeLater(m, now)
		return false
	}
	unseen := 0
	limit := unseenKeys
	if m.restored.replaced() {
		limit = refillKeys
	}
	for end := min(s.next+unseenWords, len(s.seen)); s.next < end && unseen < limit; s.next++ {
		for missing := ^s.seen[s.next]; missing != 0; missing &= missing - 1 {
			slot := crdt.Slot(64*s.next + bits.TrailingZeros64(missing))
			if slot >= s.slots {
				break
			}
			if m.restored.replaced() {
				if m.keys.waits(slot) { // Only an entry that is not written yet needs a write.
					m.Conns.restoring(slot, Content{})
					m.writeRestored(slot)
					unseen++
				}
				continue
			}
			if !m.missing(slot, s.began) {
				if r := m.keys.recent(slot); r.active() >= s.began {
					m.Rechecks.touch(slot)
				}
				continue
			}
			if m.restored.hasOlder(slot, Content{}) {
				m.overwrite(slot, Content{}, now)
				continue
			}
			if m.explainsMissingCopy(s, slot) {
				continue
			}
			e, _ := m.Store.At(slot)
			if m.options.Apart && e.Version.Member != m.member && !e.Deleted {
				m.LRU.evict(slot) // The fallback map has the element.
				continue
			}
			s.pace.differed++
			if unseen++; m.confirmsAtOnce(e.Key, Content{}, now, s.findings) {
				continue
			}
			u := m.unsettleScanned(e.Key, Content{}, now, now)
			u.had = max(u.had, s.had, m.Capacity.mostElements())
			if u.scan = scanDiffers; s.drained || m.Unsettled.drained >= s.began {
				u.scan = scanDrained
			}
			s.findings.add(u)
		}
	}
	if s.freed += unseen; s.next < len(s.seen) || len(s.later) > 0 {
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
	m.Standby.scanned(s.began, m.Conns.latestUse())
	m.Capacity.scanned()
	m.Conns.scanned()
	if s.partial != nil {
		return
	}
	if s.began > m.Rechecks.blindAt {
		m.Rechecks.blindAt = 0
	}
	if !m.Capacity.lru && !m.array {
		m.Backlog.gainCapacity(m.Capacity.limit - s.elements - m.Capacity.private() - m.Backlog.tries)
	}
}

// missing reports whether the kernel map should have had a key ever since the scan began. A key that changed later may have
// come and gone without being read. Its records, or the next scan, will show that.
func (m *Map) missing(slot crdt.Slot, began int64) bool {
	waits := m.keys.waits(slot) && m.keys.moved(slot) == 0 // After ClocksMoved, the element is there, and only its times are wrong.
	// The agent never writes to a send-only map, so an outdated element stays until a program deletes it.
	outdated := m.options.SendOnly && m.keys.pending(slot) && m.keys.prior(slot) != absence
	if e, known := m.Store.At(slot); (!known || e.Deleted || waits) && !outdated && !m.keys.is(slot, flagRetained) {
		return false
	}
	r := m.keys.recent(slot)
	return r.active() < began
}

// unsettleScanned schedules a lookup of a key at which a scan has read other content than the entry's. at is the boot time of
// that read. The difference proves no change yet: the scan may have read the key just before the entry was written.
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
	if u.lookup != nil && m.Values.fingerprint(*u.lookup) != f { // The latest lookup may be outdated.
		m.Unsettled.schedule(string(key), u, now+lookupDelay)
	}
	return u
}

// Findings count the outcome for the keys in which a scan found a difference. The methods do nothing on a nil pointer.
type Findings struct {
	Elements int         // how many elements the kernel map has
	Open     int         // keys that are still unsettled
	Differed uint64      // keys whose difference a lookup has confirmed
	Stamped  uint64      // of Differed: local changes without a record
	Written  uint64      // of Differed: entries that were written to the kernel map
	writing  []crdt.Slot // entries that were queued to be written and are not in Written yet
}

func (f *Findings) read(elements int) {
	if f != nil {
		f.Elements += elements
	}
}

// add counts an unsettled key as open. If an earlier scan found the key, too, the key moves from that scan's Findings to f.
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

// settled counts a key that has been settled with the verdict v.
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

// CountWritten adds to f.Written the queued entries that the kernel has by now. Call it when no write is due: the kernel has
// then refused the entries that it still lacks.
func (b *Backlog) CountWritten(f *Findings) {
	for _, slot := range f.writing {
		if !b.keys.waits(slot) {
			f.Written++
		}
	}
	f.writing = f.writing[:0]
}

// findAgain is Store.Find with a hint: the key is probably in slots[i].
func findAgain(store *crdt.Store, key []byte, slots []crdt.Slot, i int) (crdt.Slot, bool) {
	if i < len(slots) {
		if e, known := store.At(slots[i]); known && bytes.Equal(e.Key, key) {
			return slots[i], true
		}
	}
	return store.Find(key)
}
