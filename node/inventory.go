package node

import (
	"context"
	"hash/maphash"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/clock"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// inventory is what this member has: its maps with their stores, the state directory and the clocks.
// Its methods find, open and save that. They replicate nothing.
//
// One goroutine, the owner, uses the maps and all that belongs to them. Other goroutines run
// something there through call.
type inventory struct {
	loop *loop.Loop

	config  Config
	log     *slog.Logger
	kernel  mapwatch.Kernel
	cluster *gossip.Cluster
	hlc     *crdt.Clock  // shared by all maps
	seed    maphash.Seed // shared by all maps
	random  *rand.Rand   // of Config.Random; safe for concurrent use
	disk    *diskState   // nil: there is no state directory

	on hooks // New fills them

	skipped  atomic.Pointer[[]string] // see Node.Skipped
	unshared atomic.Pointer[[]string] // see findUnshared; nil: not known

	// After New, only the owner uses the following fields.
	configured option.Set // may have patterns
	patterns   patterns
	targets    option.Set // what configured stands for, in the same order
	elsewhere  option.Set // the maps that only other members are to have
	maps       []*binding // those whose type and sizes are known, and those that are leaving
	byName     map[string]*binding
	absent     []absentMap // the others
	roles      roles
	keeps      *keeps
	activity   *activity

	time      *clock.Timekeeper
	replaying bool       // see awaitReplay; only New sets it
	openedAt  int64      // boot: when New was called
	promise   int64      // wall: this member stamps nothing older any more
	view      *host.View // for maps with fields
	missedAt  int64      // boot: until then, this host may have missed something of others, see writeMoved
}

// call is loop.Loop.Call.
func (n *inventory) call(ctx context.Context, f func()) error { return n.loop.Call(ctx, f) }

// waitUntil is loop.Loop.WaitUntil.
func (n *inventory) waitUntil(ctx context.Context, reached func() bool) error {
	return n.loop.WaitUntil(ctx, reached)
}

// filled reports whether the store of a map has all that the cluster knows.
func (n *inventory) filled(name string) bool {
	filled, _ := n.cluster.Filled(name)
	return filled
}
