package node

import (
	"math"
	"slices"
)

// A program that counts ports up goes round a range of them. What follows says which of them come next, and where
// its number should be. It has no kernel, clock or map.

// portRange is a range of ports that a program goes round.
type portRange struct{ low, high uint64 }

// endless reports whether the program never begins again.
func (r portRange) endless() bool { return r.high == math.MaxUint64 }

// has reports whether the program gives out a port.
func (r portRange) has(port uint64) bool { return port >= r.low && port <= r.high }

// next returns the port that a number gives out.
func (r portRange) next(number uint64) uint64 {
	if !r.has(number) {
		return r.low
	}
	return number
}

// distance returns how many ports the program gives out between two numbers.
func (r portRange) distance(from, to uint64) uint64 {
	from, to = r.next(from), r.next(to)
	if to >= from {
		return to - from
	}
	return r.high - from + 1 + to - r.low
}

// place returns where a number should be, and what is free from there on. used is in use, and is sorted.
func (r portRange) place(number uint64, used []uint64) freeRun {
	used = slices.DeleteFunc(slices.Compact(used), func(port uint64) bool { return !r.has(port) })
	if r.endless() {
		if len(used) > 0 {
			number = max(number, used[len(used)-1]+1)
		}
		return freeRun{portRange: r, from: number, free: math.MaxUint64, few: math.MaxUint64 / 2} // it looks again at each port that is not below
	}
	size := r.high - r.low + 1
	if len(used) == 0 {
		return freeRun{portRange: r, from: number, free: size, few: (size + 3) / 4}
	}
	var longest, from uint64 // the longest stretch
	ahead := r.distance(number, used[0])
	for i, port := range used {
		ahead = min(ahead, r.distance(number, port))
		after := r.next(port + 1)
		if free := r.distance(after, used[(i+1)%len(used)]); len(used) == 1 {
			longest, from = size-1, after
		} else if free > longest {
			longest, from = free, after
		}
	}
	few := (longest + 3) / 4
	if ahead < few {
		number, ahead = from+longest/2, longest-longest/2
		if number > r.high {
			number = number - r.high - 1 + r.low
		}
	}
	return freeRun{portRange: r, from: number, free: ahead, few: few}
}

// freeRun is what the agent knows of a number since it last looked at all entries.
type freeRun struct {
	portRange
	from uint64 // the number at that time
	free uint64 // so many ports from there on are free
	few  uint64 // when no more are left, it looks again

	given []givenOut // the agent may not know these connections yet
}

// mostGiven is how many rows of ports a number remembers: one a second, for two scans of 30 s.
const mostGiven = 60

// givenOut is a row of ports that a program has given out.
type givenOut struct {
	from, ports uint64
	at          int64 // boot: when the agent noticed
}

// at returns what is known when the program has come to a number.
func (r freeRun) at(number uint64, now int64) freeRun {
	ports := r.distance(r.from, number)
	if ports > 0 && ports <= r.free && !r.endless() {
		r.given = append(r.given[max(0, len(r.given)-mostGiven):], givenOut{r.from, ports, now})
	}
	r.free -= min(r.free, ports)
	r.from = number
	return r
}

// lately returns the ports that were given out after a time, and forgets earlier ones. With more than most,
// which is what the map has room for, a daemon has written the number anew.
func (r *freeRun) lately(after int64, most int) (ports []uint64) {
	r.given = slices.DeleteFunc(r.given, func(g givenOut) bool { return g.at < after })
	for _, g := range slices.Backward(r.given) {
		if g.ports > uint64(most-len(ports)) {
			continue
		}
		port := r.next(g.from)
		for range g.ports {
			ports = append(ports, port)
			port = r.next(port + 1)
		}
	}
	return ports
}
