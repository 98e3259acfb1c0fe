package lifetime

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// owners is the feature that tells each map which owners of its entries are absent or gone. The consequences are in
// node/reconcile/conn_owners.go.
type owners struct {
	host        feature.Host
	cluster     func() *gossip.Cluster
	startedAt   int64
	forgetAfter time.Duration
}

func (o owners) Subscribe(on *feature.Hooks) {
	on.Added.Add(func(m *feature.Map) { o.update(m, o.host.Now()) }) // Entries can arrive before the first Maintain.
	on.Maintain.Add(func(_ context.Context, m *feature.Map, now int64) { o.update(m, now) })
}

// update tells a map which members are present, for the next second. A map's Progress is saved and exchanged, so it also knows
// members that this run never met, and those that only other members reach.
func (o owners) update(m *feature.Map, now int64) {
	var alive map[string]int64
	m.State.Conns.Owners.Update(func(member string) reconcile.Presence {
		cluster := o.cluster()
		if cluster == nil {
			return reconcile.Presence{Unmet: true}
		}
		if alive == nil {
			alive, _ = cluster.Taking(m.Name)
		}
		if _, is := alive[member]; is || cluster.ExpectsEarlier(member) {
			return reconcile.Presence{}
		}
		// An agent that has just restarted has seen no member for a long time, so it waits for what the others know.
		ready, _ := cluster.Ready()
		dismissed := cluster.Dismissed(member)
		if !ready && !dismissed && now-o.startedAt < int64(gossip.RestartTime) {
			return reconcile.Presence{Unmet: true}
		}
		progress, wall := m.State.Store.Progress(), o.host.Wall(now)
		silence := max(wall-progress.Seen(member), 0)
		return reconcile.Presence{
			AbsentSince: max(now-silence, o.startedAt, 1), // Uses on this host from before this run are unknown.
			Gone:        dismissed || !progress.WaitsFor(member, wall, o.forgetAfter),
		}
	})
}
