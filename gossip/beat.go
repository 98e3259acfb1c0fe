package gossip

import "time"

// An idle host wakes up whenever a timer fires, and hardly more if several fire at once. memberlist's
// timers fire each swim.ProbeInterval from the beginning of a run on. So all else that a member does again
// and again waits for these moments, too: the beats.

// UntilBeat returns how long to wait for the beat that is nearest to a time d from now. Times shorter than
// between two beats stay as they are. It does not block.
func (c *Cluster) UntilBeat(d time.Duration) time.Duration { return c.net.untilBeat(d) }
