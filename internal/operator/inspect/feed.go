package inspect

import (
	"bytes"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A Notice carries a change from the event loop to the followers, once the store has accepted it.
// All followers share its key and value.
type Notice struct {
	policy.Copy
	Slot     crdt.Slot
	From     string      // From is the member that sent the change. It is empty for a local change.
	Kernel   hostmap.Map // Kernel is the kernel map at the time of the change.
	Declared keytext.Declaration
	Merged   int64 // Merged is when the store accepted the change, in Unix nanoseconds.

	hooked   bool // hooked means that a hook saw the writer, so the fields below are valid.
	source   mapwatch.Source
	pid, cpu uint32
	comm     [16]byte
}

// SetWriter notes who made the change that a hook captured. It keeps no reference to c.
func (x *Notice) SetWriter(c *mapwatch.Change) {
	x.hooked = true
	x.source = c.Source
	x.pid = c.PID
	x.cpu = c.CPU
	x.comm = c.Comm
}

func (x *Notice) bytes() int { return len(x.Key) + len(x.Value) }

// change formats a Notice for output.
func (p *printer) change(x Notice, lost uint64) status.Change {
	p.use(x.Kernel)
	p.declared = x.Declared
	c := status.Change{Entry: p.passing(x.Copy), Origin: status.OriginLocal, Lost: lost}
	if x.From != "" {
		c.Origin = status.OriginRemote
		c.From = x.From
	}
	if x.Version.Time.Wall != 0 {
		c.LagMS = phrase.Milliseconds(time.Duration(x.Merged - x.Version.Time.Wall))
	}
	if x.hooked {
		comm, _, _ := bytes.Cut(x.comm[:], []byte{0})
		c.Writer = &status.Writer{Source: x.source.String(), PID: int(x.pid), Process: string(comm), CPU: int(x.cpu)}
	}
	return c
}

// A Feed passes the changes of one map to its followers. Only the event loop may use a Feed. The
// zero value is ready to use.
type Feed struct {
	followers []*Follower
	notices   []Notice // notices has the undelivered changes of this iteration of the event loop.
	bytes     int      // bytes is the total size of the keys and values in notices.
}

// Add subscribes a follower to the changes.
func (to *Feed) Add(f *Follower) { to.followers = append(to.followers, f) }

// Remove undoes Add, and returns how many followers are left.
func (to *Feed) Remove(f *Follower) int {
	to.followers = slices.DeleteFunc(to.followers, func(other *Follower) bool { return other == f })
	return len(to.followers)
}

// Note buffers a change until Deliver. If the buffer is full, Note first delivers the earlier changes.
func (to *Feed) Note(state *reconcile.Map, x Notice) {
	if len(to.notices) >= QueueChanges || to.bytes >= queueBytes {
		to.Deliver(state)
	}
	to.notices = append(to.notices, x)
	to.bytes += x.bytes()
}

// Deliver passes the buffered changes to the followers. Call it after an iteration's writes to the
// kernel map, so that only the changes that remain unwritten show as pending.
func (to *Feed) Deliver(state *reconcile.Map) {
	if len(to.notices) == 0 {
		return
	}
	for i := range to.notices {
		x := &to.notices[i]
		x.Pending, x.Evicted = state.Backlog.Lacks(x.Slot)
	}
	for _, f := range to.followers {
		f.put(to.notices)
	}
	clear(to.notices)
	to.notices = to.notices[:0]
	to.bytes = 0
}

// End notifies the followers that no more changes will come, and gives them the reason.
func (to *Feed) End(why error) {
	for _, f := range to.followers {
		f.end(why)
	}
}
