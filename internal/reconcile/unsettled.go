package reconcile

import (
	"container/heap"
	"time"
)

// IdleWatermark is how old the watermark may get on a host without records, before the caller must
// call Map.Settle with a newer one. The watermark is the time up to which all records have arrived.
const IdleWatermark = 5 * time.Second

const (
	// A watermark (the time up to which all records have arrived) that is older than
	// stalledWatermark shows that the capture has stalled. The caller checks the age once a second,
	// and the kernel gets another second to answer.
	stalledWatermark = int64(IdleWatermark + 2*time.Second)
	// lookupDelay passes before an unsettled key is looked up, so that one lookup serves several
	// writes. The delay never decides which write wins.
	lookupDelay = int64(2 * time.Millisecond)
	// A lookup reads a value until two reads agree. If none do, rereadDelay passes before the next
	// lookup.
	rereadDelay = int64(10 * time.Millisecond)
	// After trustScanAfter lookups in which no two reads agreed, the value that a scan has read
	// counts instead.
	trustScanAfter = 10
	// touchInterval is the resolution of touchTimes.
	touchInterval = int64(100 * time.Millisecond)
)

// unsettledKey is the state of a key that must be looked up in the kernel. There are three causes:
// a record came too close to a write or to another record to tell their order, a record named the
// key without its value, or a scan found that kernel and store differ.
type unsettledKey struct {
	due          int64     // boot time: the earliest moment for the next lookup
	lookup       *Content  // what the latest lookup read; nil: the key must be looked up
	lookupAt     int64     // boot time: the latest lookup had begun by this time
	unread       int       // how many lookups in a row had no two equal reads
	touched      int64     // boot time: when a record last named the key without its value; 0: none has
	touchedAgain bool      // after the lookup, a hook reported another change but not its value
	scheduled    bool      // the key is in Unsettled.lookups
	parked       bool      // the key's delete is queued in LastLookups, and no lookup is scheduled here
	rewrite      bool      // write the entry even if the kernel map has it, to save it from eviction
	scanned      *scanRead // what a scan has read at the key; nil once a record or a write has followed
	// undated limits the version that a difference between the element and the saved entry may get.
	undated *undated
	scan    scanResult
	older   *Content // what the kernel may still hold although it is older than the entry; nil: nothing

	cpus []Content     // the value of each CPU, if they differ; lookup is one of them
	cpu  uint32        // the CPU that ran the latest write whose value the hook could not report
	past []fingerprint // in a per-CPU map: the contents that recorded changes have replaced; with copies: those that lost in Map.Newest
	// firstRead says that the first scan of the kernel map has found the difference.
	firstRead bool

	// removedBy says who has removed the key according to the records: a program or the kernel. A
	// removal on standby that leaves the entry alive (Standby.outlives) sets onStandby instead. A scan
	// on standby also sets onStandby, if the element is missing or the key's entry is not written yet.
	removedBy [onStandby + 1]bool

	// held is not 0 while the key's delete waits for a last lookup, which checks that no program
	// uses the element (conn_last_lookup.go). It is normally the heldFingerprint that the element
	// has if it is unused.
	held    fingerprint
	endedAt int64 // boot time: when the delete began to wait for its last lookup
	// endedByProgram says that the waiting delete is no expiry, but a program's delete of a connection.
	endedByProgram bool
	// had is an upper bound of how many elements the kernel map has held since a scan last read the
	// key. The bound shows whether the kernel can have evicted the key. had is 0 unless a scan has
	// found the key missing.
	had int

	// crossed are the contents of concurrent changes, whose records may not be in the order of the
	// writes.
	crossed []fingerprint
	// written are contents that the kernel map may hold instead of the entry after a restart of the
	// agent, see restart_replay.go.
	written []fingerprint

	findings *Findings // counts the key's outcome for a scan that a user has requested; nil: no such scan found the key
}

// scanResult is what scans have shown about an unsettled key.
type scanResult uint8

const (
	scanNone    scanResult = iota // no scan has found a difference
	scanDiffers                   // kernel and store differ
	scanDrained                   // kernel and store differ, after many keys were deleted at once
)

// scanRead is what a scan read at a key.
type scanRead struct {
	content fingerprint
	at      int64 // boot time: when the scan read the key
}

// lookupQueue is a heap (container/heap) of the unsettled keys that wait for a lookup, the earliest
// first. A key is not queued a second time when its lookup is postponed, so its unsettledKey.due
// may be later than the time in the heap.
type lookupQueue []dueLookup

type dueLookup struct {
	due int64
	key string
}

func (q lookupQueue) Len() int           { return len(q) }
func (q lookupQueue) Less(i, j int) bool { return q[i].due < q[j].due }
func (q lookupQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *lookupQueue) Push(x any)        { *q = append(*q, x.(dueLookup)) }
func (q *lookupQueue) Pop() any {
	last := len(*q) - 1
	(*q)[last] = dueLookup{}
	*q = (*q)[:last]
	return nil // lookupQueue.pop has read the key already, which saves an allocation.
}

// push and pop are heap.Push and heap.Pop without an allocation.
func (q *lookupQueue) push(l dueLookup) {
	*q = append(*q, l)
	heap.Fix(q, len(*q)-1)
}

func (q *lookupQueue) pop() (key string) {
	key = (*q)[0].key
	heap.Pop(q)
	return key
}

// touchTimes counts the keys that a record has named without their value, grouped by the time of
// that record. It gives the age of the oldest such change without a pass over all keys.
type touchTimes map[int64]int

// count adds n to the number of keys that a record named at the boot time touched. n may be
// negative. The time 0 is ignored.
func (t touchTimes) count(touched int64, n int) {
	if interval := touched / touchInterval; touched != 0 {
		t[interval] += n
		if t[interval] <= 0 {
			delete(t, interval)
		}
	}
}

// age returns a lower bound of the age of the oldest record counted in t, or 0 if t is empty.
func (t touchTimes) age(now int64) (oldest time.Duration) {
	for interval := range t {
		oldest = max(oldest, time.Duration(now-(interval+1)*touchInterval))
	}
	return oldest
}

// Unsettled holds the unsettled keys, and schedules their lookups. Map.Settle decides what the
// result of a lookup means.
//
// Unsettled keys are few, and the store may not know them. So they are indexed by key, not by slot.
type Unsettled struct {
	conns    *Conns
	keys     map[string]*unsettledKey
	parked   int // how many of the keys only have a delete queued in LastLookups, and no lookup scheduled here
	undated  int // how many of the keys have unsettledKey.undated
	touches  touchTimes
	since    int64       // boot time: since when any key has been unsettled, without a break
	lookups  lookupQueue // keys to look up
	lookedUp []dueLookup // keys that were looked up and wait for Map.Settle, each with the time of its lookup
	spared   []string    // keys whose entry is deleted but whose element is in use, see spare; some may be settled already
	drained  int64       // boot time: when Drained was last called

	// watermark is the boot time before which Map.Record has received every change. So a record
	// that arrives from now on is newer than each event before the watermark, but may be older or
	// newer than an event after the watermark.
	watermark int64
}

// Len returns how many keys are unsettled. It leaves out parked keys, whose delete only waits for a
// check that the element is unused (see LastLookups). A busy map always has some of those, and
// nothing needs to wait for them.
func (s *Unsettled) Len() int { return len(s.keys) - s.parked }

// MayBackdate reports whether a change may still get a version from before this run. This member must
// not announce a later watermark meanwhile, or other members could take a new key for deleted.
func (s *Unsettled) MayBackdate() bool { return s.undated > 0 }

// HidesChanges reports whether an unsettled key may have a change that other members do not know.
// An element that only waits for its delete has no such change, and can wait for many seconds.
func (s *Unsettled) HidesChanges() bool {
	if s.Len() == 0 {
		return false
	}
	for _, u := range s.keys {
		if !u.onlyAwaitsDelete() || u.touched != 0 || u.scanned != nil {
			return true
		}
	}
	return false
}

// unpark turns a key that only waited for its delete in LastLookups into an ordinary unsettled key.
func (s *Unsettled) unpark(u *unsettledKey, now int64) {
	if !u.parked {
		return
	}
	if s.Len() == 0 {
		s.since = now
	}
	u.parked = false
	s.parked--
}

// find returns the state of an unsettled key, or nil if the key is settled.
func (s *Unsettled) find(key []byte) *unsettledKey {
	if len(s.keys) == 0 {
		return nil
	}
	return s.keys[string(key)]
}

// clear forgets all unsettled keys, without deciding anything about them.
func (s *Unsettled) clear() {
	s.keys = make(map[string]*unsettledKey)
	s.touches = make(touchTimes)
	s.lookups = nil
	s.lookedUp = nil
	s.parked = 0
	s.undated = 0
}

// remove forgets one unsettled key, which then counts as settled.
func (s *Unsettled) remove(key string, u *unsettledKey) {
	s.unpark(u, s.since)
	if u.undated != nil {
		s.undated--
	}
	delete(s.keys, key)
	s.touches.count(u.touched, -1)
}

// schedule makes a key due for a lookup at the boot time due, and discards the result of an earlier
// lookup.
func (s *Unsettled) schedule(key string, u *unsettledKey, due int64) {
	s.unpark(u, due)
	u.lookup = nil
	u.due = due
	if !u.scheduled {
		u.scheduled = true
		s.lookups.push(dueLookup{due, key})
	}
}

// again schedules another lookup if the key is unsettled, because an event has made the earlier
// lookup outdated.
func (s *Unsettled) again(key []byte, now int64) {
	if len(s.keys) == 0 {
		return
	}
	if u := s.find(key); u != nil {
		u.unread = 0
		u.scanned = nil
		u.held = 0
		clear(u.removedBy[:])
		s.schedule(string(key), u, now+lookupDelay)
	}
}

// add makes key unsettled and schedules a lookup, unless it is unsettled already.
func (s *Unsettled) add(key []byte, now int64) *unsettledKey {
	u := s.find(key)
	if u == nil {
		if s.Len() == 0 {
			s.since = now
		}
		u = &unsettledKey{}
		kept := string(key)
		s.keys[kept] = u
		s.schedule(kept, u, now+lookupDelay)
	} else if u.parked {
		s.schedule(string(key), u, now+lookupDelay)
	}
	return u
}

// touch makes a key unsettled because a hook has reported a change but could not report the new
// value. touch never postpones a scheduled lookup. Otherwise a key that is written all the time
// would never be read.
func (s *Unsettled) touch(key []byte, captured, now int64) *unsettledKey {
	u := s.add(key, now)
	s.touches.count(u.touched, -1)
	u.touched = max(u.touched, captured)
	s.touches.count(u.touched, 1)
	u.touchedAgain = u.lookup != nil
	return u
}

// DueLookups returns at most limit keys that must be looked up now. The caller passes each
// to LookedUp or Unreadable.
func (s *Unsettled) DueLookups(limit int, now int64) []string {
	var keys []string
	for len(s.lookups) > 0 && s.lookups[0].due <= now && len(keys) < limit {
		key := s.lookups.pop()
		u := s.keys[key]
		if u == nil {
			continue // Confirm has settled the key, or a scan has.
		}
		u.scheduled = false
		if u.lookup != nil {
			continue // A scan's read stands in for the lookup.
		}
		if u.due > now {
			s.schedule(key, u, u.due)
			continue
		}
		if u.touched != 0 && u.touched >= s.watermark { // The recorded write may still be in progress.
			s.schedule(key, u, now+lookupDelay)
			continue
		}
		if s.conns.delaysLookup(u) {
			s.schedule(key, u, now+parentDelay)
			continue
		}
		keys = append(keys, key)
	}
	return keys
}

// LookedUp takes the result of a lookup that had begun by the boot time at. key is from DueLookups.
// If the CPUs of a per-CPU map have different values, kernel is the value of the first CPU, and
// others has the rest. The Map retains the memory of all contents.
func (s *Unsettled) LookedUp(key string, kernel Content, at int64, others ...Content) {
	u := s.keys[key]
	u.lookup = &kernel
	u.lookupAt = at
	u.cpus = nil
	if len(others) > 0 {
		u.cpus = append([]Content{kernel}, others...)
	}
	s.lookedUp = append(s.lookedUp, dueLookup{at, key})
}

// Unreadable postpones the lookup of a key that could not be read: no two reads agreed, or
// the kernel returned an error.
func (s *Unsettled) Unreadable(key string, now int64) {
	u := s.keys[key]
	u.unread++
	s.schedule(key, u, now+rereadDelay)
}

// backdateAfterStall makes PendingFor count from the moment at which records stopped arriving, if
// the capture has stalled. After a stall, a remote entry whose write waits for a lookup may be old
// although its key has only just become unsettled.
func (s *Unsettled) backdateAfterStall(now int64) {
	if now-s.watermark > stalledWatermark {
		s.since = min(s.since, s.watermark)
	}
}

// PendingFor returns how long unsettled keys have waited for outstanding records or for their
// lookup, or 0 if no key is unsettled. A change whose record lacks the value counts from the moment
// at which the program made it.
func (s *Unsettled) PendingFor(now int64) time.Duration {
	if s.Len() == 0 {
		return 0
	}
	return max(time.Duration(now-max(s.watermark, s.since)), s.Behind(now), s.touches.age(now))
}

// Behind returns how late the next lookup is, or 0.
func (s *Unsettled) Behind(now int64) time.Duration {
	for len(s.lookups) > 0 {
		next := &s.lookups[0]
		switch u := s.keys[next.key]; {
		case u == nil: // the key is settled
			s.lookups.pop()
		case u.due > next.due: // The key was postponed, so other keys may be due before it.
			next.due = u.due
			heap.Fix(&s.lookups, 0)
		default:
			return time.Duration(max(0, now-next.due))
		}
	}
	return 0
}

// Settling reports whether keys were looked up and wait for Settle.
func (s *Unsettled) Settling() bool { return len(s.lookedUp) > 0 }

// Drained notes that many keys have been deleted at once, without a record of which ones. A key
// that a scan misses then counts as deleted, not as evicted, also if that scan is already running.
func (s *Unsettled) Drained(now int64) {
	s.drained = now
	for _, u := range s.keys {
		if u.scan == scanDiffers {
			u.scan = scanDrained
		}
	}
}

// pass advances the watermark, the time up to which all records have arrived, and calls settle for
// each key whose lookup began before that time. It calls prefetch with the upcoming keys first.
func (s *Unsettled) pass(watermark int64, prefetch func([]dueLookup), settle func(key string, u *unsettledKey)) {
	s.watermark = watermark
	waiting := s.lookedUp[:0]
	for i, l := range s.lookedUp {
		if i%PrefetchKeys == 0 && l.due < watermark {
			prefetch(s.lookedUp[i:])
		}
		if l.due >= watermark {
			waiting = append(waiting, l)
		} else if u := s.keys[l.key]; u != nil && u.lookup != nil && u.lookupAt < watermark { // Otherwise the key is settled, or was looked up again.
			settle(l.key, u)
		}
	}
	s.lookedUp = waiting
}
