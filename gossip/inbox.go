package gossip

import (
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// An inbox with maxInbox frames or maxInboxBytes is full, and further frames are
	// dropped. The credit of a member is smaller, so only one that ignores it, or a flood
	// of packets, gets here.
	maxInbox      = 4096
	maxInboxBytes = 24 << 20
	// At maxWaitingBytes all inboxes together are full, because one host may use many
	// names. Up to freeInboxBytes of each inbox do not count.
	maxWaitingBytes = 256 << 20
	freeInboxBytes  = 64 << 10
	frameExtra      = 512 // bytes that a waiting frame takes beside its own
)

// inbox holds frames of one member that wait to be handled, in order of arrival. Safe for
// concurrent use.
type inbox struct {
	waiting *atomic.Int64 // bytes past freeInboxBytes, all inboxes

	mu     sync.Mutex
	limit  int // bytes
	frames []wire.Frame
	bytes  int // with frameExtra each
	closed bool
}

func newInbox(limit int, waiting *atomic.Int64) *inbox {
	return &inbox{waiting: waiting, limit: limit}
}

// charge changes how many bytes wait here. over: all inboxes together are full.
func (i *inbox) charge(bytes int) (over bool) {
	before := max(0, i.bytes-freeInboxBytes)
	i.bytes += bytes
	more := int64(max(0, i.bytes-freeInboxBytes) - before)
	return i.waiting.Add(more) > maxWaitingBytes && more > 0
}

// discard drops what waits, and all that comes later.
func (i *inbox) discard() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.charge(-i.bytes)
	i.frames, i.closed = nil, true
}

// raise lets more bytes wait.
func (i *inbox) raise(limit int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.limit = max(i.limit, limit)
}

// put never blocks. It returns false if this inbox is full, or all together are.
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
