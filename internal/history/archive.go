package history

import (
	"context"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/frame"
	"github.com/mapgossip/mapgossip/state"
)

const (
	// Cap limits the files of all maps together.
	Cap = 256 << 20
	// queueBytes limits the memory of the blocks that wait for the disk.
	queueBytes = 16 << 20
	// jobBytes stands for the memory of a block without its changes.
	jobBytes = 512
	// tidyInterval is the time between two checks of the disk's free space and of the files' age.
	tidyInterval = 5 * time.Second
)

// Archive does the disk's work for all Recorders, in order and beside the event loop. Only the event
// loop may call its methods.
type Archive struct {
	now    func() int64
	spawn  func(func())
	tidied int64
	dir    *directory // Only the jobs of the queue use dir.

	buffers sync.Pool // buffers has the memory of large blocks, so that a flood makes no garbage.

	mu          sync.Mutex
	queue       []job // The first job is running.
	queuedBytes int
}

type job struct {
	run   func()
	bytes int
}

// Open returns the Archive in a state directory. spawn runs a function in the background.
func Open(fs state.FS, capBytes int64, now func() int64, spawn func(func())) *Archive {
	return &Archive{now: now, spawn: spawn, dir: &directory{fs: fs, capBytes: capBytes, limit: capBytes}}
}

// post queues a job. It refuses one with memory if the queue is full.
func (a *Archive) post(bytes int, run func()) (accepted bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if bytes > 0 && a.queuedBytes > queueBytes {
		return false
	}
	a.queue = append(a.queue, job{run, bytes})
	a.queuedBytes += bytes
	if len(a.queue) == 1 {
		a.spawn(a.work)
	}
	return true
}

func (a *Archive) work() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.queue) > 0 {
		first := a.queue[0]
		a.mu.Unlock()
		first.run()
		a.mu.Lock()
		a.queue[0] = job{}
		a.queue = a.queue[1:]
		a.queuedBytes -= first.bytes
	}
}

// largeBlock has room for blockBytes, and for the change that exceeds them.
type largeBlock [blockBytes + blockBytes/8]byte

// buffer returns the memory for the changes of a large block.
func (a *Archive) buffer() []byte {
	b, found := a.buffers.Get().(*largeBlock)
	if !found {
		b = new(largeBlock)
	}
	return b[:frame.Head]
}

func (a *Archive) recycle(b []byte) {
	if cap(b) == len(largeBlock{}) {
		a.buffers.Put((*largeBlock)(b[:cap(b)]))
	}
}

// Tidy removes the files that are old or take space that the state may need, and those of the maps
// that are to have no history. Call it about once a second.
func (a *Archive) Tidy(without []string) {
	now := a.now()
	if time.Duration(now-a.tidied).Abs() < tidyInterval {
		return
	}
	a.tidied = now
	a.post(jobBytes, func() { a.dir.tidy(now, without) })
}

// Snapshot returns a function that waits until all changes so far are written, and returns their
// files. Any goroutine may call that function.
func (r *Recorder) Snapshot() func(context.Context) (*Files, error) {
	r.Flush()
	a := r.archive
	now := a.now()
	files := &Files{fs: a.dir.fs, Through: max(now, r.through)}
	if time.Duration(now-r.inTouchAt) > maxAbsence {
		files.absences = []span{{From: r.inTouchAt, To: now}}
	}
	files.keyBytes = r.pending.KeyBytes
	files.valueBytes = r.pending.ValueBytes
	lostUntil := r.lostUntil
	done := make(chan error, 1)
	if !a.post(jobBytes, func() { done <- a.dir.describe(r.id, lostUntil, files) }) {
		done <- errStalled
	}
	return func(ctx context.Context) (*Files, error) {
		select {
		case err := <-done:
			return files, err
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
