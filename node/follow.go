package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Change is one change of a map, as it happens. The JSON names are a contract.
type Change struct {
	Entry
	Origin string  `json:"origin"` // local: captured here; remote: from another member
	From   string  `json:"from"`   // the member that sent it; empty for a local change
	LagMS  float64 `json:"lag_ms"` // from the entry's time until it was merged here; 0: that time is not known
	Writer *Writer `json:"writer"` // who made a local change; null: no hook saw it
	Lost   uint64  `json:"lost"`   // changes skipped before this one, because the reader was slow
}

// Origins of a Change.
const (
	OriginLocal  = "local"
	OriginRemote = "remote"
)

// Writer says who made a local change. The JSON names are a contract.
type Writer struct {
	Source  string `json:"source"`  // syscall, program, or program in an interrupt: mapwatch.Source
	PID     int    `json:"pid"`     // in the initial PID namespace; in an interrupt, the process that was interrupted
	Process string `json:"process"` // its name (comm, up to 15 bytes); empty: not known
	CPU     int    `json:"cpu"`
}

// Follow calls fn with each change that wins in a map from now on, local or remote, in the
// order of the merges. It ends when ctx does, and returns nil then, or when fn returns an
// error, and returns that. A change that loses to a newer entry is not reported.
// Change.Pending means that the kernel has not taken the entry.
//
// fn may block. Up to followQueue changes, with followBytes of keys and values, wait for
// it. After that, the oldest are skipped, and Change.Lost counts them.
//
// While a map has a follower, the kernel records who writes to any of the maps
// (mapwatch.Watch.NameWriters). Without followers this costs nothing.
//
// Errors: ErrUnknownMap, ErrStopped, or why the map is no longer replicated: it has another
// layout, or was taken out of the configuration.
func (n *Node) Follow(ctx context.Context, mapName string, fn func(Change) error) error {
	f := &follower{wake: make(chan struct{}, 1)}
	var b *binding
	if err := n.withMap(ctx, mapName, func(its *binding) error {
		b = its
		n.follow(b, f)
		return nil
	}); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer func() {
		_ = n.call(context.WithoutCancel(ctx), func() { n.unfollow(b, f) }) // ErrStopped: there is nothing to undo
	}()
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
		case <-n.done:
			if f.empty() {
				return ErrStopped
			}
		}
	}
	return nil
}

func (n *owner) subscribeFollowers(on *hooks) {
	on.keys.add(func(b *binding, on *keyHooks) {
		if len(b.followers) > 0 {
			on.won.add(n.notice)
		}
	})
	on.flushed.add((*binding).deliver)
	on.removed.add(func(b *binding) {
		for _, f := range b.followers {
			f.end(b.gone)
		}
	})
}

// follow adds a follower of a map.
func (n *observer) follow(b *binding, f *follower) {
	b.followers = append(b.followers, f)
	n.on.selectKeys(b)
	if n.followed++; n.followed == 1 {
		n.nameWriters()
	}
}

// unfollow removes a follower that follow added.
func (n *observer) unfollow(b *binding, f *follower) {
	b.followers = slices.DeleteFunc(b.followers, func(other *follower) bool { return other == f })
	if len(b.followers) == 0 {
		b.followers, b.notices, b.noticeBytes = nil, nil, 0
	}
	n.on.selectKeys(b)
	if n.followed--; n.followed == 0 {
		n.nameWriters()
	}
}

// nameWriters makes the Watch record the writers' names while there are followers. If
// another Watch is being opened, setWatch does it later.
func (n *observer) nameWriters() {
	if n.watch != nil && !n.rewatching {
		n.watch.NameWriters(n.followed > 0)
	}
}

// change returns the Change of a notice.
func (p *printer) change(x notice, lost uint64) Change {
	p.use(x.kernel)
	c := Change{Entry: p.entry(x.Copy), Origin: OriginLocal, Lost: lost}
	if x.from != "" {
		c.Origin, c.From = OriginRemote, x.from
	}
	if x.Version.Time.Wall != 0 {
		c.LagMS = milliseconds(time.Duration(x.merged - x.Version.Time.Wall))
	}
	if x.hooked {
		c.Writer = x.writer.words()
	}
	return c
}

// origin is where a change comes from. It is zero for a local change that no hook saw.
type origin struct {
	from   string // the member that sent it; empty for a local change
	hooked bool   // a hook saw the writer
	writer writer
}

// captured returns the origin of what a hook saw.
func captured(c *mapwatch.Change) origin {
	return origin{hooked: true, writer: writer{c.Source, c.PID, c.CPU, c.Comm}}
}

// writer is who made a captured change, as in mapwatch.Change.
type writer struct {
	source mapwatch.Source
	pid    uint32
	cpu    uint32
	comm   [16]byte
}

func (w writer) words() *Writer {
	comm, _, _ := bytes.Cut(w.comm[:], []byte{0})
	return &Writer{Source: w.source.String(), PID: int(w.pid), Process: string(comm), CPU: int(w.cpu)}
}

// At most this much waits for a follower. A larger change waits alone.
const (
	followQueue = 4096    // changes
	followBytes = 4 << 20 // of their keys and values
)

// notice is a change that won, on its way from the owner to the followers. They share its
// memory.
type notice struct {
	reconcile.Copy
	origin
	slot   crdt.Slot
	kernel hostMap // the kernel map at that moment
	merged int64   // wall: when it was merged
}

func (x *notice) bytes() int { return len(x.Key) + len(x.Value) }

// follower is the queue of one call of Follow. The owner adds changes without waiting. If
// the queue is full, the oldest ones are dropped.
type follower struct {
	wake chan struct{} // holds a token while something may be in the queue

	mu    sync.Mutex
	queue []notice
	head  int    // notices of queue before head were taken
	bytes int    // of keys and values in queue
	lost  uint64 // dropped since the last take
	over  error  // why there will be no more changes; nil: there may be
}

// end says why there will be no more changes.
func (f *follower) end(why error) {
	f.mu.Lock()
	f.over = why
	f.mu.Unlock()
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// ended returns why no change will come any more, once the queue is empty.
func (f *follower) ended() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.head < len(f.queue) {
		return nil
	}
	return f.over
}

// put appends notices, in order. It does not block.
func (f *follower) put(notices []notice) {
	f.mu.Lock()
	for i := range notices {
		x := &notices[i]
		for n := len(f.queue) - f.head; n > 0 && (n == followQueue || f.bytes+x.bytes() > followBytes); n-- {
			f.popLocked()
			f.lost++
		}
		if len(f.queue) == cap(f.queue) && f.head > len(f.queue)/2 {
			n := copy(f.queue, f.queue[f.head:])
			clear(f.queue[n:])
			f.queue, f.head = f.queue[:n], 0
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

// take removes the oldest notice, if there is one. lost is how many were dropped before it.
func (f *follower) take() (x notice, lost uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.head == len(f.queue) {
		return notice{}, 0, false
	}
	lost, f.lost = f.lost, 0
	return f.popLocked(), lost, true
}

// popLocked removes and returns the oldest notice. The queue must not be empty.
func (f *follower) popLocked() notice {
	x := f.queue[f.head]
	f.queue[f.head] = notice{}
	f.bytes -= x.bytes()
	if f.head++; f.head == len(f.queue) {
		f.queue, f.head = f.queue[:0], 0
	}
	return x
}

func (f *follower) empty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.head == len(f.queue)
}

// notice notes the entry in a slot, which has just won, if the map has followers. They get it at the
// end of the owner's turn, when the kernel has the entry, or earlier if there are many.
func (n *owner) notice(b *binding, slot crdt.Slot, by origin) {
	if len(b.followers) == 0 {
		return
	}
	n.steps.Add(1)
	if len(b.notices) >= followQueue || b.noticeBytes >= followBytes {
		b.deliver()
	}
	x := notice{Copy: b.Copy(slot), origin: by, slot: slot, kernel: b.kernel, merged: n.wall(n.kernel.Now())}
	b.addSum(&x.Copy)
	b.notices = append(b.notices, x)
	b.noticeBytes += x.bytes()
}

// deliver gives the notices of this turn to the followers.
func (b *binding) deliver() {
	if len(b.notices) == 0 {
		return
	}
	for i := range b.notices {
		x := &b.notices[i]
		x.Pending, x.Evicted = b.Backlog.Lacks(x.slot)
	}
	for _, f := range b.followers {
		f.put(b.notices)
	}
	clear(b.notices)
	b.notices, b.noticeBytes = b.notices[:0], 0
}
