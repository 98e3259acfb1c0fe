package inspect

import (
	"bytes"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/status"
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

// A Notice is a change that won, on its way from the event loop to the followers. They share its memory.
type Notice struct {
	reconcile.Copy
	Slot     crdt.Slot
	From     string      // the member that sent the change; empty for a local one
	Kernel   hostmap.Map // the kernel map at that moment
	Declared keytext.Declaration
	Merged   int64 // wall

	hooked   bool // a hook saw the writer
	source   mapwatch.Source
	pid, cpu uint32
	comm     [16]byte
}

// SetWriter notes who made the change that a hook captured. It keeps no reference to c.
func (x *Notice) SetWriter(c *mapwatch.Change) {
	x.hooked, x.source, x.pid, x.cpu, x.comm = true, c.Source, c.PID, c.CPU, c.Comm
}

func (x *Notice) bytes() int { return len(x.Key) + len(x.Value) }

// change returns the Change of a notice.
func (p *printer) change(x Notice, lost uint64) Change {
	p.use(x.Kernel)
	p.declared = x.Declared
	c := Change{Entry: p.entry(x.Copy), Origin: OriginLocal, Lost: lost}
	if x.From != "" {
		c.Origin, c.From = OriginRemote, x.From
	}
	if x.Version.Time.Wall != 0 {
		c.LagMS = status.Milliseconds(time.Duration(x.Merged - x.Version.Time.Wall))
	}
	if x.hooked {
		comm, _, _ := bytes.Cut(x.comm[:], []byte{0})
		c.Writer = &Writer{Source: x.source.String(), PID: int(x.pid), Process: string(comm), CPU: int(x.cpu)}
	}
	return c
}

// A Feed passes the changes of one map to its followers. Only the event loop uses it. The zero Feed has no followers.
type Feed struct {
	followers []*Follower
	notices   []Notice // changes of this iteration
	bytes     int      // of keys and values in notices
}

// Add adds a follower.
func (to *Feed) Add(f *Follower) { to.followers = append(to.followers, f) }

// Remove undoes Add, and returns how many followers are left.
func (to *Feed) Remove(f *Follower) int {
	to.followers = slices.DeleteFunc(to.followers, func(other *Follower) bool { return other == f })
	return len(to.followers)
}

// Note adds a change. The followers get it with Deliver, or earlier if there are many.
func (to *Feed) Note(state *reconcile.Map, x Notice) {
	if len(to.notices) >= QueueChanges || to.bytes >= queueBytes {
		to.Deliver(state)
	}
	to.notices = append(to.notices, x)
	to.bytes += x.bytes()
}

// Deliver gives the changes to the followers. Call it after the writes of an iteration, so that a change is
// pending only if the kernel has not taken it.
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
	to.notices, to.bytes = to.notices[:0], 0
}

// End notifies the followers why there will be no more changes.
func (to *Feed) End(why error) {
	for _, f := range to.followers {
		f.end(why)
	}
}
