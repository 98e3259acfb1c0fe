package status

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// Observation is the snapshot of a member's status from which one scrape derives its metrics.
type Observation struct {
	// Status has only Version, Started, Encrypted, Members and Network if the event loop
	// did not answer.
	Status
	Answered bool
	Lags     map[string]reconcile.Lags // the replication lag of remote entries, by map name
	Now      time.Time
	// ClusterID is the same for all members of one cluster, and differs between clusters of the same name.
	ClusterID string
	// Neighbours has the node IDs of the living members with which this member compares its maps
	// itself. In a small cluster, these are all.
	Neighbours []string
}
