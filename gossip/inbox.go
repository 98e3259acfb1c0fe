package gossip

import (
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// An inbox with maxInbox frames or maxInboxBytes is full, and drops further frames. A sender's
	// flow-control window is smaller, so only a sender that ignores its window, or a flood of
	// packets, reaches these limits.
	maxInbox      = 4096
	maxInboxBytes = 24 << 20
	// maxWaitingBytes limits all inboxes together, because one host may use many member names. The
	// first freeInboxBytes of each inbox do not count.
	maxWaitingBytes = 256 << 20
	freeInboxBytes  = 64 << 10
	frameExtra      = 512 // frameExtra is the memory overhead of one queued frame, in bytes.
)

// inbox holds frames of one member that wait to be handled, in order of arrival. Safe for
// concurrent use.
type inbox struct {
	waiting *atomic.Int64 // waiting sums, over all inboxes, the bytes beyond freeInboxBytes.

	mu     sync.Mutex
	limit  int // limit is in bytes.
	frames []wire.Frame
	bytes  int // bytes is the size of the queued frames, plus frameExtra for each frame.
	closed bool
}

func newInbox(limit int, waiting *atomic.Int64) *inbox {
	return &inbox{waiting: waiting, limit: limit}
}

// charge adds bytes, which may be negative, to the size of this inbox. It reports whether the
// growth takes all inboxes together above maxWaitingBytes.
func (i *inbox) charge(bytes int) (over bool) {
	before := max(0, i.bytes-freeInboxBytes)
	i.bytes += bytes
	more := int64(max(0, i.bytes-freeInboxBytes) - before)
	return i.waiting.Add(more) > maxWaitingBytes && more > 0
}

// discard drops all queued frames, and makes the inbox refuse later frames.
func (i *inbox) discard() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.charge(-i.bytes)
	i.frames = nil
	i.closed = true
}

// raise increases the byte limit of the inbox. It never lowers the limit.
func (i *inbox) raise(limit int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.limit = max(i.limit, limit)
}

// put queues a frame without blocking. It returns false if this inbox is closed or full, or if the
// limit for all inboxes is reached.
func (i *inbox) put(f wire.Frame) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.closed || len(i.frames) >= maxInbox || len(i.frames) > 0 && i.bytes+f.Bytes > i.limit {
		return false
	}
	if i.charge(f.Bytes + frameExtra) {
		i.charge(-f.Bytes - frameExtra)
		return false
	}
	i.frames = append(i.frames, f)
	return true
}

// len returns how many frames wait.
func (i *inbox) len() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.frames)
}

// take removes the oldest frame.
func (i *inbox) take() (wire.Frame, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.frames) == 0 {
		i.frames = nil
		return wire.Frame{}, false
	}
	f := i.frames[0]
	i.frames[0] = wire.Frame{}
	i.frames = i.frames[1:]
	i.charge(-f.Bytes - frameExtra)
	return f, true
}
