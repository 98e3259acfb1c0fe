package gossip

import "fmt"

// Split is a seed that leads from this cluster to another one, or from another one to this one.
// No member at either end is in sync while it lasts.
type Split struct {
	Seed    string // as this member has it configured; empty: the other member's seed leads here
	Node    string // a member of the other cluster
	Addr    string // IP:port that it advertises
	Merging bool   // the two are about to become one, so this member may be missing entries
}

// String returns the cause and the remedy.
func (s Split) String() string {
	switch {
	case s.Merging:
		return fmt.Sprintf("this cluster is merging with that of %s (%s)", s.Node, s.Addr)
	case s.Seed == "":
		return fmt.Sprintf("a seed of %s (%s), which is of another cluster, leads here: if the two are meant to be one, run 'mapgossip merge %s'; if not, correct --join there", s.Node, s.Addr, s.Addr)
	}
	return fmt.Sprintf("seed %s leads to %s (%s), which is of another cluster: if the two are meant to be one, run 'mapgossip merge %s'; if not, remove the seed", s.Seed, s.Node, s.Addr, s.Addr)
}

// Splits returns the seeds that connect this cluster with another one. It does not block.
func (c *Cluster) Splits() []Split {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.splitsLocked()
}
