package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/disk"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
)

// Package nodetest imports this package, so the tests that use the rig are in package node_test.
// This file gives them the private names that they need.

const (
	CrowdedAge     = crowdedAge
	FirstWatchWait = firstWatchWait
	ObserveTimeout = observeTimeout
	RetryLeast     = retryLeast
	WindowStep     = windowStep
)

type (
	StateMeta = stateMeta
	MapMeta   = mapMeta
)

var ErrRemoved = errRemoved

// Call runs f on the event loop.
func (n *Node) Call(ctx context.Context, f func()) error { return n.loop.Call(ctx, f) }

func (n *Node) Loop() *loop.Loop         { return n.loop }
func (n *Node) Cluster() *gossip.Cluster { return n.cluster }
func (n *Node) Replica() gossip.Replica  { return replica{rp: n.replicator} }

// The remaining methods must run on the event loop, or before Run.

func (n *Node) Hooks() *feature.Hooks               { return n.on }
func (n *Node) Lifetime() *lifetime.Lifetime        { return n.lifetime }
func (n *Node) Bindings() []*feature.Map            { return n.maps.views }
func (n *Node) Binding(name string) *feature.Map    { return &n.maps.byName[name].Map }
func (n *Node) Scanner() *detect.Scanner            { return n.scanner }
func (n *Node) CountsStore(name string) *crdt.Store { return n.maps.byName[name].counts.store() }
func (n *Node) Scanning(name string) bool           { return n.maps.byName[name].scan.Scanning() }
func (n *Node) EntriesName(name string) string      { return n.maps.byName[name].entries }
func (n *Node) Promise() int64                      { return n.progress.promise }
func (n *Node) ClockJumps() int                     { return len(n.drift.view.Earlier()) }
func (n *Node) FollowedMaps() int                   { return len(n.followers.maps) }

func (n *Node) TakeBatch(b mapwatch.Batch) { n.replicator.takeBatches(applyLimit, b) }
func (n *Node) IsPlain(name string) bool   { return n.maps.byName[name].mayMergeDuringWrites() }

// Target returns the options in force for a map.
func (n *Node) Target(name string) (MapConfig, bool) {
	c, known := n.maps.target(name)
	return c.MapConfig, known
}

// SkippedPins returns why patterns skip each pin, and which pins they skip on purpose.
func (n *Node) SkippedPins() (why map[string]string, intended map[string]bool) {
	return n.patterns.found.skipped, n.patterns.found.intended
}

// Rewatching returns the capturer's flag that is set while a new Watch is being opened. A test sets
// the flag to hold the Node in that state.
func (n *Node) Rewatching() *bool { return &n.capture.rewatching }

// EndRewatch ends the state that Rewatching holds, and asks for another Watch.
func (n *Node) EndRewatch() { n.capture.rewatching, n.capture.outdated = false, true }

// ReloadNow is Reload for a valid configuration, also in the state that Rewatching holds.
func (n *Node) ReloadNow(ctx context.Context, c Config) error {
	here, _ := option.InForce(c.Maps, c.Node)
	n.recordReload(c)
	return n.binder.reload(ctx, c, here)
}

func (n *Node) BindDue(ctx context.Context)   { n.binder.bindDue(ctx) }
func (n *Node) ImportDue(ctx context.Context) { n.binder.importDue(ctx) }
func (n *Node) IgnoreReplaced()               { n.binder.ignoreReplaced() }
func (n *Node) Housekeep(ctx context.Context) { n.replicator.housekeep(ctx) }

// Drop begins to end the replication of a map, as a reload does.
func (n *Node) Drop(ctx context.Context, name string) {
	n.binder.drop(ctx, n.maps.byName[name], errRemoved)
}

// Snapshot begins a snapshot of the state directory, whether or not one is due.
func (n *Node) Snapshot(ctx context.Context) {
	n.disk.dir.Snapshot(func(part *disk.Batch, write func()) bool { return n.disk.copyAll(ctx, part, write) })
}
