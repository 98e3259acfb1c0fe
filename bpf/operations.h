/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * What the programs have in common that carry out operations on the elements of one
 * map: inplace, lookup, tally, timers and window.
 *
 * User space puts operations into ops and runs the program once for each
 * (BPF_PROG_TEST_RUN with repeat). Between two runs the kernel may reschedule.
 * The program is never attached. It has the type cgroup_skb because that one
 * needs no CAP_NET_ADMIN and may use maps with locks and timers.
 *
 * Each run holds rcu_read_lock. That keeps the element's memory, but a
 * preallocated map reuses the memory of a deleted element at once. See the
 * hazards of mapwatch.Op.
 */

#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>

/* The rest is ABI with mapwatch/operations.go. */

#define VALUE_LIMIT 1024   /* bytes of the longest value, for programs that go through all of it */
#define COUNTERS_LIMIT 16  /* the most counters of a value: mapwatch.CountersLimit */
#define NO_LOCK 0xffffffff /* where a value without a bpf_spin_lock has it */

/* A run takes the operation next, unless that is stop. */
volatile __u32 next;
volatile __u32 stop;

/* Each program says what an operation consists of. It begins with its result, which is not 0. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__uint(max_entries, 1); /* set before load */
	__uint(key_size, sizeof(__u32));
	__uint(value_size, 4 * sizeof(__u64)); /* set before load */
} ops SEC(".maps");

/* User space replaces it by the map that has the elements. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__uint(key_size, 8);
	__uint(value_size, 8);
} target SEC(".maps");

/* Returns the operation of this run, or NULL. */
static __always_inline void *next_operation(void)
{
	__u32 index = next;

	if (index == stop)
		return NULL;
	next = index + 1;
	return bpf_map_lookup_elem(&ops, &index);
}
