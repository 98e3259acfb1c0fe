// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Adds what other hosts have counted to the counters in the elements of one map,
 * and reads what the programs of this host have added to them.
 *
 * The tally says of each element how much of the counters is from other hosts.
 * One run changes both, and nothing can end a program in the middle of a run. So
 * the tally is right whenever the agent is killed. The rest of a counter is what
 * this host's programs have added. They may go on adding while this program runs.
 *
 * operations.h says how the program is run. It only looks up, so no hook of ours
 * sees it.
 */

#include "operations.h"

/* Settings, as in bpf/inplace.bpf.c. */
const volatile __u32 key_room = 8;
const volatile __u32 lock_at = NO_LOCK;
const volatile __u32 counters = 1;
const volatile __u32 cpus = 0; /* in a per-CPU map: how many values an element has (Linux 5.19) */
const volatile __u32 counter_at[COUNTERS_LIMIT];    /* where each counter begins */
const volatile __u32 counter_bytes[COUNTERS_LIMIT]; /* 4 or 8 */

/*
 * An operation has a result, the key, and for each counter two numbers:
 * what other hosts have added, and what this host's programs had added to an
 * earlier element of the key. The program replaces the latter by what they have
 * added to the key until now.
 */
enum result {
	RESULT_ABSENT = 1,   /* the map has no such key */
	RESULT_NO_NOTE = 2, /* the tally has none about it */
	RESULT_DONE = 3,
};

/*
 * Each note says whether the element has got anything yet (__u64), and how much of
 * each counter is from other hosts. User space replaces the map by a pinned one.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1); /* set before load */
	__uint(key_size, 8);    /* set before load */
	__uint(value_size, 2 * sizeof(__u64)); /* set before load */
} tally SEC(".maps");

/* The limit is for the verifier: no kernel has more. */
#define CPUS_LIMIT 8192

/* Adds the counters of an element, or of one CPU's value of it, to the numbers. */
static __always_inline void add_counters(__u64 *numbers, const char *element)
{
	__u32 i;

	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		const char *counter = element + counter_at[i];
		__u64 *own = &numbers[2 * i + 1];

		if (counter_bytes[i] == 8)
			*own += *(const volatile __u64 *)counter;
		else
			*own = (__u32)(*own + *(const volatile __u32 *)counter);
	}
}

/*
 * In a per-CPU map, what other hosts have added goes into the value of the CPU that
 * this program runs on. So programs that cannot be preempted may add there without
 * an atomic operation: one that interrupts this program has ended before it goes on.
 */
SEC("cgroup_skb/ingress")
int exchange(struct __sk_buff *packet)
{
	char *op = next_operation(), *key, *element, *value;
	__u64 *numbers, *note;
	__u32 i, cpu;

	if (!op)
		return 1;
	key = op + sizeof(__u64);
	numbers = (__u64 *)(key + key_room);
	element = bpf_map_lookup_elem(&target, key);
	if (!element) {
		*(__u64 *)op = RESULT_ABSENT;
		return 1;
	}
	note = bpf_map_lookup_elem(&tally, key);
	if (!note) {
		*(__u64 *)op = RESULT_NO_NOTE;
		return 1;
	}
	if (lock_at != NO_LOCK)
		bpf_spin_lock((struct bpf_spin_lock *)(element + lock_at));
	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		__u64 others = numbers[2 * i], *own = &numbers[2 * i + 1], add;
		char *counter = element + counter_at[i];

		add = note[0] ? others - note[1 + i] : others + *own;
		note[1 + i] = others;
		if (counter_bytes[i] == 8 && add)
			__sync_fetch_and_add((__u64 *)counter, add);
		else if (counter_bytes[i] == 4 && (__u32)add)
			__sync_fetch_and_add((__u32 *)counter, (__u32)add);
		*own = -others;
	}
	note[0] = 1;
	if (!cpus)
		add_counters(numbers, element);
	for (cpu = 0; cpu < CPUS_LIMIT && cpu < cpus; cpu++) {
		value = bpf_map_lookup_percpu_elem(&target, key, cpu);
		if (value)
			add_counters(numbers, value);
	}
	if (lock_at != NO_LOCK)
		bpf_spin_unlock((struct bpf_spin_lock *)(element + lock_at));
	*(__u64 *)op = RESULT_DONE;
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
