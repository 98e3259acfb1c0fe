package node

import (
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// refillGrace is how long the grace of a map outlasts its first fill. Members that add a map
// together can count as filled before they learn of each other's elements, and then fill again.
const refillGrace = 10 * time.Second

// reloadGrace keeps a ready member ready while it binds and fills the maps that a reload has added
// or changed. Operators reload all hosts together, and readiness must not take them all out of
// service. Only the event loop uses a reloadGrace.
type reloadGrace struct {
	maps    *table
	health  *health
	cluster *gossip.Cluster
	byName  map[string]graceMap // byName has the maps that a recent reload has added or changed.
}

// graceMap is the grace of one map.
type graceMap struct {
	kernelMaps []uint32 // kernelMaps has the IDs of the kernel maps before the reload. It is empty for an added map.
	// served means that another member served the map at the reload. Hosts that add a map together
	// do not give way to the first one that has filled it, which would have to carry all traffic.
	served bool
	// finishedAt is the boot time at which the map was first seen in service or with a fault, or 0.
	finishedAt int64
}

// kernelMaps returns the IDs of the bound kernel maps by map name, for begin.
func (g *reloadGrace) kernelMaps() map[string][]uint32 {
	ids := make(map[string][]uint32)
	for b := range g.maps.withKernel() {
		ids[b.Name] = slices.Clone(b.Kernel.IDs())
	}
	return ids
}

// begin starts the grace after a reload of a ready member. before is the result of kernelMaps
// before that reload.
func (g *reloadGrace) begin(before map[string][]uint32) {
	census := g.cluster.Census()
	members := g.cluster.Members()
	for _, c := range g.maps.targets {
		was, begun := g.byName[c.Name]
		running := begun && was.finishedAt == 0
		if running || !g.inProgress(c.Name) {
			continue
		}
		serves := func(m gossip.Member) bool {
			activePeer := !m.Self && m.State == gossip.StateAlive && m.Role != string(RoleStandby)
			complete := len(m.Lacks)+len(m.Missing) == 0
			return activePeer && complete && slices.Contains(census.Owners[c.Name], m.Node)
		}
		g.byName[c.Name] = graceMap{kernelMaps: before[c.Name], served: slices.ContainsFunc(members, serves)}
	}
}

// endFinished ends the grace of each map that is in service or has failed, so that the grace hides
// no later event.
func (g *reloadGrace) endFinished(now int64) {
	for name, was := range g.byName {
		switch {
		case g.inProgress(name):
		case was.finishedAt == 0:
			was.finishedAt = now
			g.byName[name] = was
		case now-was.finishedAt > int64(refillGrace):
			delete(g.byName, name)
		}
	}
}

// inProgress reports whether the agent is binding or filling a map, and no fault stops it.
func (g *reloadGrace) inProgress(name string) bool {
	b := g.maps.byName[name]
	if b == nil { // Reload has checked the target. ErrConfig therefore means that a renamed map is still bound under its old name.
		return slices.ContainsFunc(g.maps.absent, func(a absentMap) bool {
			return a.Name == name && (a.isUnopened() || errors.Is(a.why, ErrConfig))
		})
	}
	switch {
	case b.Stage == feature.Leaving: // The binder binds the map again if the configuration has it.
		_, wanted := g.maps.target(name)
		return wanted
	case g.health.fault(b) != nil || b.targetMoved():
		return false
	case b.Stage != feature.Live || b.readinessWait() != "" || b.counts.missingSums() > 0:
		return true
	}
	return slices.ContainsFunc(b.storeNames(), func(store string) bool {
		filled, _ := g.cluster.Filled(store)
		return !filled
	})
}

// covers reports whether the member stays ready although a map is not bound or filled yet.
func (g *reloadGrace) covers(name string) bool {
	was, begun := g.byName[name]
	if !begun || !g.inProgress(name) {
		return false
	}
	b := g.maps.byName[name]
	switch {
	case was.finishedAt != 0 && (b == nil || b.Stage != feature.Live): // A loader has replaced the map after the reload.
		return false
	case len(was.kernelMaps) > 0: // Programs keep their elements only in the same kernel maps.
		if b == nil {
			return false
		}
		bound := b.Kernel != nil && slices.Equal(b.Kernel.IDs(), was.kernelMaps)
		return bound || (b.next != nil && slices.Equal(b.next.IDs(), was.kernelMaps))
	case !was.served:
		return true
	case b == nil || b.announcement != announcedLate: // Replaceable knows only announced maps.
		return false
	}
	// If the members disagree on elements, the member that served the map may be checking its own,
	// and is not ready then.
	return b.State.Conns.Preexisting.Watching() > 0 || !g.cluster.Replaceable(name)
}
