//go:build linux

package mapwatch

import (
	"encoding/binary"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// lruFreeTarget is LOCAL_FREE_TARGET in the kernel's bpf_lru_list.c.
const lruFreeTarget = 128

// lruEvictsFrom returns Shape.EvictsFrom of an LRU hash map, per-CPU values or not, for a host with
// so many possible CPUs. All of its elements are allocated when it is made, and an element that no
// key uses is in one of the free lists. kernel/bpf/bpf_lru_list.c evicts when the one that it looks
// into is empty, whatever the others hold:
//
//   - Usually there is a list for all CPUs, from which each CPU takes up to target elements at a
//     time into a list of its own (bpf_lru_list_pop_free_to_local). If fewer are left there, it
//     evicts. At that moment, the lists of the CPUs have target free elements each, at most.
//   - With BPF_F_NO_COMMON_LRU, each CPU has its share of the elements (bpf_percpu_lru_populate). One
//     CPU can use up its share while the others have inserted nothing.
//
// An update allocates an element before it frees the one that it replaces, so each CPU can use one
// more than there are keys.
//
// The target was always lruFreeTarget, so that maps of up to that many elements for each CPU evict
// at any time. Since Linux 6.16, and in stable releases of earlier versions, it is at most half of a
// CPU's share (bpf_common_lru_populate); scaled says so.
func lruEvictsFrom(maxEntries, cpus int, ownLists, scaled bool) int {
	if ownLists {
		return max(0, maxEntries/cpus-1)
	}
	target := lruFreeTarget
	if scaled {
		target = min(max(maxEntries/cpus/2, 1), lruFreeTarget)
	}
	return max(0, maxEntries-cpus*(target+1))
}

// lruScales reports whether this kernel scales the target with the size of a map. No version says
// so, because distributions have the change in older kernels, too. So it asks the kernel.
func lruScales() (bool, error) {
	if err := sys.PrepareLoad(); err != nil {
		return false, err
	}
	var thread pinnedThread // each CPU has lists of its own
	if err := thread.lock(); err != nil {
		return false, err
	}
	defer thread.release()
	if err := thread.stay(); err != nil {
		return false, err
	}
	return evictsOne()
}

// evictsOne fills an LRU map with two elements for each CPU, and one more. A scaled target is 1, so
// that one element is evicted. Else all of them are, or lruFreeTarget.
func evictsOne() (bool, error) {
	entries := uint32(2 * ebpf.MustPossibleCPU())
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: "mapgossip_lru", Type: ebpf.LRUHash, KeySize: 4, ValueSize: 4, MaxEntries: entries})
	if err != nil {
		return false, fmt.Errorf("create a map: %w", err)
	}
	defer m.Close()
	left := uint32(0)
	key, value := make([]byte, 4), make([]byte, 4)
	for i := range entries + 1 {
		binary.NativeEndian.PutUint32(key, i)
		if err := m.Put(key, value); err != nil {
			return false, fmt.Errorf("fill a map: %w", err)
		}
	}
	for i := range entries + 1 {
		binary.NativeEndian.PutUint32(key, i)
		if m.Lookup(key, value) == nil {
			left++
		}
	}
	return left == entries, nil
}
