package node

import (
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// features lists all features. Their order is the order of their effects at each hook.
func (n *owner) features() []feature {
	view := mapView{
		self:    n.config.Node,
		maps:    func() []*binding { return n.maps },
		targets: func() option.Set { return n.targets },
		now:     n.kernel.Now,
		wall:    n.wall,
	}
	n.activity = newActivity(view)
	n.keeps = newKeeps(view, n.activity)
	n.followers = &followers{loop: n.loop, now: n.kernel.Now, wall: n.wall, nameWriters: n.nameWriters}
	n.counter = &countsFeature{loop: n.loop, log: n.log, now: n.kernel.Now, wall: n.wall, filled: n.filled, maps: n.withKernel(),
		execute: func(store *binding) { n.carryOutMap(store, 0) }}
	return []feature{
		n.sampling,

		n.activity,
		n.keeps,

		n.counter, // before inPlace, which changes times in the chunks that both get
		inPlace{now: n.kernel.Now},

		&timers{view, n.keeps, func(b *binding) bool { return n.role(b.MapConfig) == RoleActive }},
		featureFunc(func(on *hooks) { on.fault.add(referencesFault) }), // reported before a fault of ports

		&portsFeature{
			self: n.config.Node, wall: n.wall, withKernel: n.withKernel, call: n.call,
			filled: func(name string) bool {
				filled, _ := n.cluster.Filled(name)
				return filled
			},
			watermark: func(b *binding) int64 {
				if mode, _ := n.captureOf(b); mode == mapwatch.ModeScan {
					return b.readFrom
				}
				return n.upto
			},
		},

		&referenceCounter{view, n.keeps},

		featureFunc(func(on *hooks) { on.maintain.add(retryRefused) }),
		&cacheFeature{loop: n.loop, log: n.log, self: n.config.Node, now: n.kernel.Now, wall: n.wall,
			cluster: func() cachePeers { return n.cluster }, unmet: n.unmet, raiseFloor: n.raiseFloorToDropped,
			linked: func(b *binding) bool { return n.targets.NeedsEntries(&b.Parsed) }},
		n.followers,
		sweeper{loop: n.loop, log: n.log, filled: n.filled},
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
