package node

import (
	"context"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/clock"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// features lists all features. Their order is the order of their effects at each hook.
func (n *Node) features() []feature {
	view := mapView{
		self:    n.config.Node,
		maps:    func() []*binding { return n.maps.all },
		targets: func() option.Set { return n.maps.targets },
		now:     n.clock.now,
		wall:    n.clock.wall,
	}
	filled := func(name string) bool {
		filled, _ := n.cluster.Filled(name)
		return filled
	}
	watermark := func(b *binding) int64 {
		if mode, _ := n.capture.modeOf(b); mode == mapwatch.ModeScan || b.scan.lost || b.scan.recovering {
			return b.scan.readFrom
		}
		return n.capture.watermark()
	}
	n.sampling = newSampling(n.kernel, n.log, n.config)
	n.auditor = &auditor{loop: n.loop, log: n.log, maps: n.maps, kernel: n.kernel, sampling: n.sampling}
	n.lists = &listWarnings{log: n.log, self: n.config.Node, modeOf: n.capture.modeOf}
	activity := newActivity(view)
	n.keeps = newKeeps(view, activity)
	n.deadlines = &deadlines{loop: n.loop, view: view}
	n.followers = &followers{loop: n.loop, now: n.clock.now, wall: n.clock.wall, nameWriters: n.capture.nameWriters}
	n.handover = &handover{n: n}
	references := &referenceCounter{view, n.keeps, make(map[*binding]*references)}
	counts := &countsFeature{loop: n.loop, log: n.log, now: n.clock.now, wall: n.clock.wall, filled: filled, maps: n.maps.withKernel(),
		clocks: func() clock.Members {
			return clock.NewMembers(n.cluster.ClockBounds(), n.clock.now(), n.clock.time(), n.clock.maxSkew)
		},
		execute: func(store *binding) { n.replicator.carryOutMap(store, 0) }}
	n.binder.rules, n.binder.checkLinks, n.health.expireProblem = activity.rules, n.keeps.check, activity.expireProblem
	return []feature{
		n.sampling,
		n.auditor,
		&stalePins{loop: n.loop, log: n.log, maps: n.maps, kernel: n.kernel, capture: n.config.Capture},

		activity,
		newImpliedTimers(view, n.kernel, n.log, activity),
		&subsets{view: view, keeps: n.keeps},
		n.keeps,
		owners{clock: n.clock, cluster: func() *gossip.Cluster { return n.cluster }, forgetAfter: n.config.ForgetAfter},
		n.deadlines,
		&remnants{loop: n.loop, view: view, keeps: n.keeps},
		&removed{view: view, watermark: watermark, hurry: func(b *binding, at int64) { n.scanner.hurry(b, at) }},

		counts, // before inPlace, which changes times in the chunks that both get
		inPlace{now: n.clock.now},
		&rereads{loop: n.loop, view: view, backlog: n.capture.backlog, lookUp: n.replicator.lookUpDue, ofMap: make(map[*binding]*youngKeys)},
		&quickScans{loop: n.loop, now: n.clock.now, maps: view.maps, applies: n.capture.scansByDefault, running: make(map[*binding]*quickScanner)},

		&timers{view, n.keeps, func(b *binding) bool { return n.maps.role(b.MapConfig) == RoleActive }},
		featureFunc(func(on *hooks) { on.fault.add(references.fault) }), // reported before a fault of ports

		&portsFeature{
			self: n.config.Node, wall: n.clock.wall, withKernel: n.maps.withKernel, call: n.loop.Call,
			filled: filled, watermark: watermark,
		},

		references,

		featureFunc(func(on *hooks) { on.maintain.add(retryRefused); on.maintain.add(survey) }),
		&cacheFeature{loop: n.loop, log: n.log, self: n.config.Node, now: n.clock.now, wall: n.clock.wall,
			cluster: func() cachePeers { return n.cluster }, unmet: n.disk.unmet, raiseFloor: n.progress.raiseFloorToDropped,
			linked: func(b *binding) bool { return n.maps.targets.NeedsEntries(&b.Parsed) }},
		&foundFeature{log: n.log, now: n.clock.now, filled: filled, stateless: n.config.stateless(),
			taking: func(name string) map[string]int64 { alive, _ := n.cluster.Taking(name); return alive },
			scan:   func(ctx context.Context, b *binding) { n.scanner.start(ctx, b) }},
		n.lists,
		n.followers,
		n.handover,
		sweeper{loop: n.loop, log: n.log, filled: filled, swept: make(map[*binding]*hostmap.Copies)},
	}
}

// mapView is what the features that work across maps see of the Node. Only the event loop calls its functions.
type mapView struct {
	self    string            // the node ID
	maps    func() []*binding // also those that are leaving
	targets func() option.Set // the maps that this member is to have, also the absent ones
	now     func() int64      // boot
	wall    func(boot int64) int64
}
