package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// owners is the feature that tells each map which owners of its entries are absent or gone. What follows from that is in
// node/reconcile/owners.go.
type owners struct {
	clock       *clocks
	cluster     func() *gossip.Cluster
	forgetAfter time.Duration
}

func (o owners) subscribe(on *hooks) {
	on.added.add(func(b *binding) { o.update(b, o.clock.now()) }) // entries can arrive before the first maintenance
	on.maintain.add(func(_ context.Context, b *binding, now int64) { o.update(b, now) })
}

// update gives a map the answers for the next second. A map's Progress is saved and exchanged, so it also knows members
// that this run never met, and those that only other members reach.
func (o owners) update(b *binding, now int64) {
	var alive map[string]int64
	b.state.Owners.Update(func(member string) reconcile.Presence {
		cluster := o.cluster()
		if cluster == nil {
			return reconcile.Presence{Unmet: true}
		}
		if alive == nil {
			alive, _ = cluster.Taking(b.Name)
		}
		if _, is := alive[member]; is || cluster.ExpectsEarlier(member) {
			return reconcile.Presence{}
		}
		// An agent that was down has seen nobody for long. It waits for what the others know.
		ready, _ := cluster.Ready()
		dismissed := cluster.Dismissed(member)
		if !ready && !dismissed && now-o.clock.openedAt < int64(gossip.RestartTime) {
			return reconcile.Presence{Unmet: true}
		}
		progress, wall := b.state.Store.Progress(), o.clock.wall(now)
		silence := max(wall-progress.Seen(member), 0)
		return reconcile.Presence{
			AbsentSince: max(now-silence, o.clock.openedAt, 1), // uses on this host are unknown before this run
			Gone:        dismissed || !progress.WaitsFor(member, wall, o.forgetAfter),
		}
	})
}
