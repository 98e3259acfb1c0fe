package inspect

import (
	"context"
	"fmt"
	"sync"

	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/node/status"
)

// These constants limit the queue of a Follower. A change that exceeds queueBytes is queued alone.
const (
	QueueChanges = 4096
	queueBytes   = 4 << 20 // queueBytes counts keys and values.
)

// A Follower is the queue of one reader of changes. The event loop adds changes without waiting. If
// the queue is full, the oldest ones are dropped.
type Follower struct {
	wake chan struct{} // wake signals Run that the queue may have notices, or that the Feed has ended.

	mu    sync.Mutex
	queue []Notice
	head  int    // head is the index of the oldest notice that is still queued.
	bytes int    // bytes is the total size of the queued keys and values.
	lost  uint64 // lost counts the notices that were dropped since the last take.
	over  error  // over is the reason why the Feed has ended, or nil.
}

// NewFollower returns an empty queue.
func NewFollower() *Follower { return &Follower{wake: make(chan struct{}, 1)} }

// Run calls fn with each queued change, and waits for more. It returns nil when ctx ends, and stops
// at the first error of fn. Once the queue is empty, it returns the reason if the Feed has ended,
// or loop.ErrStopped if stopped is closed.
func (f *Follower) Run(ctx context.Context, mapName string, stopped <-chan struct{}, fn func(status.Change) error) error {
	p := printer{mapName: mapName}
	for ctx.Err() == nil {
		if x, lost, ok := f.take(); ok {
			if err := fn(p.change(x, lost)); err != nil {
				return err
			}
			continue
		}
		if err := f.ended(); err != nil {
			return fmt.Errorf("follow map %s: %w", mapName, err)
		}
		select {
		case <-f.wake:
		case <-ctx.Done():
		case <-stopped:
			if f.empty() {
				return loop.ErrStopped
			}
		}
	}
	return nil
}

// end records why the Feed has ended, and wakes Run.
func (f *Follower) end(why error) {
	f.mu.Lock()
	f.over = why
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// ended returns the reason why the Feed has ended. It returns nil while the Feed runs or notices
// are queued.
func (f *Follower) ended() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.head < len(f.queue) {
		return nil
	}
	return f.over
}

// put queues notices in order, and drops the oldest notices if the queue is full. It does not block.
func (f *Follower) put(notices []Notice) {
	f.mu.Lock()
	for i := range notices {
		x := &notices[i]
		for n := len(f.queue) - f.head; n > 0 && (n == QueueChanges || f.bytes+x.bytes() > queueBytes); n-- {
			f.popLocked()
			f.lost++
		}
		if len(f.queue) == cap(f.queue) && f.head > len(f.queue)/2 {
			n := copy(f.queue, f.queue[f.head:])
			clear(f.queue[n:])
			f.queue = f.queue[:n]
			f.head = 0
		}
		f.queue = append(f.queue, *x)
		f.bytes += x.bytes()
	}
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// take removes the oldest notice, if there is one. lost counts the notices that were dropped just
// before it.
func (f *Follower) take() (x Notice, lost uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.head == len(f.queue) {
		return Notice{}, 0, false
	}
	lost, f.lost = f.lost, 0
	return f.popLocked(), lost, true
}

// popLocked removes and returns the oldest notice. The queue must not be empty.
func (f *Follower) popLocked() Notice {
	x := f.queue[f.head]
	f.queue[f.head] = Notice{}
	f.bytes -= x.bytes()
	f.head++
	if f.head == len(f.queue) {
		f.queue = f.queue[:0]
		f.head = 0
	}
	return x
}

func (f *Follower) empty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.head == len(f.queue)
}
