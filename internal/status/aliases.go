// Package status has the types of the public package node/status, and the functions on their values that
// only the product needs.
package status

import (
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

// These types are documented in node/status.
type (
	Status    = status.Status
	Member    = status.Member
	Room      = status.Room
	Missing   = status.Missing
	Unbacked  = status.Unbacked
	Way       = status.Way
	MapStatus = status.MapStatus
	Counters  = status.Counters
	Role      = status.Role
)

// These are the roles of a host.
const (
	RoleActive  = status.RoleActive
	RoleStandby = status.RoleStandby
)

// Milliseconds returns d as the JSON fields that end in _ms have it.
func Milliseconds(d time.Duration) float64 {
	return float64(d.Round(time.Microsecond)) / float64(time.Millisecond)
}
