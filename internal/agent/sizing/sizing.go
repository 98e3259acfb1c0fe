// Package sizing estimates the memory of an agent, by the figures of "Size the hosts" in
// docs/deploy.md for maps with few deletes. Row joincounts of test/cmd/bench checks the estimate.
package sizing

import "github.com/mapgossip/mapgossip/mapwatch"

const (
	emptyAgentBytes = 40 << 20
	// An entry, and each record about counters, takes this much beside its key and its numbers.
	overheadBytes = 60
	// While a map fills, garbage and queues raise the memory of its entries to fillFactor times the
	// final amount.
	fillFactor = 2

	numberBytes = 8
	// windowBytes is the state of an element's counting window, with the garbage that it allows.
	windowBytes = 500
)

// Map describes a kernel map, and its count fields.
type Map struct {
	Shape    mapwatch.Shape
	Counters int  // Each value has this many count fields.
	Windows  bool // The counters are of the kind "count since".
}

// PeakBytes returns about the most resident memory of an agent whose maps fill up. countingHosts is
// how many hosts count in each element that has counters.
func PeakBytes(maps []Map, countingHosts int) int64 {
	peak := int64(emptyAgentBytes)
	for _, m := range maps {
		entryBytes := m.Shape.KeyBytes + m.Shape.ValueBytes + overheadBytes
		peak += int64(m.Shape.MaxEntries) * int64(fillFactor*entryBytes+m.countBytes(countingHosts))
	}
	return peak
}

// countBytes returns what the counters of one element take.
func (m Map) countBytes(countingHosts int) int {
	if m.Counters == 0 {
		return 0
	}
	records := 1 + countingHosts // An element has its sums, and a share of each host.
	numbers := m.Counters
	window := 0
	switch {
	case m.Windows:
		numbers *= 2
		window = windowBytes
	case m.Shape.Evicts():
		records++ // The agent notes the element's latest exchange.
	}
	return window + records*(m.Shape.KeyBytes+numberBytes*numbers+overheadBytes)
}
