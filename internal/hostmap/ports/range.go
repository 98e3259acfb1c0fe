package ports

import (
	"math"
	"slices"
)

// portRange is the range of ports in which a counter wraps around. Its methods are pure, and
// compute where the counter should be.
type portRange struct{ low, high uint64 }

// endless reports whether the counter never wraps.
func (r portRange) endless() bool { return r.high == math.MaxUint64 }

// has reports whether port is within the range.
func (r portRange) has(port uint64) bool { return port >= r.low && port <= r.high }

// next returns the port that a counter allocates next.
func (r portRange) next(counter uint64) uint64 {
	if !r.has(counter) {
		return r.low
	}
	return counter
}

// distance returns how many ports the program allocates between two values of the counter.
func (r portRange) distance(from, to uint64) uint64 {
	from, to = r.next(from), r.next(to)
	if to >= from {
		return to - from
	}
	return r.high - from + 1 + to - r.low
}

// place returns where a counter should be, and how many ports are free from there on. used must be
// sorted, and is overwritten.
func (r portRange) place(counter uint64, used []uint64) freeRun {
	used = slices.DeleteFunc(slices.Compact(used), func(port uint64) bool { return !r.has(port) })
	if r.endless() {
		if len(used) > 0 {
			counter = max(counter, used[len(used)-1]+1)
		}
		// free and few are so large that any port in use at or above the counter makes the counter
		// move.
		return freeRun{portRange: r, from: counter, free: math.MaxUint64, few: math.MaxUint64 / 2}
	}
	size := r.high - r.low + 1
	if len(used) == 0 {
		return freeRun{portRange: r, from: counter, free: size, few: (size + 3) / 4}
	}
	var longest, from uint64 // the longest run of free ports
	ahead := r.distance(counter, used[0])
	for i, port := range used {
		ahead = min(ahead, r.distance(counter, port))
		after := r.next(port + 1)
		if free := r.distance(after, used[(i+1)%len(used)]); len(used) == 1 {
			longest = size - 1
			from = after
		} else if free > longest {
			longest = free
			from = after
		}
	}
	few := (longest + 3) / 4
	if ahead < few {
		counter = from + longest/2
		ahead = longest - longest/2
		if counter > r.high {
			counter = counter - r.high - 1 + r.low
		}
	}
	return freeRun{portRange: r, from: counter, free: ahead, few: few}
}

// freeRun describes the free ports ahead of a counter, as known since the agent last read all entries.
type freeRun struct {
	portRange
	from uint64 // the last known value of the counter
	free uint64 // how many consecutive ports are free, starting at from
	few  uint64 // The counter is due to move when free drops to this number.

	recent []allocation // recent allocations, whose connections the agent may not know yet
}

// maxRecent is how many allocations are remembered for a counter: one per second, for two scan
// intervals of 30 s.
const maxRecent = 60

// allocation is a sequence of ports that a program has allocated.
type allocation struct {
	from, ports uint64
	at          int64 // when the agent noticed the allocation, on the boot clock
}

// at returns r advanced to a new value of the port counter, read at the boot time now. The ports
// between the old and the new value count as allocated, and are subtracted from the free ports.
func (r freeRun) at(counter uint64, now int64) freeRun {
	ports := r.distance(r.from, counter)
	if ports > 0 && ports <= r.free && !r.endless() {
		r.recent = append(r.recent[max(0, len(r.recent)-maxRecent):], allocation{r.from, ports, now})
	}
	r.free -= min(r.free, ports)
	r.from = counter
	return r
}

// allocatedSince returns the ports that were allocated after a boot time, and forgets earlier ones.
// It skips allocations that would exceed most, the capacity of the map, because such a jump means
// that a daemon has reset the counter.
func (r *freeRun) allocatedSince(after int64, most int) (ports []uint64) {
	r.recent = slices.DeleteFunc(r.recent, func(a allocation) bool { return a.at < after })
	for _, a := range slices.Backward(r.recent) {
		if a.ports > uint64(most-len(ports)) {
			continue
		}
		port := r.next(a.from)
		for range a.ports {
			ports = append(ports, port)
			port = r.next(port + 1)
		}
	}
	return ports
}
