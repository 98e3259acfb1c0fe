package reconcile

const (
	// scanAhead is how many of a scan's differences may be unsettled. An unsettled key takes 400
	// bytes with pointers: a million of them miss every cache, and keep the garbage collector busy.
	scanAhead = 8 << 10
	// A scan stops waiting after this many checks in a row at which no key was settled, as when the
	// capture stalls.
	scanPatience = 50
)

// pace keeps a Scan from finding differences faster than lookups settle them.
type pace struct {
	from    uint64 // Counters.Settled when the scan began
	settled int    // how many keys were settled between the start of the scan and the latest check
	stalled int    // how many checks in a row found no further settled key
}

// Ahead reports whether the scan has found too many differences that are not settled yet. The
// caller then pauses the scan until CaughtUp returns true. Ahead is false once settling has
// stalled, see scanPatience. Ahead does not read the Map.
func (s *Scan) Ahead() bool {
	return s.Differed-s.pace.settled > scanAhead && s.pace.stalled < scanPatience
}

// CaughtUp reports whether the scan of m may continue. Call it every few milliseconds.
func (s *Scan) CaughtUp(m *Map) bool {
	p := &s.pace
	p.stalled++
	if settled := int(m.Counters.Settled - p.from); settled > p.settled {
		p.settled = settled
		p.stalled = 0
	}
	return !s.Ahead() || m.Unsettled.Len() <= scanAhead
}
