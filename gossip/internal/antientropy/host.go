package antientropy

import (
	"context"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// ErrLayoutPending is the error of a comparison that must wait until the other member has described
// a map's layout.
var ErrLayoutPending = errors.New("the layouts have not been compared yet")

// Host is the local member, as the Scheduler sees it.
type Host interface {
	// Running reports whether this member handles frames at present.
	Running() bool
	// Ready reports whether this member has finished joining. SetReady is called after each
	// complete exchange.
	Ready() bool
	SetReady()
	// Peers returns a snapshot of the living members.
	Peers() []*Peer
	// Partners returns the candidates for the periodic exchange with a random member.
	Partners() []*Peer
	// FillSources returns one member for each map that still waits for its initial entries.
	FillSources() []*Peer
	// Traffic returns a counter that grows whenever rumors are sent or entries arrive.
	Traffic() uint64
	// Align rounds a delay so that it ends together with the member's other timers.
	Align(time.Duration) time.Duration
}

// Member describes another member to the Scheduler. No lock of this package is held during a call
// of the interfaces, except for Link.LocalName and Link.NewTransfer.
type Member struct {
	Name, Node, Addr string
	Slack            *Slack // Slack outlives the Peer, so that an overloaded member keeps it after a reconnect.

	Link     Link
	Digests  Digests
	Maps     Maps
	Evidence Evidence
}

// Link is the network path to one member.
type Link interface {
	LocalName() string
	RTT() time.Duration
	SendStream(frame []byte) error
	// SendQuery sends a query that is safe to repeat, by UDP or TCP or both. It may block until the
	// answer arrives, and returns when its last frame left.
	SendQuery(ctx context.Context, nonce uint64, encode func(stream bool) []byte) (sent time.Time, err error)
	// SendAnswer sends the answer to a query. byPacket says that the query came by UDP.
	SendAnswer(frame []byte, byPacket bool) error
	// NeedsStreamTest reports whether a comparison of digests must fail if TCP does not pass, as a
	// session would. Such digests do not go by UDP.
	NeedsStreamTest() bool
	// NewTransfer opens the channel for the entries of a session. It calls progress for each
	// acknowledged frame.
	NewTransfer(ctx context.Context, id wire.Session, m Map, progress func()) Transfer
	// Backlogged reports whether further messages from the member are queued locally.
	Backlogged() bool
	// Diagnose starts a check of the path, after an exchange has failed.
	Diagnose()
}

// Transfer sends entries with flow control.
type Transfer interface {
	Send(slots []crdt.Slot) error
	// Wait blocks until the other member has merged all sent entries.
	Wait() error
	Close()
}

// Digests builds the reports of digests for one member, and compares that member's reports with the
// local maps. differ lists the names of the shared maps whose digests differ.
type Digests interface {
	// Query returns a report to send, and the function that compares the member's reply.
	Query(ctx context.Context) (ours wire.State, compare func(reply wire.State) (differ []string, err error))
	// Compare compares a report that the member sent on its own initiative. reply builds an answer
	// from the compared digests.
	Compare(ctx context.Context, theirs wire.State) (differ []string, reply func() wire.State, err error)
	// Encode returns the frame of a report, in the form that the member understands.
	Encode(ours wire.State) []byte
	// Announced reports whether the member has replied since the local maps last changed.
	Announced() bool
}

// Map is one local map. Values must be comparable.
type Map interface {
	Spec() *wire.Map
	// Read waits for the event loop, and calls fn with the store.
	Read(ctx context.Context, fn func(*crdt.Store)) error
}

// Maps decides which maps are synced with one member, and records complete sessions.
type Maps interface {
	// SameCluster reports whether both members have the same cluster ID.
	SameCluster() bool
	// Find returns the local map of a name, or nil.
	Find(name string) Map
	// Match returns the local map with the name and the layout of the member's map, or nil.
	Match(theirs wire.Map) Map
	// Plan splits the differing maps into those that still need their initial sync here (fill) and
	// the rest (repair), each in session order. In Background mode it omits the maps whose initial
	// sync the other member will request itself.
	Plan(differ []string, mode Mode) (fill, repair []string)
	// Group returns the name of the first map in the named map's group, or the name itself if the
	// map is in no group. The sessions of one group run one at a time.
	Group(name string) string
	// CanFill reports whether the member's report offers a map whose initial sync is still pending
	// on this member.
	CanFill(theirs wire.State) bool
	// MayFold reports whether a session may send condensed bucket digests (see fold.go): the member
	// supports them, and both sides have finished the map's initial sync. An initial sync needs the
	// full digests to find the buckets that are empty on one side, which it sends without comparing
	// them.
	MayFold(m Map) bool
	// Abridge returns this member's progress report for a map without the watermarks that the other
	// member already has.
	Abridge(m Map, ours crdt.Report) crdt.Report
	// Complete records that the local map has all entries that the remote member had when it sent
	// the given report.
	Complete(ctx context.Context, m Map, theirs crdt.Report) error
}

// Evidence records the comparisons that show whether one other member is in sync with this member.
type Evidence interface {
	// Stale reports whether the evidence needs renewal soon.
	Stale() bool
	// Poll queries the member for the state of its kernel maps, and waits for the answer.
	Poll() error
	// Confirm records complete sessions, each with the Config.Boot time of its start. It must
	// follow a successful Poll.
	Confirm(began map[Map]int64)
}
