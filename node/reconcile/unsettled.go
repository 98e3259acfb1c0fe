package reconcile

import (
	"container/heap"
	"time"
)

// IdleWatermark is the age at which the caller of Map.Settle must renew the watermark of a host without records.
const IdleWatermark = 5 * time.Second

const (
	// An older watermark than stalledWatermark shows a stall. The caller checks the age once a second, and the kernel
	// gets another second to answer.
	stalledWatermark = int64(IdleWatermark + 2*time.Second)
	// After lookupDelay an unsettled key is looked up, so that one lookup serves several
	// writes. The delay does not decide who wins.
	lookupDelay = int64(2 * time.Millisecond)
	// After rereadDelay a key is looked up again of which no two reads agreed.
	rereadDelay = int64(10 * time.Millisecond)
	// After this many lookups without two equal reads, trust the scan.
	trustScanAfter = 10
	// The resolution of touchTimes.
	touchInterval = int64(100 * time.Millisecond)
)

// unsettledKey is a key that must be looked up in the kernel. A record came too close to a
// write or to another record to tell their order, or a record named the key without its
// value, or a scan found that kernel and store differ.
type unsettledKey struct {
	due          int64     // boot: no lookup before
	lookup       *Content  // what the latest lookup read; nil: the key must be looked up
	lookupAt     int64     // boot: that lookup had begun by then
	unread       int       // lookups in a row without two equal reads
	touched      int64     // boot: when the latest change without a value was made; 0: there was none
	touchedAgain bool      // there was another one after the lookup
	scheduled    bool      // the key is in Unsettled.lookups
	parked       bool      // The key only waits in Endings, and has no lookup scheduled.
	rewrite      bool      // The entry is written even if the kernel map has it, see rewrite.go.
	scanned      *scanRead // what a scan read there then; nil once a record or a write followed
	undated      *undated  // undated is set if the key differs from a saved state that is behind.
	scan         scanResult
	older        *Content // what the kernel may still hold although it is older than the entry; nil: nothing

	cpus []Content     // what each CPU has, if that differs; lookup is one of them
	cpu  uint32        // that made the latest change without a value
	past []fingerprint // in a per-CPU map: what there was before recorded changes

	// told says who removed the key, as far as records tell. On standby, a scan can tell, too, and
	// also of what the kernel still holds.
	removedBy [onStandby + 1]bool

	held    fingerprint // see deleteUnused; 0: what the kernel holds may be deleted
	endedAt int64       // boot: when held was set
	had     int         // how many elements there were at most since a scan last read the key, see Room; 0: none missed it

	// crossed are the contents of changes made at the same time. Their records may not have
	// the order of the writes.
	crossed []fingerprint
	// written are contents that an earlier run may have left in place of the entry, see replay.go.
	written []fingerprint

	findings *Findings // where Node.Scan counts the key; nil: no scan that a caller waits for found it
}

// scanResult is what scans said of an unsettled key.
type scanResult uint8

const (
	scanNone    scanResult = iota // nothing
	scanDiffers                   // kernel and store differ
	scanDrained                   // likewise, after many keys had been deleted at once
)

// scanRead is what a scan read at a key.
type scanRead struct {
	content fingerprint
	at      int64 // boot
}

// lookupQueue is a heap (container/heap) of the unsettled keys that wait for a lookup, the
// earliest first. A key is in it once. unsettledKey.due may be later than dueLookup.due.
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
	return nil // see pop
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

// touchTimes counts keys by the touchInterval of their unsettledKey.touched. So the oldest change without a value is
// known without a pass over all keys.
type touchTimes map[int64]int

// count adds n keys that were touched at some time (boot); 0 is no time.
func (t touchTimes) count(touched int64, n int) {
	if interval := touched / touchInterval; touched != 0 {
		if t[interval] += n; t[interval] <= 0 {
			delete(t, interval)
		}
	}
}

// age returns how old the oldest change is at least, or 0.
func (t touchTimes) age(now int64) (oldest time.Duration) {
	for interval := range t {
		oldest = max(oldest, time.Duration(now-(interval+1)*touchInterval))
	}
	return oldest
}

// Unsettled has the keys that are unsettled, and when to look each of them up. It decides nothing about
// what a lookup reads.
//
// There are few, and the store may not know them. So they are kept by key.
type Unsettled struct {
	conns    *Conns
	keys     map[string]*unsettledKey
	parked   int // This many of the keys are parked.
	touches  touchTimes
	since    int64       // boot: since when there have been any
	lookups  lookupQueue // keys to look up
	lookedUp []dueLookup // keys that were looked up, at these times, and wait for Map.Settle
	spared   []string    // keys whose entries are about to come back, and some of which they have
	drained  int64       // boot: when Drained was last called

	// Every change made before upto (boot) was passed to Map.Record. So a later record is newer
	// than any event before upto. Its order to an event after upto is unknown.
	watermark int64
}

// Len returns how many keys are unsettled, without parked ones. A busy map always has parked keys, and nothing needs to wait for them.
func (s *Unsettled) Len() int { return len(s.keys) - s.parked }

// HidesChanges reports whether an unsettled key may have a change that other members do not know. An element that
// only waits for its delete has none, and it can wait for many seconds.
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

// unpark makes a parked key an ordinary unsettled one at now (boot).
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

// find returns what is known of an unsettled key; nil: it is settled.
func (s *Unsettled) find(key []byte) *unsettledKey {
	if len(s.keys) == 0 {
		return nil
	}
	return s.keys[string(key)]
}

// clear settles all keys.
func (s *Unsettled) clear() {
	s.keys, s.touches, s.lookups, s.lookedUp = make(map[string]*unsettledKey), make(touchTimes), nil, nil
	s.parked = 0
}

// remove settles one key.
func (s *Unsettled) remove(key string, u *unsettledKey) {
	s.unpark(u, s.since)
	delete(s.keys, key)
	s.touches.count(u.touched, -1)
}

// schedule makes key due for a lookup at a time (boot), and drops what an earlier
// lookup read.
func (s *Unsettled) schedule(key string, u *unsettledKey, due int64) {
	s.unpark(u, due)
	u.lookup, u.due = nil, due
	if !u.scheduled {
		u.scheduled = true
		s.lookups.push(dueLookup{due, key})
	}
}

// again schedules another lookup of key if it is unsettled: what an earlier one read
// may be outdated.
func (s *Unsettled) again(key []byte, now int64) {
	if len(s.keys) == 0 {
		return
	}
	if u := s.find(key); u != nil {
		u.unread, u.scanned, u.held = 0, nil, 0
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

// touch makes key unsettled because a record named it without its value. Unlike other
// records, this one does not schedule another lookup: a key that is written all the time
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
			continue // settled by Confirm, or by what a scan read
		}
		u.scheduled = false
		if u.lookup != nil {
			continue // a scan has read it
		}
		if u.due > now {
			s.schedule(key, u, u.due)
			continue
		}
		if u.touched != 0 && u.touched >= s.watermark { // that write may still be in flight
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

// LookedUp takes what a lookup read that had begun by some time (boot). key is one of
// DueLookups. If the CPUs of a per-CPU map have different values, kernel is that of the first
// one, and others has those of the others. The Map keeps all of that.
func (s *Unsettled) LookedUp(key string, kernel Content, at int64, others ...Content) {
	u := s.keys[key]
	u.lookup, u.lookupAt, u.cpus = &kernel, at, nil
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

// backdateAfterStall dates the doubt back to the watermark if the capture has stalled, because an entry that waits for a
// lookup may then be much older than the doubt about its key.
func (s *Unsettled) backdateAfterStall(now int64) {
	if now-s.watermark > stalledWatermark {
		s.since = min(s.since, s.watermark)
	}
}

// Doubt returns for how long unsettled keys have waited for Record to get every change, or for their
// lookup. A change without a value waits from when a program made it. Doubt is 0 if no key is unsettled.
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
		case u.due > next.due: // others may be due before it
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

// Drained notes that many keys were deleted at once by now (boot). No record says which: those that a
// scan misses, also one that is reading the kernel map.
func (s *Unsettled) Drained(now int64) {
	s.drained = now
	for _, u := range s.keys {
		if u.scan == scanDiffers {
			u.scan = scanDrained
		}
	}
}

// pass notes that Map.Record was given every change from before upto (boot). It calls settle for the
// keys whose lookup began before upto.
// Before that, it calls prefetch with the next keys.
func (s *Unsettled) pass(watermark int64, prefetch func([]dueLookup), settle func(key string, u *unsettledKey)) {
	s.watermark = watermark
	waiting := s.lookedUp[:0]
	for i, l := range s.lookedUp {
		if i%PrefetchKeys == 0 && l.due < watermark {
			prefetch(s.lookedUp[i:])
		}
		if l.due >= watermark {
			waiting = append(waiting, l)
		} else if u := s.keys[l.key]; u != nil && u.lookup != nil && u.lookupAt < watermark { // else settled, or looked up again
			settle(l.key, u)
		}
	}
	s.lookedUp = waiting
}
