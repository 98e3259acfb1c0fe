package history

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// A block is complete at blockBytes, or at the next Flush.
	blockBytes = 256 << 10
	// A map records hourlyBytes in each hour in full, however much it has recorded before.
	hourlyBytes = 1 << 20
	// maxAbsence is how long this member may be out of touch without doubting its history.
	maxAbsence = 30 * time.Second
	// troubleShown is how long Recorder.Trouble returns an error.
	troubleShown = time.Hour
)

var (
	errFlood   = errors.New("the map changes too often for the history's cap, so repeated changes of a key are left out")
	errStalled = errors.New("the disk is too slow, so the history has begun anew")
)

// depth says which changes a map records beyond hourlyBytes. A flood lowers it step by step, and so
// cannot use up the space for the entries that were there before it.
type depth int32

const (
	everyChange depth = iota
	firstChange       // Only the first change of each key in an hour is recorded.
	firstLoss         // That change is recorded only if it replaces a value.
	noChange
)

// Recorder collects the changes of one map. Only the event loop may call its methods, and none of
// them waits for the disk.
type Recorder struct {
	archive *Archive
	id      id
	pending encoder
	progress
	sent progress // sent is the progress that the archive was last given.

	inTouchAt  int64
	hasChanged bool // A change has arrived since this member was in touch, or recorded that it is not.
	hourBegan  int64
	hourBytes  int
	changed    []uint64 // changed has a bit for each slot that has changed beyond hourlyBytes in this hour.

	// The archive sets the remaining fields, too.
	depth   atomic.Int32
	begins  atomic.Int64
	trouble atomic.Pointer[trouble]
}

// progress says for which time a Recorder has seen all changes.
type progress struct {
	filledAt  int64 // filledAt is 0 until the map is filled.
	lostUntil int64
	through   int64 // through is the time of the latest version, be it that of a renewal.
}

type trouble struct {
	cause error
	at    int64
}

// Map describes a map whose history is to be recorded.
type Map struct {
	Name string
	// Store has the entries from which the map begins. StoreName stays the same as long as these are
	// carried over in the same layout, also through restarts.
	Store                *crdt.Store
	StoreName            string
	KeyBytes, ValueBytes int
	InTouchAt            int64 // InTouchAt is when the previous run last had the map, or 0.
}

// Record continues the history of a map, or begins one when the map is Filled.
func (a *Archive) Record(m Map) *Recorder {
	r := &Recorder{archive: a, id: id{hashOf(m.Name), hashOf(m.StoreName)}, inTouchAt: m.InTouchAt}
	r.pending.KeyBytes = m.KeyBytes
	r.pending.ValueBytes = m.ValueBytes
	restored := r.pending
	for slot := range m.Store.Slots() {
		if e, known := m.Store.At(slot); known {
			restored.omit(e.Version)
			r.Pass(e.Version.Time)
		}
	}
	r.sent = r.progress
	latest := r.progress
	b := restored.take(a.now())
	a.post(0, func() { a.dir.resume(r, b, latest) })
	return r
}

// Filled notes that the store has had what the cluster knows since that time. A new history begins
// there, because to a new member each entry looks like an insert.
func (r *Recorder) Filled(since int64) {
	r.Flush()
	r.filledAt = since
}

// KeepNewValues says whether to record what each change has written, too. That is needless while the
// next change or the store shows that value, as they do unless entries expire or get other times.
func (r *Recorder) KeepNewValues(on bool) { r.pending.newValues = on }

// Pass notes a version that is no change, such as that of a renewal.
func (r *Recorder) Pass(v crdt.Timestamp) { r.through = max(r.through, v.Wall) }

// Add records the change of the key in slot.
func (r *Recorder) Add(slot crdt.Slot, c Change) {
	r.Pass(c.Is.Version.Time)
	r.hasChanged = true
	if !r.keeps(slot, c) {
		r.pending.omit(c.Is.Version)
		return
	}
	r.pending.add(c)
	if len(r.pending.Changes) >= blockBytes {
		r.Flush()
		r.pending.Changes = r.archive.buffer()
	}
}

func (r *Recorder) keeps(slot crdt.Slot, c Change) bool {
	d := depth(r.depth.Load())
	if d == everyChange || r.hourBytes < hourlyBytes {
		return true
	}
	word, bit := int(slot/64), uint64(1)<<(slot%64)
	if missing := word + 1 - len(r.changed); missing > 0 {
		r.changed = append(r.changed, make([]uint64, missing)...)
	}
	isFirst := r.changed[word]&bit == 0
	r.changed[word] |= bit
	isWanted := d == firstChange || (d == firstLoss && !c.Was.Deleted)
	return isFirst && isWanted
}

// Touch notes whether this member gets the cluster's changes at present. Call it about once a second.
func (r *Recorder) Touch(inTouch bool) {
	now := r.archive.now()
	if r.inTouchAt == 0 {
		r.inTouchAt = now
	}
	isLong := time.Duration(now-r.inTouchAt) > maxAbsence
	if isLong && (inTouch || r.hasChanged) {
		r.pending.Absence = &span{From: r.inTouchAt, To: now}
		r.hasChanged = false
	}
	if inTouch {
		r.hasChanged = false
		r.inTouchAt = now
	}
}

// Flush hands the changes over to the archive.
func (r *Recorder) Flush() {
	if r.pending.isEmpty() && r.progress == r.sent {
		return
	}
	now := r.archive.now()
	b := r.pending.take(now)
	if len(b.Omitted) > 0 {
		r.report(errFlood, now)
	}
	if time.Duration(now-r.hourBegan).Abs() >= time.Hour {
		r.hourBegan = now
		r.hourBytes = 0
		r.changed = nil
	}
	r.hourBytes += len(b.Changes)
	latest := r.progress
	write := func() {
		r.archive.dir.write(r, b, latest)
		r.archive.recycle(b.Changes)
	}
	if r.archive.post(cap(b.Changes)+jobBytes, write) {
		r.sent = latest
		return
	}
	r.lostUntil = now
	r.report(errStalled, now)
}

func (r *Recorder) report(cause error, now int64) { r.trouble.Store(&trouble{cause, now}) }

// Begins returns Files.Begins as of the latest write.
func (r *Recorder) Begins() int64 { return max(r.begins.Load(), r.lostUntil) }

// Trouble returns why the history has lost changes in the last hour, or nil.
func (r *Recorder) Trouble() error {
	t := r.trouble.Load()
	if t == nil || time.Duration(r.archive.now()-t.at) > troubleShown {
		return nil
	}
	return t.cause
}

// Close ends the recording. The files stay until they are old.
func (r *Recorder) Close() {
	r.Flush()
	r.archive.post(0, func() { r.archive.dir.release(r) })
}
