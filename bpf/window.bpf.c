// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Adds to the counters in the elements of one map, and reads what they were just
 * before, and since when programs have counted. Programs may add and begin again
 * while this program runs.
 *
 * operations.h says how the program is run. It only looks up, so no hook of ours
 * sees it.
 */

#include "operations.h"

/* Settings, as in bpf/inplace.bpf.c. */
const volatile __u32 key_room = 8;
const volatile __u32 lock_at = NO_LOCK;
const volatile __u32 percpu = 0; /* an operation is about the value of one CPU (Linux 5.19) */
const volatile __u32 since_at = 0; /* where the value says since when it counts */
const volatile __u32 since_bytes = 8; /* 4 or 8 */
const volatile __u32 counters = 1;
const volatile __u32 counter_at[COUNTERS_LIMIT];    /* where each counter begins */
const volatile __u32 counter_bytes[COUNTERS_LIMIT]; /* 4 or 8 */

/*
 * An operation. After the head come the key and two numbers for each counter: what
 * to add, and what the counter was before.
 */
struct head {
	__u32 result;
	__u32 cpu; /* whose value to take, in a per-CPU map */
	__u64 since; /* in: unless 0, add only to this window. Out: the window that was found */
};

enum result {
	RESULT_ABSENT = 1, /* the map has no such key */
	RESULT_DONE = 2,
};

SEC("cgroup_skb/ingress")
int add_in_window(struct __sk_buff *packet)
{
	struct head *op = next_operation();
	char *key, *element;
	__u64 *numbers, only, mask;
	__u32 i;

	if (!op)
		return 1;
	key = (char *)(op + 1);
	numbers = (__u64 *)(key + key_room);
	if (percpu)
		element = bpf_map_lookup_percpu_elem(&target, key, op->cpu);
	else
		element = bpf_map_lookup_elem(&target, key);
	if (!element) {
		op->result = RESULT_ABSENT;
		return 1;
	}
	only = op->since;
	if (lock_at != NO_LOCK)
		bpf_spin_lock((struct bpf_spin_lock *)(element + lock_at));
	if (since_bytes == 8)
		op->since = *(volatile __u64 *)(element + since_at);
	else
		op->since = *(volatile __u32 *)(element + since_at);
	mask = only && only != op->since ? 0 : ~0ULL;
	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		__u64 add = numbers[2 * i] & mask;
		char *counter = element + counter_at[i];

		if (counter_bytes[i] == 8) {
			numbers[2 * i + 1] = *(volatile __u64 *)counter;
			if (add)
				__sync_fetch_and_add((__u64 *)counter, add);
		} else {
			numbers[2 * i + 1] = *(volatile __u32 *)counter;
			if ((__u32)add)
				__sync_fetch_and_add((__u32 *)counter, (__u32)add);
		}
	}
	if (lock_at != NO_LOCK)
		bpf_spin_unlock((struct bpf_spin_lock *)(element + lock_at));
	op->result = RESULT_DONE;
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
