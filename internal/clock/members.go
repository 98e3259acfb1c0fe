package clock

import "time"

// Members has an upper bound of each member's wall clock, minus this host's boot clock. The zero value knows no clock.
type Members struct {
	other    int64            // of a member that has not answered yet; 0: not known
	measured map[string]int64 // by member
}

// NewMembers keeps the measured bounds, and assumes maxSkew for all other members. boot and wall are the present on this host.
func NewMembers(measured map[string]int64, boot int64, wall time.Time, maxSkew time.Duration) Members {
	return Members{other: wall.UnixNano() - boot + int64(maxSkew), measured: measured}
}

// Len returns how many clocks are measured.
func (c Members) Len() int { return len(c.measured) }

// Earliest returns a time of this host's boot clock that is not later than the moment at which a member's clock showed wall.
// It returns 0 if that clock is not known.
func (c Members) Earliest(member string, wall int64) int64 {
	clock, known := c.measured[member]
	if !known {
		clock = c.other
	}
	if clock == 0 {
		return 0
	}
	return wall - clock
}
