package engine

import (
	"container/heap"
	"iter"
	"maps"
	"time"
)

const (
	// IdleWatermark is how old the watermark may get on a host without records, before the caller must
	// call Map.Settle with a newer one.
	IdleWatermark = 5 * time.Second
	// LookupDelay passes before an unsettled key is looked up, so that one lookup serves several writes.
	// It never decides which write wins.
	LookupDelay = int64(2 * time.Millisecond)

	// An older watermark shows that the capture has stalled. The caller checks its age once a second,
	// and the kernel gets another second to answer.
	stalledWatermark = int64(IdleWatermark + 2*time.Second)
	rereadDelay      = int64(10 * time.Millisecond)  // This time follows a lookup that has failed.
	touchInterval    = int64(100 * time.Millisecond) // This is the resolution of touchTimes.
)

// UnsettledKey is a key that must be looked up in the kernel, because the order of its writes is
// unknown, a record lacks its value, or a scan has found a difference.
type UnsettledKey struct {
	Lookup   *Content  // Lookup is nil while the key waits for one.
	LookupAt int64     // The lookup had begun by this time.
	CPUs     []Content // CPUs has the value of each CPU, if the lookup has found several.
	Failures int       // This many lookups in a row have failed.

	Touched      int64 // A record without a value has last named the key at this time, or 0.
	TouchedAgain bool  // That record has followed the lookup.

	Differed bool        // A read has found a difference.
	Read     Fingerprint // Read is what that read has found at ReadAt, or 0 if an event has followed.
	ReadAt   int64

	Removed Removal
	Older   *Content      // The kernel map may still hold this content, which is older than the entry.
	Bases   []Fingerprint // A Policy knows these contents to be older than the entry.
	Events  int           // Events counts the calls of Again, which outdate what a Policy has concluded.

	key     string
	crossed []Fingerprint // Programs have written these contents concurrently.
	notes   []any         // See Note.
	due     int64
	queued  bool // The key is in Unsettled.lookups.
	parked  bool // See Unsettled.Park.
	settled bool
}

// Removal says who has removed an element, according to the records.
type Removal struct{ ByProgram, ByKernel, HeldBack bool }

// HidesWrite reports whether a program has made a write that no lookup has confirmed. u may be nil.
func (u *UnsettledKey) HidesWrite() bool { return u != nil && (u.Read != 0 || u.Touched != 0) }

// IsParked reports whether the key waits for the Policy that has called Unsettled.Park.
func (u *UnsettledKey) IsParked() bool { return u.parked }

// IsSettled reports whether the key has left the unsettled ones.
func (u *UnsettledKey) IsSettled() bool { return u.settled }

// Note returns the state of type T that a Policy keeps with an unsettled key. It is nil if there is
// none, and if u is nil.
func Note[T any](u *UnsettledKey) *T {
	if u == nil {
		return nil
	}
	for _, note := range u.notes {
		if found, is := note.(*T); is {
			return found
		}
	}
	return nil
}

// MakeNote is Note, but adds a zero T if there is none.
func MakeNote[T any](u *UnsettledKey) *T {
	note := Note[T](u)
	if note == nil {
		note = new(T)
		u.notes = append(u.notes, note)
	}
	return note
}

// Unsettled holds the unsettled keys, and schedules their lookups. These keys are few, and the store
// may not know them, so they have no slots.
type Unsettled struct {
	keys      map[string]*UnsettledKey
	parked    int
	touches   touchTimes
	since     int64 // Some key has been unsettled from this time on, without a break.
	lookups   lookupQueue
	lookedUp  []timedKey // These keys wait for the watermark to pass their lookups.
	watermark int64
}

// Len returns how many keys are unsettled, without the parked ones.
func (s *Unsettled) Len() int { return len(s.keys) - s.parked }

// Parked returns how many keys are parked.
func (s *Unsettled) Parked() int { return s.parked }

// Settling reports whether keys were looked up, and wait for Map.Settle.
func (s *Unsettled) Settling() bool { return len(s.lookedUp) > 0 }

// All yields the unsettled keys.
func (s *Unsettled) All() iter.Seq2[string, *UnsettledKey] { return maps.All(s.keys) }

// Find returns an unsettled key, or nil if the key is settled.
func (s *Unsettled) Find(key []byte) *UnsettledKey {
	if len(s.keys) == 0 {
		return nil
	}
	return s.keys[string(key)]
}

// Park makes a settled key unsettled, but schedules no lookup until another event concerns the key.
func (s *Unsettled) Park(key []byte) *UnsettledKey {
	u := &UnsettledKey{key: string(key), parked: true}
	s.keys[u.key] = u
	s.parked++
	return u
}

// Add makes a key unsettled and schedules its lookup, unless one is scheduled or done.
func (s *Unsettled) Add(key []byte, now int64) *UnsettledKey {
	u := s.Find(key)
	if u == nil {
		u = s.Park(key)
	}
	if u.parked {
		s.unpark(u, now)
		s.Schedule(u, now+LookupDelay)
	}
	return u
}

// Again schedules another lookup if a key is unsettled, because an event has outdated what was known.
func (s *Unsettled) Again(key []byte, now int64) {
	if u := s.Find(key); u != nil {
		u.Events++
		u.Failures, u.Read, u.Removed = 0, 0, Removal{}
		s.Schedule(u, now+LookupDelay)
	}
}

// Touch makes a key unsettled because of a record without a value. It never postpones a lookup, or a
// key that is written all the time would never be read.
func (s *Unsettled) Touch(key []byte, captured, now int64) *UnsettledKey {
	u := s.Add(key, now)
	s.touches.count(u.Touched, -1)
	u.Touched = max(u.Touched, captured)
	s.touches.count(u.Touched, 1)
	u.TouchedAgain = u.Lookup != nil
	return u
}

// Schedule discards the lookup of a key, and makes the next one due at the given time.
func (s *Unsettled) Schedule(u *UnsettledKey, due int64) {
	s.unpark(u, due)
	if !u.queued {
		s.lookups.push(timedKey{due, u})
	}
	u.Lookup, u.due, u.queued = nil, due, true
}

// Hasten is Schedule for a lookup that may be queued for a later time.
func (s *Unsettled) Hasten(u *UnsettledKey, due int64) {
	u.queued = false
	s.Schedule(u, due)
}

// Remove makes a key settled, without a conclusion.
func (s *Unsettled) Remove(u *UnsettledKey) {
	s.unpark(u, s.since)
	u.settled = true
	delete(s.keys, u.key)
	s.touches.count(u.Touched, -1)
}

func (s *Unsettled) unpark(u *UnsettledKey, now int64) {
	if !u.parked {
		return
	}
	if s.Len() == 0 {
		s.since = now
	}
	u.parked = false
	s.parked--
}

// NextLookup returns a key that must be looked up now, or nil. The caller passes it to LookedUp, to
// Failed or to Schedule.
func (s *Unsettled) NextLookup(now int64) (key string, _ *UnsettledKey) {
	for len(s.lookups) > 0 && s.lookups[0].at <= now {
		u := s.lookups.pop()
		if u.settled || !u.queued {
			continue
		}
		u.queued = false
		switch {
		case u.Lookup != nil: // A read stands in for the lookup.
		case u.due > now:
			s.Schedule(u, u.due)
		case u.Touched != 0 && u.Touched >= s.watermark: // The recorded write may still be in progress.
			s.Schedule(u, now+LookupDelay)
		default:
			return u.key, u
		}
	}
	return "", nil
}

// LookedUp takes the result of a lookup that had begun by the time at, with a content for each CPU if
// those differ. It retains their memory.
func (s *Unsettled) LookedUp(u *UnsettledKey, kernel []Content, at int64) {
	u.Lookup, u.LookupAt, u.CPUs = &kernel[0], at, nil
	if len(kernel) > 1 {
		u.CPUs = kernel
	}
	s.lookedUp = append(s.lookedUp, timedKey{at, u})
}

// Failed postpones the lookup of a key at which no two reads agreed, or the kernel returned an error.
func (s *Unsettled) Failed(u *UnsettledKey, now int64) {
	u.Failures++
	s.Schedule(u, now+rereadDelay)
}

// backdateAfterStall makes PendingFor count from the start of a stall of the capture. An entry that
// waits for a lookup may then be old, although its key has only just become unsettled.
func (s *Unsettled) backdateAfterStall(now int64) {
	if now-s.watermark > stalledWatermark {
		s.since = min(s.since, s.watermark)
	}
}

// PendingFor returns how long unsettled keys have waited for records or for their lookups, or 0. A
// change whose record lacks the value counts from the moment at which the program made it.
func (s *Unsettled) PendingFor(now int64) time.Duration {
	if s.Len() == 0 {
		return 0
	}
	return max(time.Duration(now-max(s.watermark, s.since)), s.Behind(now), s.touches.age(now))
}

// Behind returns how late the next lookup is, or 0.
func (s *Unsettled) Behind(now int64) time.Duration {
	for len(s.lookups) > 0 {
		switch next := &s.lookups[0]; {
		case next.key.settled || !next.key.queued:
			s.lookups.pop()
		case next.key.due > next.at: // The lookup was postponed, so others may be due before it.
			next.at = next.key.due
			heap.Fix(&s.lookups, 0)
		default:
			return time.Duration(max(0, now-next.at))
		}
	}
	return 0
}

type timedKey struct {
	at  int64
	key *UnsettledKey
}

// lookupQueue is a heap of the keys that wait for a lookup, the earliest first. A postponed key stays
// where it is.
type lookupQueue []timedKey

func (q lookupQueue) Len() int           { return len(q) }
func (q lookupQueue) Less(i, j int) bool { return q[i].at < q[j].at }
func (q lookupQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *lookupQueue) Push(x any)        { *q = append(*q, x.(timedKey)) }
func (q *lookupQueue) Pop() any {
	last := len(*q) - 1
	(*q)[last] = timedKey{}
	*q = (*q)[:last]
	return nil
}

// push and pop are heap.Push and heap.Pop without an allocation.
func (q *lookupQueue) push(k timedKey) {
	*q = append(*q, k)
	heap.Fix(q, len(*q)-1)
}

func (q *lookupQueue) pop() *UnsettledKey {
	key := (*q)[0].key
	heap.Pop(q)
	return key
}

// touchTimes counts the keys by UnsettledKey.Touched, to find the oldest without a pass over all.
type touchTimes map[int64]int

func (t touchTimes) count(touched int64, n int) {
	if interval := touched / touchInterval; touched != 0 {
		t[interval] += n
		if t[interval] <= 0 {
			delete(t, interval)
		}
	}
}

// age returns a lower bound of the age of the oldest record, or 0.
func (t touchTimes) age(now int64) (oldest time.Duration) {
	for interval := range t {
		oldest = max(oldest, time.Duration(now-(interval+1)*touchInterval))
	}
	return oldest
}
