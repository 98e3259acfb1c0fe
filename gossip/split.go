package gossip

import "fmt"

// Split describes a seed that connects two separate clusters: one of our seeds leads to another
// cluster, or one of its seeds leads here. While a split lasts, no member at either end counts as
// in sync.
type Split struct {
	Seed    string // Seed is our seed as configured, or empty if the other member's seed leads here.
	Node    string // Node is a member of the other cluster.
	Addr    string // Addr is the IP:port that Node advertises.
	Merging bool   // The two clusters are about to merge, so this member may be missing entries.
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
