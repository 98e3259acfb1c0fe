package reconcile

import (
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// pageKeys is how many neighbouring slots share a page of a keyTable.
const pageKeys = 256

// keyTable has what a Map remembers of keys beside their entries, by slot of the store. The
// zero table is empty.
//
// A page is made when one of its keys needs it, and is dropped as a whole. So a key costs
// 24 to 48 bytes while it or a neighbour was written recently, 8 more while an entry of the page
// waits or waited recently, and a fraction of a byte otherwise. Uses adds 4 bytes for a
// sight, and 8 for each useTime that a key of the page has. An LRU map adds 8 bytes for a position.
// Pages hold no pointers.
type keyTable struct {
	pages     []keyPage
	waiting   int // keys that wait: the kernel does not have their entry
	failed    int // of these: the kernel refused the last write
	evicted   int // of these: the kernel evicted the entry
	withheld  int // of these: see Leftovers
	excused   int // of failed: see flagExcused
	ignorable int // of excused: see flagIgnorable
	missed    int // of evicted: the entry is recent
	lapsed    int // of evicted: see Deadlines
	retained  int // of evicted: the entry is a drop, and the kernel has the element

	prefetched uint64 // keeps the compiler from removing the reads of prefetch
}

// keyPage has pageKeys slots. An array that is nil counts as all zeros.
type keyPage struct {
	// The three parts of the type recent are allocated separately, because a host that only sends or only receives needs just two of them.
	since    *[pageKeys]int64
	applies  *[pageKeys]lastApply
	captures *[pageKeys]lastCapture

	older      *[pageKeys]fingerprint // in per-CPU maps: what the latest write of this member replaced
	used       int64                  // boot: when a part of recent was last used
	waits      *[pageKeys]waitCell
	moved      *[pageKeys]fingerprint // heldFingerprint of what the kernel has of an entry that waits since ClocksMoved
	waiting    int                    // how many keys in waits do wait
	seen       *[pageKeys]snapshot
	times      [useTimes]*[pageKeys]int64
	order      *[pageKeys]position
	preexisted [pageKeys / 64]uint64 // see alsoPreexisting
}

// recent is what is remembered of a key while a record of it may still arrive. Times are
// boot.
type recent struct {
	since int64 // when the kernel got the store's entry
	lastApply
	lastCapture
}

// lastApply is this member's latest write of a key.
type lastApply struct {
	applied              fingerprint // what this member last wrote to the kernel map; 0 once a program overwrote it
	applyStart, applyEnd int64       // when that write began and ended
}

// lastCapture is a program's latest change of a key.
type lastCapture struct {
	captured int64            // when the latest recorded change was made
	context  mapwatch.Context // in which that change was made
	deleted  bool             // that change was a delete
}

// active returns when something last happened to the key, or 0 if that is forgotten.
func (r *recent) active() int64 { return max(r.applyEnd, r.since, r.captured) }

// waitCell describes a key that waits: the fingerprint of what the kernel held before the
// entry came, with flags in the bits that fingerprints leave free.
type waitCell uint64

const (
	flagWrite     waitCell = 1 << (iota + 2) // the key is in Backlog.writes
	flagRetry                                // the key is in Backlog.retries
	flagFailed                               // the kernel refused the last write
	flagEvicted                              // the kernel evicted the entry; do not write it again
	flagMissed                               // with flagEvicted: the entry is recent
	flagRetained                             // with flagEvicted: the entry is a drop, and the kernel has the element
	flagFresh                                // another member's entry that the kernel never had
	flagWithheld                             // see Leftovers
	flagExcused                              // with flagFailed: see Numbers.excuses
	flagIgnorable                            // with flagExcused: no failover needs the entry
	flagLapsed                               // with flagEvicted: see Deadlines

	allFlags = flagWrite | flagRetry | flagFailed | flagEvicted | flagMissed | flagRetained | flagFresh | flagWithheld | flagExcused | flagIgnorable | flagLapsed
	// stayingFlags outlast the wait: they go when the key is taken from its queue.
	stayingFlags = flagRetry
)

func (t *keyTable) page(slot crdt.Slot) *keyPage {
	if i := int(slot / pageKeys); i < len(t.pages) {
		return &t.pages[i]
	}
	return nil
}

func (t *keyTable) makePage(slot crdt.Slot) *keyPage {
	i := int(slot / pageKeys)
	for i >= len(t.pages) {
		t.pages = append(t.pages, keyPage{})
	}
	return &t.pages[i]
}

// prefetch loads the memory that a change of these keys needs, as crdt.Store.Prefetch does.
func (t *keyTable) prefetch(slots []crdt.Slot) {
	var read uint64
	for _, slot := range slots {
		if p := t.page(slot); p != nil && p.since != nil {
			read += uint64(p.since[slot%pageKeys])
			if p.applies != nil {
				read += uint64(p.applies[slot%pageKeys].applyStart)
			}
			if p.captures != nil {
				read += uint64(p.captures[slot%pageKeys].captured)
			}
		}
		read += uint64(t.cell(slot)) + uint64(t.seen(slot))
	}
	t.prefetched = read
}

// recent returns what is remembered of a key; the zero value if nothing is.
func (t *keyTable) recent(slot crdt.Slot) (r recent) {
	if p := t.page(slot); p != nil && p.since != nil {
		r.since = p.since[slot%pageKeys]
		if p.applies != nil {
			r.lastApply = p.applies[slot%pageKeys]
		}
		if p.captures != nil {
			r.lastCapture = p.captures[slot%pageKeys]
		}
	}
	return r
}

// remember renews the memory of a key, and returns the key's page.
func (t *keyTable) remember(slot crdt.Slot, now int64) *keyPage {
	p := t.makePage(slot)
	if p.since == nil {
		p.since = new([pageKeys]int64)
	}
	p.used = max(p.used, now)
	return p
}

// setSince notes when the kernel got the store's entry.
func (t *keyTable) setSince(slot crdt.Slot, since, now int64) {
	t.remember(slot, now).since[slot%pageKeys] = since
}

// setApply notes a write of this member.
func (t *keyTable) setApply(slot crdt.Slot, a lastApply, now int64) {
	p := t.remember(slot, now)
	if p.applies == nil {
		p.applies = new([pageKeys]lastApply)
	}
	p.applies[slot%pageKeys] = a
}

// clearApplied notes that the kernel no longer holds what this member wrote.
func (t *keyTable) clearApplied(slot crdt.Slot, now int64) {
	if p := t.remember(slot, now); p.applies != nil {
		p.applies[slot%pageKeys].applied = 0
	}
}

// capture returns a program's latest change of a key, to read and write.
func (t *keyTable) capture(slot crdt.Slot, now int64) *lastCapture {
	p := t.remember(slot, now)
	if p.captures == nil {
		p.captures = new([pageKeys]lastCapture)
	}
	return &p.captures[slot%pageKeys]
}

// replaced returns what this member's latest write replaced; 0 if that is forgotten.
func (t *keyTable) replaced(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.older != nil {
		return p.older[slot%pageKeys]
	}
	return 0
}

// replace notes what a write of this member replaces.
func (t *keyTable) replace(slot crdt.Slot, older fingerprint) {
	p := t.makePage(slot)
	if p.older == nil {
		p.older = new([pageKeys]fingerprint)
	}
	p.older[slot%pageKeys] = older
}

// cell returns the key's waitCell; 0 if there is none.
func (t *keyTable) cell(slot crdt.Slot) waitCell {
	if p := t.page(slot); p != nil && p.waits != nil {
		return p.waits[slot%pageKeys]
	}
	return 0
}

// prior returns what the kernel held before the entry came that waits; 0 if the key does
// not wait.
func (t *keyTable) prior(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.waiting > 0 {
		return fingerprint(p.waits[slot%pageKeys] &^ allFlags)
	}
	return 0
}

// waits reports whether the kernel does not have the key's entry.
func (t *keyTable) waits(slot crdt.Slot) bool { return t.prior(slot) != 0 }

// pending reports whether the key waits and its entry was not evicted.
func (t *keyTable) pending(slot crdt.Slot) bool { return t.waits(slot) && !t.is(slot, flagEvicted) }

// hadEntry reports whether the kernel has had the key's entry, if only with times that the clocks have outdated since.
func (t *keyTable) hadEntry(slot crdt.Slot) bool {
	return !t.pending(slot) || t.moved(slot) != 0 && !t.is(slot, flagFresh)
}

// is reports whether the key has a flag. Only a key that waits has flags other than
// stayingFlags.
func (t *keyTable) is(slot crdt.Slot, flag waitCell) bool { return t.cell(slot)&flag != 0 }

// wait notes that the kernel holds prior and not the key's entry.
func (t *keyTable) wait(slot crdt.Slot, prior fingerprint) {
	p := t.makePage(slot)
	if p.waits == nil {
		p.waits = new([pageKeys]waitCell)
	}
	cell := &p.waits[slot%pageKeys]
	if *cell&^allFlags == 0 {
		p.waiting++
		t.waiting++
	}
	*cell = waitCell(prior) | *cell&allFlags
}

// synced notes that the kernel has the key's entry.
func (t *keyTable) synced(slot crdt.Slot) {
	if !t.waits(slot) {
		return
	}
	t.unset(slot, flagFailed)
	t.unset(slot, flagEvicted)
	t.unset(slot, flagWithheld)
	p := t.page(slot)
	p.waits[slot%pageKeys] &= stayingFlags
	if p.moved != nil {
		p.moved[slot%pageKeys] = 0
	}
	p.waiting--
	t.waiting--
}

// waitMoved is wait for an entry that the kernel has with other times.
func (t *keyTable) waitMoved(slot crdt.Slot, prior, held fingerprint) {
	t.wait(slot, prior)
	p := t.page(slot)
	if p.moved == nil {
		p.moved = new([pageKeys]fingerprint)
	}
	p.moved[slot%pageKeys] = held
}

// moved returns held as it was passed to waitMoved; 0 if the key does not wait since then.
func (t *keyTable) moved(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.moved != nil {
		return p.moved[slot%pageKeys]
	}
	return 0
}

// seen returns what this member last saw of an element; the zero value if nothing.
func (t *keyTable) seen(slot crdt.Slot) snapshot {
	if p := t.page(slot); p != nil && p.seen != nil {
		return p.seen[slot%pageKeys]
	}
	return 0
}

// see sets what seen returns.
func (t *keyTable) see(slot crdt.Slot, s snapshot) {
	if s == t.seen(slot) {
		return
	}
	p := t.makePage(slot)
	if p.seen == nil {
		p.seen = new([pageKeys]snapshot)
	}
	p.seen[slot%pageKeys] = s
}

// last returns one of the times (boot) of an element; 0: never.
func (t *keyTable) last(which useTime, slot crdt.Slot) int64 {
	if p := t.page(slot); p != nil && p.times[which] != nil {
		return p.times[which][slot%pageKeys]
	}
	return 0
}

// advance sets one of the times (boot) of an element, unless that is later already.
func (t *keyTable) advance(which useTime, slot crdt.Slot, at int64) {
	p := t.makePage(slot)
	if p.times[which] == nil {
		p.times[which] = new([pageKeys]int64)
	}
	last := &p.times[which][slot%pageKeys]
	*last = max(*last, at)
}

// reset forgets one of the times of an element.
func (t *keyTable) reset(which useTime, slot crdt.Slot) {
	if p := t.page(slot); p != nil && p.times[which] != nil {
		p.times[which][slot%pageKeys] = 0
	}
}

// unrank forgets the time rankedAt of an element.
func (t *keyTable) unrank(slot crdt.Slot) { t.reset(rankedAt, slot) }

// position returns where a key of an LRU map is in the order of insertion, to read and write.
func (t *keyTable) position(slot crdt.Slot) *position {
	p := t.makePage(slot)
	if p.order == nil {
		p.order = new([pageKeys]position)
	}
	return &p.order[slot%pageKeys]
}

// alsoPreexisting reports whether this host has found a key whose entry another member has found, see Found.
func (t *keyTable) alsoPreexisting(slot crdt.Slot) bool {
	p := t.page(slot)
	return p != nil && p.preexisted[slot%pageKeys/64]&(1<<(slot%64)) != 0
}

// setAlsoPreexisting sets what alsoPreexisting returns.
func (t *keyTable) setAlsoPreexisting(slot crdt.Slot, found bool) {
	if found != t.alsoPreexisting(slot) {
		t.makePage(slot).preexisted[slot%pageKeys/64] ^= 1 << (slot % 64)
	}
}

// lost returns how many entries with a value the kernel evicted.
func (t *keyTable) lost() int { return t.evicted - t.retained }

// clear forgets a key that does not wait. Its slot may become another key's.
func (t *keyTable) clear(slot crdt.Slot) {
	p := t.page(slot)
	if p == nil {
		return
	}
	t.see(slot, 0)
	if p.since != nil {
		p.since[slot%pageKeys] = 0
	}
	if p.applies != nil {
		p.applies[slot%pageKeys] = lastApply{}
	}
	if p.captures != nil {
		p.captures[slot%pageKeys] = lastCapture{}
	}
	if p.older != nil {
		p.older[slot%pageKeys] = 0
	}
	if p.order != nil {
		p.order[slot%pageKeys] = position{}
	}
	for _, times := range p.times {
		if times != nil {
			times[slot%pageKeys] = 0
		}
	}
}

// set sets a flag of a key that waits. It reports whether the flag was clear before.
func (t *keyTable) set(slot crdt.Slot, flag waitCell) bool {
	cell := &t.page(slot).waits[slot%pageKeys]
	if *cell&flag != 0 {
		return false
	}
	if *cell |= flag; flag == flagEvicted || flag == flagWrite {
		t.unset(slot, flagWithheld)
	}
	t.count(flag, 1)
	return true
}

// count updates the totals when flag is set or cleared.
func (t *keyTable) count(flag waitCell, by int) {
	switch flag {
	case flagFailed:
		t.failed += by
	case flagExcused:
		t.excused += by
	case flagIgnorable:
		t.ignorable += by
	case flagEvicted:
		t.evicted += by
	case flagWithheld:
		t.withheld += by
	case flagMissed:
		t.missed += by
	case flagLapsed:
		t.lapsed += by
	case flagRetained:
		t.retained += by
	}
}

// unset clears a flag of any key. It reports whether the flag was set before.
func (t *keyTable) unset(slot crdt.Slot, flag waitCell) bool {
	if !t.is(slot, flag) {
		return false
	}
	if flag == flagFailed {
		t.unset(slot, flagExcused)
	}
	if flag == flagExcused {
		t.unset(slot, flagIgnorable)
	}
	cell := &t.page(slot).waits[slot%pageKeys]
	t.count(flag, -1)
	*cell &^= flag
	if flag == flagEvicted {
		t.unset(slot, flagMissed)
		t.unset(slot, flagRetained)
		t.unset(slot, flagLapsed)
	}
	return true
}

// forget drops the memory of pages that were not used since before (boot), and the cells of
// pages in which no key waits.
func (t *keyTable) forget(before int64) {
	for i := range t.pages {
		p := &t.pages[i]
		if p.since != nil && p.used < before {
			p.since, p.applies, p.captures, p.older = nil, nil, nil, nil
		}
		if p.waits != nil && p.waiting == 0 && *p.waits == [pageKeys]waitCell{} {
			p.waits, p.moved = nil, nil
		}
	}
}

// all returns the keys that wait.
func (t *keyTable) all() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for i := range t.pages {
			for j := range crdt.Slot(pageKeys) {
				if t.pages[i].waiting == 0 {
					break
				}
				if slot := crdt.Slot(i)*pageKeys + j; t.waits(slot) && !yield(slot) {
					return
				}
			}
		}
	}
}
