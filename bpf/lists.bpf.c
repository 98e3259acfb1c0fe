// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Counts the elements in each CPU's list of an LRU map with BPF_F_NO_COMMON_LRU.
 * No system call reports these numbers. The program only reads, and takes no
 * lock, so a count can be outdated when user space gets it.
 *
 * User space runs the program (BPF_PROG_TEST_RUN) and names the map by a file
 * descriptor, so one program serves all maps and keeps none of them alive. The
 * program is never attached.
 *
 * The lists are per-CPU memory. Each run notes where the CPU that it runs on has
 * such memory. The count of a CPU on which the program has never run is UNKNOWN.
 *
 * Since Linux 5.10.
 */

#include "fd.h"

/* ABI with mapwatch/lru_count.go. */
#define CPUS_LIMIT 1024
#define UNKNOWN 0xffffffff

/* The fields of the kernel's structs that the program reads. */
struct bpf_array {
	void *pptrs[1];
} __attribute__((preserve_access_index));

struct bpf_lru_list {
	unsigned int counts[2]; /* active and inactive elements */
} __attribute__((preserve_access_index));

struct bpf_lru {
	struct bpf_lru_list *percpu_lru;
} __attribute__((preserve_access_index));

struct bpf_htab {
	struct bpf_lru lru;
} __attribute__((preserve_access_index));

/* Set before loading: the highest number of a CPU, plus 1. */
const volatile __u32 cpus = 1;

/* What a CPU adds to the address of per-CPU memory; 0: not known. */
volatile __u64 offsets[CPUS_LIMIT];

/* The result. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32[CPUS_LIMIT]);
} counts SEC(".maps");

/* Per-CPU memory whose address is known in both forms. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} variable SEC(".maps");

/* Through the memory of a map, the verifier takes a pointer for a number. */
static __always_inline __u64 number(__u64 *memory, void *pointer)
{
	*(void *volatile *)memory = pointer;
	return *(volatile __u64 *)memory;
}

static __always_inline int note_offset(__u32 cpu)
{
	__u64 address = 0, *here;
	struct bpf_array *array;
	__u32 first = 0;

	here = bpf_map_lookup_elem(&variable, &first);
	if (!here)
		return -1;
	array = (void *)number(here, &variable);
	if (bpf_core_read(&address, sizeof(address), &array->pptrs) || !address)
		return -1;
	offsets[cpu] = number(here, here) - address;
	return 0;
}

/* The arguments are the map's descriptor and ID. Returns the current CPU, or UNKNOWN. */
SEC("raw_tp/none")
int count_lists(struct bpf_raw_tracepoint_args *ctx)
{
	struct bpf_map *map = map_of(ctx->args[0]);
	__u32 first = 0, cpu, *result;
	__u64 here = bpf_get_smp_processor_id();
	char *lists;

	barrier_var(here);
	result = bpf_map_lookup_elem(&counts, &first);
	if (!result || here >= CPUS_LIMIT || note_offset(here) || BPF_CORE_READ(map, id) != ctx->args[1])
		return UNKNOWN;
	lists = (void *)BPF_CORE_READ((struct bpf_htab *)map, lru.percpu_lru);
	for (cpu = 0; cpu < CPUS_LIMIT && cpu < cpus; cpu++) {
		__u64 offset = offsets[cpu];
		struct bpf_lru_list *list = (void *)(lists + offset);
		__u32 both[2];

		result[cpu] = offset && !bpf_core_read(both, sizeof(both), &list->counts) ? both[0] + both[1] : UNKNOWN;
	}
	return here;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
