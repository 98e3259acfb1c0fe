package detect

import (
	"math"
	"math/bits"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	reads = 13 // reads is how many times a new key is read again after its insert.

	// lastReadAge is the time from the insert of a key to its last read. It is long enough to see
	// the reply in a handshake whose first packet was lost and sent again.
	lastReadAge = 1600 * time.Millisecond

	// A key that has changed at more than maxChanges reads holds a counter or a time, and is not
	// read again.
	maxChanges = reads / 2
	// backOffAfter limits useless reads. Once this many keys have shown no change, or this many in
	// a row have turned out to hold a counter (see maxChanges), the schedule backs off: it reads
	// only a sample of the new keys.
	backOffAfter = 256
	// changeWorth is how much one changed key lowers the count of unchanged keys, see backOffAfter.
	// For example, a few TCP connections among many UDP flows suffice to keep the schedule from
	// backing off.
	changeWorth = 512
	maxCredit   = 32 * changeWorth
	// While the schedule backs off, it takes at most one of sampleOneIn new keys, and at most one
	// key per sampleEvery.
	sampleOneIn = 16
	sampleEvery = 250 * time.Millisecond
	sampleSkips = 5 // A sampled key skips its first sampleSkips reads, because each of them would wake the agent for a single key.
	// maxKeys is how many keys a schedule holds. In a full schedule, each new key displaces the
	// oldest key.
	maxKeys = 1 << 16
)

// ageAt returns how long after its insert a key gets the read with this index. The gaps grow with
// the age, so a change stays unnoticed for at most about as long as the key has existed.
func ageAt(read int) time.Duration {
	return time.Millisecond * [reads]time.Duration{1, 5, 10, 20, 35, 60, 100, 170, 280, 450, 750, 1150, lastReadAge / time.Millisecond}[read]
}

// recentKey is a recently inserted key between two reads.
type recentKey struct {
	Slot    crdt.Slot
	read    uint8 // read is the index of the key's next read, see ageAt.
	changes uint8
	born    int64
	readAt  int64
}

// rereadSchedule schedules the reads of recently inserted keys: soon after the insert, and then
// less and less often. The zero value is ready to use.
type rereadSchedule struct {
	queues [reads][]recentKey // queues[i] has the keys that wait for read number i, the oldest key first.
	len    int

	// unchanged counts the scheduled keys, minus changeWorth for each key that has changed. At
	// backOffAfter, the schedule backs off. A negative value is a credit for future keys that do
	// not change.
	unchanged int
	// counters counts the keys in a row that changed at so many reads that they must hold a counter
	// or a time. A key that changes only a few times resets it.
	counters int
	skipped  int // This many keys were added since the last sample.
	sampleAt int64
}

// BackOff makes the schedule read only a sample of the new keys, until one of them changes.
func (r *rereadSchedule) BackOff() { r.unchanged = backOffAfter }

// Add schedules the reads of a new key. If reads have lately found no useful change, it takes only
// a sample of the keys, see backOffAfter.
func (r *rereadSchedule) Add(slot crdt.Slot, now int64) {
	k := recentKey{Slot: slot, born: now, readAt: now}
	if max(r.unchanged, r.counters) >= backOffAfter {
		r.skipped++
		if r.skipped < sampleOneIn || now < r.sampleAt {
			return
		}
		r.skipped = 0
		r.sampleAt = now + int64(sampleEvery)
		k.read = sampleSkips
	}
	for read := reads - 1; r.len >= maxKeys; read-- {
		if len(r.queues[read]) > 0 {
			r.pop(read)
		}
	}
	r.unchanged = min(r.unchanged+1, backOffAfter)
	r.push(k)
}

// Next returns when the next read is due, or math.MaxInt64 if no key waits.
func (r *rereadSchedule) Next() int64 {
	next := int64(math.MaxInt64)
	for read := range reads {
		next = min(next, r.dueAt(read))
	}
	return next
}

// Due removes and returns at most limit keys whose read is due. Keys that wait for an earlier read (see
// ageAt) come first. The caller passes each key that needs further reads to Read, in the same order.
func (r *rereadSchedule) Due(limit int, now int64) (due []recentKey) {
	for read := range reads {
		for len(due) < limit && r.dueAt(read) <= now {
			due = append(due, r.pop(read))
		}
	}
	return due
}

// Read takes the result of a read, and schedules the next one. For the first change of a key, it
// returns how long that change can have been unnoticed, and otherwise 0.
func (r *rereadSchedule) Read(k recentKey, changed bool, now int64) (unnoticed time.Duration) {
	if changed {
		k.changes++
		if k.changes == 1 {
			r.unchanged = max(r.unchanged-changeWorth, -maxCredit)
			unnoticed = time.Duration(now - k.readAt)
		}
	}
	k.read++
	k.readAt = now
	switch {
	case k.changes > maxChanges:
		r.counters++
	case k.read < reads:
		r.push(k)
	case k.changes > 0:
		r.counters = 0
	}
	return unnoticed
}

// dueAt returns when the oldest key of a queue is due for its read. The time is rounded up to a
// grid, so that one wake-up serves many keys of all maps. That delays a read by less than a quarter
// of the key's age.
func (r *rereadSchedule) dueAt(read int) int64 {
	if len(r.queues[read]) == 0 {
		return math.MaxInt64
	}
	age := int64(ageAt(read))
	grid := int64(1) << bits.Len64(uint64(age/8))
	return (r.queues[read][0].born + age + grid - 1) / grid * grid
}

func (r *rereadSchedule) push(k recentKey) {
	r.queues[k.read] = append(r.queues[k.read], k)
	r.len++
}

func (r *rereadSchedule) pop(read int) recentKey {
	k := r.queues[read][0]
	r.queues[read] = r.queues[read][1:]
	r.len--
	return k
}
