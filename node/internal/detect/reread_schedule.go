package detect

import (
	"math"
	"math/bits"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	reads = 13 // Each key is read this often.

	// lastReadAge is the age of a key at its last read. It covers a handshake whose first packet was lost.
	lastReadAge = 1600 * time.Millisecond

	// A key that has changed at more than maxChanges reads holds a counter or a time, and is not read again.
	maxChanges = reads / 2
	// After backOffAfter keys without a change, or as many in a row with only a counter, only a sample of the keys is read.
	backOffAfter = 256
	// Each key that changes pays for changeWorth keys that do not, so a few TCP connections among many UDP flows keep the reads on.
	changeWorth = 512
	maxCredit   = 32 * changeWorth
	// A sample has at most one in sampleOneIn keys, and one key in each sampleEvery.
	sampleOneIn = 16
	sampleEvery = 250 * time.Millisecond
	sampleSkips = 5 // A sample skips its first reads, because each would wake the agent for one key.
	// Beyond maxKeys, each new key displaces the oldest one.
	maxKeys = 1 << 16
)

// ageAt returns the age of a key at one of its reads. A change waits for about the key's age at most.
func ageAt(read int) time.Duration {
	return time.Millisecond * [reads]time.Duration{1, 5, 10, 20, 35, 60, 100, 170, 280, 450, 750, 1150, lastReadAge / time.Millisecond}[read]
}

// recentKey is a recently inserted key between two reads.
type recentKey struct {
	Slot    crdt.Slot
	read    uint8 // This many reads are done.
	changes uint8
	born    int64
	readAt  int64
}

// rereadSchedule schedules the reads of recently inserted keys: soon after the insert, and then less and less often. The zero
// value is ready to use.
type rereadSchedule struct {
	queues [reads][]recentKey // Each queue waits for one read, and has its oldest key first.
	len    int

	unchanged int // This many keys were read and not paid for. It is negative while there is credit.
	counters  int // This many keys have exceeded maxChanges since a key last changed less often.
	skipped   int // This many keys were added since the last sample.
	sampleAt  int64
}

// Add schedules the reads of a new key. While reads are of no use, it takes only a sample of the keys.
func (r *rereadSchedule) Add(slot crdt.Slot, now int64) {
	k := recentKey{Slot: slot, born: now, readAt: now}
	if max(r.unchanged, r.counters) >= backOffAfter {
		if r.skipped++; r.skipped < sampleOneIn || now < r.sampleAt {
			return
		}
		r.skipped, r.sampleAt, k.read = 0, now+int64(sampleEvery), sampleSkips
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

// Due removes and returns at most limit keys to read now, the youngest first. The caller passes each to Read, in this order, unless
// the key needs no further reads.
func (r *rereadSchedule) Due(limit int, now int64) (due []recentKey) {
	for read := range reads {
		for len(due) < limit && r.dueAt(read) <= now {
			due = append(due, r.pop(read))
		}
	}
	return due
}

// Read takes the result of a read, and schedules the next one. For the first change of a key, it returns how long that change
// can have been unnoticed, and otherwise 0.
func (r *rereadSchedule) Read(k recentKey, changed bool, now int64) (unnoticed time.Duration) {
	if changed {
		if k.changes++; k.changes == 1 {
			r.unchanged = max(r.unchanged-changeWorth, -maxCredit)
			unnoticed = time.Duration(now - k.readAt)
		}
	}
	switch k.read, k.readAt = k.read+1, now; {
	case k.changes > maxChanges:
		r.counters++
	case k.read < reads:
		r.push(k)
	case k.changes > 0:
		r.counters = 0
	}
	return unnoticed
}

// dueAt returns when the oldest key of a queue is due. It rounds up by less than a quarter of the age, so that keys of all maps
// share their wake-ups.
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
