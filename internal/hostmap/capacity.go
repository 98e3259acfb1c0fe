package hostmap

import (
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Capacity is how many elements a map can hold on this host. That can be less than max_entries:
// with BPF_F_NO_COMMON_LRU, the kernel divides the elements among all possible CPUs, and a writer
// can fill only the shares of the CPUs that it runs on. Some CPUs may be offline, or outside the
// agent's cpuset.
type Capacity struct {
	Elements int    // how many elements programs can insert
	Writable int    // how many elements the agent can insert; at most Elements
	Reason   string // why Writable is below max_entries, and the remedy; otherwise empty
}

// CapacityOf returns the present capacity of a map. It makes system calls only for maps with
// per-CPU lists.
func CapacityOf(s mapwatch.Shape, kernel mapwatch.Kernel) Capacity {
	c := Capacity{Elements: s.MaxEntries, Writable: s.MaxEntries}
	if s.ListEntries == 0 {
		return c
	}
	cpus := kernel.CPUs()
	if cpus.Reachable >= cpus.Possible {
		return c
	}
	// The shares of the CPUs add up to MaxEntries, unless s describes several kernel maps of
	// different sizes as one.
	if s.ListEntries*cpus.Possible == s.MaxEntries {
		c.Elements = s.ListEntries * cpus.Online
	}
	c.Writable = min(s.ListEntries*cpus.Reachable, c.Elements)
	var cause string
	switch {
	case cpus.Err != nil:
		cause = fmt.Sprintf("the agent cannot choose its CPU (%v): allow that call (systemd: SystemCallFilter=sched_setaffinity)", cpus.Err)
	case cpus.Reachable < cpus.Online:
		cause = fmt.Sprintf("the agent may use only %d of them: allow it all CPUs (CPUAffinity=, AllowedCPUs= or the container's cpuset)", cpus.Reachable)
	default:
		cause = fmt.Sprintf("only %d of them are online: size the map for these", cpus.Online)
	}
	c.Reason = fmt.Sprintf("the agent can insert only %d elements, because BPF_F_NO_COMMON_LRU gives %d to each of %d CPUs and %s, or load the map without that flag",
		c.Writable, s.ListEntries, cpus.Possible, cause)
	return c
}

// Within limits c to the size of m's smallest fallback map, if m has any. Every entry is written to
// each fallback map, so the smallest one limits how many remote entries programs can find. m may be
// nil.
func (c Capacity) Within(m Map) Capacity {
	copies, several := m.(*Copies)
	if !several || copies.fallback == 0 || c.Writable < copies.fallback {
		return c
	}
	c.Writable = copies.fallback
	c.Reason = ""
	if watched := copies.shape.MaxEntries - copies.fallback; c.Writable < watched {
		c.Reason = fmt.Sprintf("into=%s holds only %d entries for the whole cluster, but this host's programs alone can have %d: load each fallback map with a greater max_entries (Katran: globalLruSize)",
			copies.into.target, c.Writable, watched)
	}
	return c
}

// MaxEntries returns the max_entries to show users for m. If m has fallback maps, into which the
// agent writes the entries of all members (option "into"), that is the size of the smallest one.
func MaxEntries(m Map) int {
	if copies, several := m.(*Copies); several && copies.fallback > 0 {
		return copies.fallback
	}
	return m.Shape().MaxEntries
}
