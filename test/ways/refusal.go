//go:build linux

package ways

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// errNotSupp is ENOTSUPP, an internal error of the kernel that bpf(2) returns.
const errNotSupp = unix.Errno(524)

// refusal is a reason for refusing a way. It is recognised by the type, the
// way, the errno and the text of the error.
type refusal struct {
	mapType, way string // patterns of names
	errno        error  // nil: any
	says         string // pattern, mostly for the verifier's text; empty: any
	reason       string
}

func refusals() []refusal {
	const (
		create = "^create$"
		hash   = "^(percpu_|r)?hash"
		array  = "^(percpu_)?array"
		trie   = "^lpm_trie$"
		any    = ""
		// The verifier's text about a callback, if it does not know callbacks.
		oldVerifier = "number of funcs in func_info doesn't match number of subprogs"
	)
	return []refusal{
		{"^hash_timer$", create, unix.EINVAL, "", "before Linux 5.15 there is no timer"},
		{"^hash_kptr$", create, unix.EINVAL, "", "before Linux 5.19 there is no kptr"},
		{"^task_storage$", create, unix.EINVAL, "", "there are none before Linux 5.11"},
		{"^bloom_filter$", create, unix.EINVAL, "", "there are none before Linux 5.16"},
		{"^user_ringbuf$", create, unix.EINVAL, "", "there are none before Linux 6.1"},
		{"^cgrp_storage$", create, unix.EINVAL, "", "there are none before Linux 6.2"},
		{"^rhash$", create, unix.EINVAL, "", "there are none before Linux 7.2"},
		{"^arena$", create, unix.EINVAL, "", "there are none before Linux 6.9"},

		{any, ", timer$", unix.EINVAL, oldVerifier, "before Linux 5.15 programs have no timers"},
		{array, "delete$|^program delete|^batch delete", unix.EINVAL, "", "EINVAL: elements of an array can't be deleted, only set to zero, which counts as a delete"},
		{array, "^batch delete|^lookup and delete", errNotSupp, "", "ENOTSUPP: elements of an array can't be deleted"},
		{"^lpm_trie$|^percpu_array$", "^batch", errNotSupp, "", "ENOTSUPP: before Linux 5.13 there are no batches for this type"},
		{trie, "^lookup and delete", errNotSupp, "", "ENOTSUPP: no such call for this type"},
		{any, "^lookup and delete$", errNotSupp, "", "ENOTSUPP: before Linux 5.14 only queues have it"},

		{any, "^locked update$", unix.EINVAL, "", "EINVAL: the value has no spin lock"},
		{any, "^program .*, tracing$", unix.EINVAL, "tracing progs? cannot use bpf_spin_lock", "the verifier allows no spin lock to tracing programs"},
		{any, "^program .*, tracing$", unix.EINVAL, "tracing progs? cannot use bpf_timer", "the verifier allows no timer to tracing programs"},
		{trie, "^for each$", nil, "cannot pass map_type|callback function not allowed for map", "the verifier allows no callback for this type"},
		{any, "^for each$", unix.EINVAL, oldVerifier, "before Linux 5.13 there is no such helper"},

		{"^array$", "^mmap store$", unix.EINVAL, "", "EINVAL: made without `BPF_F_MMAPABLE`"},
		{any, "^mmap store$", errNotSupp, "", "ENOTSUPP: only arrays can be mapped"},

		{array, "^full,", unix.E2BIG, "", "E2BIG: an array has no element beyond `max_entries`"},
		{hash, "^full,", unix.E2BIG, "", "E2BIG: the map is full"},
		{trie, "^full,", unix.ENOSPC, "", "ENOSPC: the map is full"},

		{any, "^frozen, syscall update$", unix.EPERM, "", "EPERM; entries of other members wait, and `status` says why"},
		{any, "^frozen,", errNotSupp, "^freeze", "ENOTSUPP: maps with such values can't be frozen"},
	}
}

// refuse returns the reason for which the kernel refuses a way. An unknown
// reason gives the outcome Unknown.
func refuse(mapType, way string, err error) (Outcome, string) {
	for _, r := range refusals() {
		if matches(r.mapType, mapType) && matches(r.way, way) && (r.errno == nil || isErrno(err, r.errno)) && matches(r.says, fmt.Sprintf("%+v", err)) {
			return Refused, r.reason
		}
	}
	return Unknown, fmt.Sprintf("unexpected error: %v", err)
}

func matches(pattern, text string) bool { return regexp.MustCompile(pattern).MatchString(text) }

// isErrno is errors.Is for errors that the library may hide under other names.
func isErrno(err, errno error) bool {
	return errors.Is(err, errno) || errno == errNotSupp && errors.Is(err, ebpf.ErrNotSupported)
}

// refusedType is a map type that mapgossip refuses.
type refusedType struct {
	name string // as bpftool prints it
	spec ebpf.MapSpec
}

// refusedTypes returns all refused types that a program can create. struct_ops
// is left out: its values are functions that are loaded with it.
func refusedTypes() []refusedType {
	page := uint32(os.Getpagesize())
	inner := &ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1}
	number := func(bytes uint32) btf.Type { return &btf.Int{Name: "int", Size: bytes, Encoding: btf.Signed} }
	storage := func(t ebpf.MapType) ebpf.MapSpec {
		return ebpf.MapSpec{Type: t, KeySize: 4, ValueSize: 8, Flags: unix.BPF_F_NO_PREALLOC, Key: number(4), Value: number(8)}
	}
	const arena = ebpf.MapType(33) // BPF_MAP_TYPE_ARENA
	return []refusedType{
		{"percpu_cgroup_storage", ebpf.MapSpec{Type: ebpf.PerCPUCGroupStorage, KeySize: 8, ValueSize: 8}},
		{"hash_of_maps", ebpf.MapSpec{Type: ebpf.HashOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 4, InnerMap: inner}},
		{"array_of_maps", ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 4, InnerMap: inner}},
		{"prog_array", ebpf.MapSpec{Type: ebpf.ProgramArray, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"perf_event_array", ebpf.MapSpec{Type: ebpf.PerfEventArray, KeySize: 4, ValueSize: 4, MaxEntries: 1}},
		{"cgroup_array", ebpf.MapSpec{Type: ebpf.CGroupArray, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"sockmap", ebpf.MapSpec{Type: ebpf.SockMap, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"sockhash", ebpf.MapSpec{Type: ebpf.SockHash, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"reuseport_sockarray", ebpf.MapSpec{Type: ebpf.ReusePortSockArray, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"devmap", ebpf.MapSpec{Type: ebpf.DevMap, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"devmap_hash", ebpf.MapSpec{Type: ebpf.DevMapHash, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"cpumap", ebpf.MapSpec{Type: ebpf.CPUMap, KeySize: 4, ValueSize: 4, MaxEntries: 1}},
		{"xskmap", ebpf.MapSpec{Type: ebpf.XSKMap, KeySize: 4, ValueSize: 4, MaxEntries: 4}},
		{"queue", ebpf.MapSpec{Type: ebpf.Queue, ValueSize: 8, MaxEntries: 4}},
		{"stack", ebpf.MapSpec{Type: ebpf.Stack, ValueSize: 8, MaxEntries: 4}},
		{"bloom_filter", ebpf.MapSpec{Type: ebpf.BloomFilter, ValueSize: 8, MaxEntries: 4}},
		{"stack_trace", ebpf.MapSpec{Type: ebpf.StackTrace, KeySize: 4, ValueSize: 8, MaxEntries: 4}},
		{"cgroup_storage", ebpf.MapSpec{Type: ebpf.CGroupStorage, KeySize: 8, ValueSize: 8}},
		{"sk_storage", storage(ebpf.SkStorage)},
		{"inode_storage", storage(ebpf.InodeStorage)},
		{"task_storage", storage(ebpf.TaskStorage)},
		{"cgrp_storage", storage(ebpf.CgroupStorage)},
		{"ringbuf", ebpf.MapSpec{Type: ebpf.RingBuf, MaxEntries: page}},
		{"user_ringbuf", ebpf.MapSpec{Type: ebpf.UserRingbuf, MaxEntries: page}},
		{"arena", ebpf.MapSpec{Type: arena, MaxEntries: 1, Flags: unix.BPF_F_MMAPABLE}},
	}
}

// try creates a map of the type and gives it to a Node.
func (k refusedType) try() Cell {
	cell := func(outcome Outcome, reason string) Cell { return Cell{Type: k.name, Outcome: outcome, Reason: reason} }
	m, err := ebpf.NewMap(&k.spec)
	if err != nil {
		return cell(refuse(k.name, "create", err))
	}
	defer m.Close()
	info, err := m.Info()
	if err != nil {
		return cell(Unknown, err.Error())
	}
	id, _ := info.ID()
	config := node.DefaultConfig()
	config.Node, config.Bind = "ours", netip.MustParseAddrPort("127.0.0.1:0")
	config.Maps = []node.MapConfig{{Name: "try", Target: fmt.Sprintf("id:%d", id)}}
	config.Keyring = [][]byte{make([]byte, 32)}
	config.StateFS = fakefs.New().Mount()
	n, err := node.New(config)
	if err == nil {
		return cell(Unknown, fmt.Sprintf("a member took it: %v", n.Close()))
	}
	_, reason, found := strings.Cut(err.Error(), mapwatch.ErrType.Error()+": "+k.name+": ")
	if !errors.Is(err, mapwatch.ErrType) || !found {
		return cell(Unknown, err.Error())
	}
	reason, _, _ = strings.Cut(reason, "; ") // the advice after it names the map, whose ID differs in each run
	return cell(Refused, reason)
}
