package agent

import (
	"fmt"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/disk"
)

// checkStateOwner returns an error if the default state directory has the state of another member. A
// start would discard that state, although its agent may only be restarting.
func checkStateOwner(o config.Options) error {
	if !o.DefaultState {
		return nil
	}
	cluster, member := disk.Owner(o.Config.StateDir)
	// A host that was renamed or cloned must come back without an operator.
	isThisMember := cluster == o.Config.Cluster && (member == o.Config.Node || o.NamedByHost)
	if member == "" || isThisMember {
		return nil
	}
	return config.Usage(fmt.Errorf("the default state directory %s belongs to member %s of cluster %s: "+
		"give this agent its own with --state-dir, or remove that directory if its member is gone for good", o.Config.StateDir, member, cluster))
}
