//go:build linux

package mapwatch

// In an LRU map with BPF_F_NO_COMMON_LRU, each possible CPU has a list with an equal share of the
// elements. An update takes an element from the list of the CPU that it runs on, and evicts from
// that list if none is free, whatever the other lists hold (bpf_percpu_lru_pop_free in
// kernel/bpf/bpf_lru_list.c). So Apply chooses the CPU of its updates:
//
//   - While a list has free elements, updates go to a list with about the most. They evict nothing,
//     and leave the free elements of busy CPUs to the programs.
//   - If all lists are full, or cannot be counted, the CPUs take turns. Each list then evicts its
//     oldest elements.
//
// HAZARD: programs fill a list between the count and the updates. The updates then evict from that
// list.
//
// HAZARD: a real-time task occupies an allowed CPU. Apply then waits until the kernel throttles
// that task.

const (
	// An eviction frees so many elements (PERCPU_FREE_TARGET), so a list with fewer is full.
	evictedAtOnce = 4
	// A list with at most so many free elements is filled in one step. A longer step takes a
	// quarter of them.
	shortStep = 32
	// A turn has so many updates at most, and a list is filled in so many turns at least.
	longestTurn, turnsPerList = 256, 64
)

// spreader chooses the CPUs for the updates of one map. Only Apply uses it, within writer.write.
type spreader struct {
	m      *hostMap
	thread pinnedThread
	free   []int // by CPU, at the last count

	turn int // the CPU whose turn it is
	left int // updates of that turn
}

// newSpreader returns nil if the CPUs share one list.
func newSpreader(m *hostMap) *spreader {
	s := m.shape
	if s.ListEntries == 0 || s.ListEntries == s.MaxEntries {
		return nil
	}
	cpus := s.MaxEntries / s.ListEntries
	m.host.openListCounter(m, cpus)
	return &spreader{m: m, free: make([]int, min(cpus, listsLimit))}
}

// step moves the thread to the CPU for the next updates, and returns how many of n go there: at
// least 1. If the thread cannot move, it stays where it is; Host.CPUs reports that.
func (s *spreader) step(n int) int {
	cpu, most, found := s.emptiest()
	if !found {
		cpu, most = s.takeTurn(n)
	}
	_ = s.thread.moveTo(cpu)
	return min(n, most)
}

// emptiest returns a CPU whose list has about the most free elements, and how many updates to make
// there.
func (s *spreader) emptiest() (cpu, updates int, found bool) {
	cpu, counted := s.count()
	if !counted {
		return 0, 0, false
	}
	best := cpu
	for other, free := range s.free {
		if free > s.free[best] {
			best = other
		}
	}
	if most := s.free[best]; s.free[cpu] < max(most-most/8, evictedAtOnce) { // else no migration is worth its time
		cpu = best
	}
	updates = s.free[cpu]
	if updates > shortStep {
		return cpu, updates / 4, true
	}
	return cpu, updates, updates >= evictedAtOnce
}

// count sets free, to 0 for CPUs that are not allowed, and returns the CPU that the thread runs on.
func (s *spreader) count() (current int, counted bool) {
	counter := s.m.host.writer.lists
	share := s.m.shape.ListEntries
	if counter == nil {
		return 0, false
	}
	current, err := counter.count(s.m)
	for cpu := 0; cpu < len(s.free) && err == nil; cpu++ {
		s.free[cpu] = 0
		if !s.thread.allowed.IsSet(cpu) {
			continue
		}
		if counter.elements(cpu) == unknownCount && s.thread.moveTo(cpu) == nil { // the program must run there once
			current, err = counter.count(s.m)
		}
		s.free[cpu] = max(0, share-counter.elements(cpu))
	}
	return current, err == nil && current < len(s.free)
}

// takeTurn returns the CPU whose turn it is, and how many of n updates it gets.
func (s *spreader) takeTurn(n int) (cpu, updates int) {
	if s.left == 0 || !s.thread.allowed.IsSet(s.turn) {
		s.left = min(max(s.m.shape.ListEntries/turnsPerList, 1), longestTurn)
		for range s.free {
			s.turn = (s.turn + 1) % len(s.free)
			if s.thread.allowed.IsSet(s.turn) {
				break
			}
		}
	}
	updates = min(n, s.left)
	s.left -= updates
	return s.turn, updates
}

// openListCounter loads the program that counts lists, unless the Host has it, and tries it on m.
func (h *Host) openListCounter(m *hostMap, cpus int) {
	h.listsOnce.Do(func() {
		counter, err := openListCounter(cpus)
		if err == nil {
			if _, err = counter.count(m); err != nil {
				counter.objects.Close()
			}
		}
		if err != nil {
			h.warn("cannot count the per-CPU lists of LRU maps, so the agent's inserts can evict from a full list while others have free elements; "+
				"that takes Linux 5.10 with BTF, CAP_PERFMON and no kernel lockdown", "map", m.shape.Target, "error", err)
			return
		}
		h.writer.setLists(counter)
	})
}
