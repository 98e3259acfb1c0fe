package gossip

import "time"

// An idle host pays for each wake-up, however many timers fire during it. memberlist's timers fire
// at every multiple of swim.ProbeInterval after its start. These ticks are called beats, and all
// other periodic work is aligned with them.

// UntilBeat rounds the delay d so that it ends at the nearest tick of memberlist's timers, which
// saves wake-ups on an idle host. A delay shorter than one tick interval is returned unchanged.
// UntilBeat does not block.
func (c *Cluster) UntilBeat(d time.Duration) time.Duration { return c.net.untilBeat(d) }
