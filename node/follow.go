package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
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
	if err := n.maps.withMap(ctx, mapName, func(its *binding) error {
		b = its
		n.followers.add(b, f)
		return nil
	}); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer func() {
		_ = n.loop.Call(context.WithoutCancel(ctx), func() { n.followers.remove(b, f) }) // ErrStopped: there is nothing to undo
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
		case <-n.loop.Done():
			if f.empty() {
				return ErrStopped
			}
		}
	}
	return nil
}

// followers is the feature that passes changes to the callers of Follow.
type followers struct {
	loop        *loop.Loop
	now         func() int64
	wall        func(boot int64) int64
	nameWriters func(on bool)

	on   *hooks
	maps map[*binding]*feed // only those with followers
}

// feed is the followers of one map.
type feed struct {
	followers []*follower
	notices   []notice // changes of this iteration
	bytes     int      // of keys and values in notices
}

func (all *followers) subscribe(on *hooks) {
	all.on, all.maps = on, make(map[*binding]*feed)
	on.keys.add(func(b *binding, on *keyHooks) {
		if to := all.maps[b]; to != nil {
			on.won.add(func(b *binding, slot crdt.Slot, by origin) { all.notice(to, b, slot, by) })
		}
	})
	on.flushed.add(func(b *binding) {
		if to := all.maps[b]; to != nil {
			to.deliver(b)
		}
	})
	on.removed.add(func(b *binding) {
		if to := all.maps[b]; to != nil {
			for _, f := range to.followers {
				f.end(b.gone)
			}
		}
	})
}

// add adds a follower of a map.
func (all *followers) add(b *binding, f *follower) {
	if all.maps[b] == nil {
		all.maps[b] = new(feed)
		all.on.selectKeys(b)
		if len(all.maps) == 1 {
			all.nameWriters(true)
		}
	}
	all.maps[b].followers = append(all.maps[b].followers, f)
}

// remove undoes add.
func (all *followers) remove(b *binding, f *follower) {
	to := all.maps[b]
	if to.followers = slices.DeleteFunc(to.followers, func(other *follower) bool { return other == f }); len(to.followers) > 0 {
		return
	}
	delete(all.maps, b)
	all.on.selectKeys(b)
	if len(all.maps) == 0 {
		all.nameWriters(false)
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

// notice is a change that won, on its way from the event loop to the followers. They share its
// memory.
type notice struct {
	reconcile.Copy
	origin
	slot   crdt.Slot
	kernel hostmap.Map // the kernel map at that moment
	merged int64       // wall: when it was merged
}

func (x *notice) bytes() int { return len(x.Key) + len(x.Value) }

// follower is the queue of one call of Follow. The event loop adds changes without waiting. If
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

// notice notes the entry in a slot, which has just won. The followers get it at the end of the
// iteration, when the kernel has the entry, or earlier if there are many.
func (all *followers) notice(to *feed, b *binding, slot crdt.Slot, by origin) {
	all.loop.Step()
	if len(to.notices) >= followQueue || to.bytes >= followBytes {
		to.deliver(b)
	}
	x := notice{Copy: b.state.Backlog.Copy(slot), origin: by, slot: slot, kernel: b.kernel, merged: all.wall(all.now())}
	b.counts.addSum(&x.Copy)
	to.notices = append(to.notices, x)
	to.bytes += x.bytes()
}

// deliver gives the notices to the followers.
func (to *feed) deliver(b *binding) {
	if len(to.notices) == 0 {
		return
	}
	for i := range to.notices {
		x := &to.notices[i]
		x.Pending, x.Evicted = b.state.Backlog.Lacks(x.slot)
	}
	for _, f := range to.followers {
		f.put(to.notices)
	}
	clear(to.notices)
	to.notices, to.bytes = to.notices[:0], 0
}
