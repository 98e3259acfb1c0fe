package clock

import "time"

// Members has an upper bound of each member's wall clock, minus this host's boot clock. The zero value knows no clock.
type Members struct {
	own      int64            // of this host
	other    int64            // of a member that has not answered a probe yet; 0: not known
	measured map[string]int64 // by member
}

// NewMembers returns the bounds before any probe. boot and wall are the present on this host.
func NewMembers(boot int64, wall time.Time, maxSkew time.Duration) Members {
	own := wall.UnixNano() - boot
	return Members{own: own, other: own + int64(maxSkew), measured: make(map[string]int64)}
}

// Add takes the result of a probe. With a round trip of 0, there has been none.
func (c Members) Add(member string, offset, roundTrip time.Duration) {
	if roundTrip > 0 {
		c.measured[member] = max(c.measured[member], c.own+int64(offset+roundTrip/2))
	}
}

// Len returns how many members have answered a probe.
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
