package clock

import "time"

// Members converts the wall-clock timestamps of other members to this host's boot clock. For each
// member, it stores an upper bound of the difference between that member's wall clock and this
// host's boot clock. The zero value knows no clock.
type Members struct {
	other    int64            // other is the bound for a member that has not answered yet, or 0 if unknown.
	measured map[string]int64 // measured has the bounds by member ID.
}

// NewMembers returns a Members that keeps the map of measured bounds, by member ID. It assumes that
// the clock of any member without a measurement is ahead of this host's by maxSkew. boot and wall
// are the current time on this host.
func NewMembers(measured map[string]int64, boot int64, wall time.Time, maxSkew time.Duration) Members {
	return Members{other: wall.UnixNano() - boot + int64(maxSkew), measured: measured}
}

// Len returns how many clocks are measured.
func (c Members) Len() int { return len(c.measured) }

// Earliest returns a time of this host's boot clock that is not later than the moment at which a
// member's clock showed wall. It returns 0 if that clock is not known.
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
