package node

import (
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/clock"
)

// clocks has the two clocks of this host. Events are timed by the boot clock, and versions by the wall clock.
// now and time are safe for concurrent use; the other methods are for the event loop.
type clocks struct {
	kernel       mapwatch.Kernel
	time         func() time.Time // Config.Now
	keeper       *clock.Timekeeper
	openedAt     int64 // boot: when New was called
	maxSkew      time.Duration
	syncInterval time.Duration
}

// now reads the boot clock.
func (c *clocks) now() int64 { return c.kernel.Now() }

// read updates the offset between boot clock and wall clock. Call it before wall,
// because the wall clock may have been set.
func (c *clocks) read() {
	before := c.now()
	wall := c.time().UnixNano()
	c.keeper.Read(wall, before, c.now())
}

// wall converts a boot time to the time for stamps.
func (c *clocks) wall(boot int64) int64 { return c.keeper.Wall(boot) }

// confirmed reports whether the clocks of other members agree with wall.
func (c *clocks) confirmed() bool { return c.keeper.Confirmed() }

// compare compares this host's clock with those of the living members. If there are
// none, it takes those of the dead ones: a host that is cut off must not trust its own
// clock again if that was wrong.
func (c *clocks) compare(cluster *gossip.Cluster, log *slog.Logger) {
	c.keeper.SetOthers(cluster.Clocks())
	c.keeper.LogChange(log)
}

// futureWindow returns for how many nanoseconds the status reports an entry that was refused because its timestamp is in the
// future. The window lasts until anti-entropy should have offered the entry again. With n other members, this member exchanges
// with a given one about every n/2 rounds.
func (c *clocks) futureWindow() int64 {
	return int64(c.syncInterval) * int64(max(3, 2*c.keeper.Others()))
}
