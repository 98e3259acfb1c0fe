//go:build linux

package mapwatch

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// describeType returns the name that bpftool prints for a map type, and why
// such maps cannot be replicated, or "" if they can. name is empty for an
// unknown type.
func describeType(mapType uint32) (name, reason string) {
	switch mapType {
	case unix.BPF_MAP_TYPE_HASH:
		return TypeHash, ""
	case unix.BPF_MAP_TYPE_LRU_HASH:
		return TypeLRUHash, ""
	case unix.BPF_MAP_TYPE_ARRAY:
		return TypeArray, ""
	case unix.BPF_MAP_TYPE_LPM_TRIE:
		return TypeLPMTrie, ""
	case unix.BPF_MAP_TYPE_QUEUE:
		return TypeQueue, keyless
	case unix.BPF_MAP_TYPE_STACK:
		return TypeStack, keyless
	case unix.BPF_MAP_TYPE_BLOOM_FILTER:
		return "bloom_filter", keyless
	case unix.BPF_MAP_TYPE_PERCPU_HASH:
		return TypePerCPUHash, ""
	case unix.BPF_MAP_TYPE_PERCPU_ARRAY:
		return TypePerCPUArray, ""
	case unix.BPF_MAP_TYPE_LRU_PERCPU_HASH:
		return TypeLRUPerCPUHash, ""
	case unix.BPF_MAP_TYPE_PERCPU_CGROUP_STORAGE:
		return "percpu_cgroup_storage", local
	case unix.BPF_MAP_TYPE_PROG_ARRAY:
		return "prog_array", pointers
	case unix.BPF_MAP_TYPE_PERF_EVENT_ARRAY:
		return "perf_event_array", pointers
	case unix.BPF_MAP_TYPE_CGROUP_ARRAY:
		return "cgroup_array", pointers
	case unix.BPF_MAP_TYPE_ARRAY_OF_MAPS:
		return "array_of_maps", pointers
	case unix.BPF_MAP_TYPE_HASH_OF_MAPS:
		return "hash_of_maps", pointers
	case unix.BPF_MAP_TYPE_SOCKMAP:
		return "sockmap", pointers
	case unix.BPF_MAP_TYPE_SOCKHASH:
		return "sockhash", pointers
	case unix.BPF_MAP_TYPE_REUSEPORT_SOCKARRAY:
		return "reuseport_sockarray", pointers
	case unix.BPF_MAP_TYPE_DEVMAP:
		return "devmap", pointers
	case unix.BPF_MAP_TYPE_DEVMAP_HASH:
		return "devmap_hash", pointers
	case unix.BPF_MAP_TYPE_CPUMAP:
		return "cpumap", pointers
	case unix.BPF_MAP_TYPE_XSKMAP:
		return "xskmap", pointers
	case unix.BPF_MAP_TYPE_STRUCT_OPS:
		return "struct_ops", pointers
	case unix.BPF_MAP_TYPE_STACK_TRACE:
		return "stack_trace", "its values are addresses of code in this kernel"
	case unix.BPF_MAP_TYPE_CGROUP_STORAGE:
		return "cgroup_storage", local
	case unix.BPF_MAP_TYPE_SK_STORAGE:
		return "sk_storage", local
	case unix.BPF_MAP_TYPE_INODE_STORAGE:
		return "inode_storage", local
	case unix.BPF_MAP_TYPE_TASK_STORAGE:
		return "task_storage", local
	case unix.BPF_MAP_TYPE_CGRP_STORAGE:
		return "cgrp_storage", local
	case unix.BPF_MAP_TYPE_RINGBUF:
		return "ringbuf", stream
	case unix.BPF_MAP_TYPE_USER_RINGBUF:
		return "user_ringbuf", stream
	case sys.TypeRHash:
		return TypeRHash, ""
	case typeInsnArray:
		return "insn_array", "its values are places in the code of a program of this host"
	case typeArena:
		return "arena", "it is memory, not a map of keys"
	}
	return "", ""
}

// These are missing in golang.org/x/sys.
const (
	typeArena     = 33
	typeInsnArray = 34
)

const (
	stream   = "it is a stream of records, not a map of keys"
	keyless  = "its elements have no keys"
	pointers = "its values are kernel pointers or file descriptors, which mean nothing on another host"
	local    = "its elements belong to a socket, inode, task or cgroup of this host"
)

// checkType returns the name of a map type. The error wraps ErrType if such
// maps cannot be replicated.
func checkType(mapType uint32) (string, error) {
	name, reason := describeType(mapType)
	switch {
	case name == "":
		return "", TypeError{Why: fmt.Sprintf("type %d of the kernel is newer than this program: see if a later release supports it", mapType)}
	case reason != "":
		return "", TypeError{Why: name + ": " + reason}
	}
	return name, nil
}
