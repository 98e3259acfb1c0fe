package reconcile

import (
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// pageKeys is how many neighbouring slots share a page of a keyTable.
const pageKeys = 256

// keyTable holds what a Map remembers about keys besides their entries, indexed by the slots of the store. The zero table is
// empty.
//
// A page is allocated when one of its keys needs it, and is released as a whole. So a key costs 24 to 48 bytes while it or a
// neighbour was written recently, 8 more while an entry of the page waits or waited recently, and a fraction of a byte
// otherwise. Tracking the use of elements (Uses) adds 4 bytes for a hash of the element, and 8 for each kind of time that a key
// of the page has. An LRU map adds 8 bytes for the order of insertion. The arrays of a page hold no pointers.
type keyTable struct {
	pages     []keyPage
	waiting   int // how many keys wait, which means that the kernel map lacks their entry
	failed    int // waiting keys whose last write the kernel refused
	evicted   int // waiting keys that the kernel has evicted, or that are treated as if it had
	withheld  int // waiting keys that stay out because their connection may have ended
	excused   int // failed keys that lack a table row, through no fault of this host
	ignorable int // keys with flagExcused whose entry no failover needs
	missed    int // evicted keys that are so recent that a failover would miss them
	lapsed    int // evicted keys that stay out because their connection is over
	retained  int // keys with flagRetained: the store has dropped the entry, but the kernel map still has the element

	saved  savedStandings
	copied slotSet // with Map.FullCopies: all maps have had these entries, and neither a write nor an eviction is known to have followed

	prefetched uint64 // keeps the compiler from removing the reads of prefetch
}

// keyPage holds the state of pageKeys neighbouring slots. An array that is nil counts as all zeros.
type keyPage struct {
	// since, applies and captures together form a key's history (the type recent). They are allocated separately, because a
	// host that only sends or only receives needs just two of them.
	since    *[pageKeys]int64
	applies  *[pageKeys]lastApply
	captures *[pageKeys]lastCapture

	older      *[pageKeys]fingerprint // in per-CPU maps: what the agent's latest write replaced
	used       int64                  // boot time: when since, applies or captures was last used
	waits      *[pageKeys]waitCell
	moved      *[pageKeys]fingerprint // after a clock change: the heldFingerprint of an element with outdated times
	waiting    int                    // how many keys of this page wait
	seen       *[pageKeys]snapshot
	times      *[useTimes]*[pageKeys]int64
	order      *[pageKeys]position
	preexisted [pageKeys / 64]uint64 // one bit for each key: this host, too, had the key before its agent ran
}

// recent is the history of a key that is needed to put a late record in order. All its times are boot times.
type recent struct {
	since int64 // when the kernel got the store's entry
	lastApply
	lastCapture
}

// lastApply is the agent's latest write of a key to the kernel map.
type lastApply struct {
	applied              fingerprint // what the agent wrote; 0 once a program has overwritten it
	applyStart, applyEnd int64       // when the agent's write began and ended
}

// lastCapture is a program's latest change of a key.
type lastCapture struct {
	captured int64            // when the latest recorded change was made
	context  mapwatch.Context // the execution context of that change, such as a thread or an interrupt
	deleted  bool             // the latest recorded change was a delete
}

// active returns the boot time of the latest write or record of the key, or 0 if that is forgotten.
func (r *recent) active() int64 { return max(r.applyEnd, r.since, r.captured) }

// waitCell describes a key whose entry the kernel map lacks. It has the fingerprint of what the kernel holds instead, and flags
// in the bits that fingerprints leave free.
type waitCell uint64

const (
	flagWrite     waitCell = 1 << (iota + 2) // the key is in Backlog.writes
	flagRetry                                // the key is in Backlog.retries
	flagFailed                               // the kernel refused the last write
	flagEvicted                              // the kernel evicted the entry; do not write it again
	flagMissed                               // with flagEvicted: the entry is so recent that a failover would miss it
	flagRetained                             // with flagEvicted: the store has dropped the entry, but the kernel has the element
	flagFresh                                // the entry is another member's, and the kernel has never had it
	flagWithheld                             // the entry stays out because its connection may have ended, see Stale
	flagExcused                              // with flagFailed: the failure is no fault of this host, see Numbers.excuses
	flagIgnorable                            // with flagExcused: no failover needs the entry
	flagLapsed                               // with flagEvicted: the entry stays out because its connection is over, see Deadlines.lapse

	allFlags = flagWrite | flagRetry | flagFailed | flagEvicted | flagMissed | flagRetained | flagFresh | flagWithheld | flagExcused | flagIgnorable | flagLapsed
	// stayingFlags remain set when the kernel gets the entry. They are cleared when the key is taken from its queue.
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

// prefetch loads the state of these keys into the CPU's cache, as crdt.Store.Prefetch does for their entries.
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

// recent returns the history of a key, or the zero value if it is forgotten.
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

// remember returns a key's page, and marks the page as used at now, so that forget keeps the history of its keys.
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

// setApply notes the agent's latest write of a key.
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

// capture returns a pointer to a program's latest change of a key, which the caller may modify.
func (t *keyTable) capture(slot crdt.Slot, now int64) *lastCapture {
	p := t.remember(slot, now)
	if p.captures == nil {
		p.captures = new([pageKeys]lastCapture)
	}
	return &p.captures[slot%pageKeys]
}

// recorded notes that a program's change, which has overwritten whatever the agent wrote, is now the key's entry.
func (t *keyTable) recorded(slot crdt.Slot, c lastCapture, now int64) {
	*t.capture(slot, now) = c
	p := t.page(slot)
	if p.since[slot%pageKeys] = c.captured; p.applies != nil {
		p.applies[slot%pageKeys].applied = 0
	}
}

// waitFresh is wait for a key that does not wait yet, and also sets flagFresh and flagWrite.
func (t *keyTable) waitFresh(slot crdt.Slot, prior fingerprint) {
	t.wait(slot, prior)
	t.page(slot).waits[slot%pageKeys] |= flagFresh | flagWrite
}

// applied notes that the agent has written the entry of a waiting key whose only flag is flagFresh.
func (t *keyTable) applied(slot crdt.Slot, a lastApply) {
	t.setApply(slot, a, a.applyEnd)
	p := t.page(slot)
	p.since[slot%pageKeys], p.waits[slot%pageKeys] = a.applyStart, 0
	p.waiting--
	t.waiting--
	t.saved.arrived(slot)
}

// replaced returns the fingerprint of what the agent's latest write of a per-CPU key replaced, or 0 if that is forgotten.
func (t *keyTable) replaced(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.older != nil {
		return p.older[slot%pageKeys]
	}
	return 0
}

// replace records older as the fingerprint of the value that the agent's latest write of a per-CPU key has overwritten.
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

// prior returns the fingerprint of what the kernel holds in place of a key's entry, or 0 if the kernel has the entry.
func (t *keyTable) prior(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.waiting > 0 {
		return fingerprint(p.waits[slot%pageKeys] &^ allFlags)
	}
	return 0
}

// waits reports whether the kernel does not have the key's entry.
func (t *keyTable) waits(slot crdt.Slot) bool { return t.prior(slot) != 0 }

// pending reports whether the kernel lacks a key's entry for another reason than an eviction.
func (t *keyTable) pending(slot crdt.Slot) bool { return t.waits(slot) && !t.is(slot, flagEvicted) }

// hadEntry reports whether the kernel map has had the key's entry. That includes an element that was evicted since, and an
// element whose times a clock change has outdated.
func (t *keyTable) hadEntry(slot crdt.Slot) bool {
	return !t.pending(slot) || t.moved(slot) != 0 && !t.is(slot, flagFresh)
}

// is reports whether the key has any of the given flags. Only a waiting key has flags other than stayingFlags.
func (t *keyTable) is(slot crdt.Slot, flag waitCell) bool { return t.cell(slot)&flag != 0 }

// wait notes that the kernel map lacks the key's entry. The argument prior is the fingerprint of what it holds instead.
func (t *keyTable) wait(slot crdt.Slot, prior fingerprint) {
	t.copied.remove(slot)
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
	if t.waits(slot) {
		t.endWait(slot)
		t.saved.arrived(slot)
	}
}

// endWait forgets that a waiting key waits, and leaves its Standing on disk as it is.
func (t *keyTable) endWait(slot crdt.Slot) {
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

// waitMoved marks an entry as waiting because a clock change has outdated the times of its element. prior and held are that
// element's fingerprint and heldFingerprint.
func (t *keyTable) waitMoved(slot crdt.Slot, prior, held fingerprint) {
	t.wait(slot, prior)
	p := t.page(slot)
	if p.moved == nil {
		p.moved = new([pageKeys]fingerprint)
	}
	p.moved[slot%pageKeys] = held
}

// moved returns the heldFingerprint of an element that must be written again because a clock change has outdated its times. It
// returns 0 for any other element.
func (t *keyTable) moved(slot crdt.Slot) fingerprint {
	if p := t.page(slot); p != nil && p.moved != nil {
		return p.moved[slot%pageKeys]
	}
	return 0
}

// seen returns a hash of what an element held when the agent last read or wrote it, or 0 if there is none.
func (t *keyTable) seen(slot crdt.Slot) snapshot {
	if p := t.page(slot); p != nil && p.seen != nil {
		return p.seen[slot%pageKeys]
	}
	return 0
}

// see stores a hash of what an element holds, so that a later read shows whether packets have changed it.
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

// last returns the time of the given kind (see useTime) that is remembered for an element, or 0 if it is not set.
func (t *keyTable) last(which useTime, slot crdt.Slot) int64 {
	if p := t.page(slot); p != nil && p.times != nil && p.times[which] != nil {
		return p.times[which][slot%pageKeys]
	}
	return 0
}

// advance sets one of the remembered times of an element to at, unless that time is later already.
func (t *keyTable) advance(which useTime, slot crdt.Slot, at int64) {
	p := t.makePage(slot)
	if p.times == nil {
		p.times = new([useTimes]*[pageKeys]int64)
	}
	if p.times[which] == nil {
		p.times[which] = new([pageKeys]int64)
	}
	last := &p.times[which][slot%pageKeys]
	*last = max(*last, at)
}

// reset clears one of the remembered times of an element.
func (t *keyTable) reset(which useTime, slot crdt.Slot) {
	if p := t.page(slot); p != nil && p.times != nil && p.times[which] != nil {
		p.times[which][slot%pageKeys] = 0
	}
}

// unrank forgets the time by which Cache.recency ranks an entry that is marked as in use (see crdt.Timestamp.InUse).
func (t *keyTable) unrank(slot crdt.Slot) { t.reset(rankedAt, slot) }

// position returns a pointer to a key's place in the insertion order of an LRU map, which the caller may modify.
func (t *keyTable) position(slot crdt.Slot) *position {
	p := t.makePage(slot)
	if p.order == nil {
		p.order = new([pageKeys]position)
	}
	return &p.order[slot%pageKeys]
}

// alsoPreexisting reports whether this host's kernel map, too, had the key before its agent ran, although the entry comes from
// another member that found the key in the same way.
func (t *keyTable) alsoPreexisting(slot crdt.Slot) bool {
	p := t.page(slot)
	return p != nil && p.preexisted[slot%pageKeys/64]&(1<<(slot%64)) != 0
}

// setAlsoPreexisting records whether this host, too, had the key before its agent ran.
func (t *keyTable) setAlsoPreexisting(slot crdt.Slot, found bool) {
	if found != t.alsoPreexisting(slot) {
		t.makePage(slot).preexisted[slot%pageKeys/64] ^= 1 << (slot % 64)
	}
}

// lost returns how many live entries the kernel has evicted.
func (t *keyTable) lost() int { return t.evicted - t.retained }

// clear forgets all about a key that does not wait, so that the store can reuse its slot.
func (t *keyTable) clear(slot crdt.Slot) {
	t.saved.noted.remove(slot)
	t.copied.remove(slot)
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
	if p.times != nil {
		for which := range useTimes {
			t.reset(which, slot)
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

// count adjusts the number of keys that have flag. by is 1 if the flag was set, and -1 if it was cleared.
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

// forget releases the history of pages that were last used before the given boot time, and the waitCells of pages in which no
// key waits.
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

// all yields the slots of all entries that the kernel map lacks.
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
