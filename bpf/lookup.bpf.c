// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Looks up many keys of one hash map in one system call. The kernel's own batch
 * reads a map in its order, and takes no keys. operations.h says how it is run.
 *
 * Not for LRU maps: a program's lookup marks the element as used. The verifier
 * refuses values with a lock, a timer or a pointer of the kernel.
 */

#include "operations.h"

/* Settings, as in bpf/inplace.bpf.c. */
const volatile __u32 key_room = 8;
const volatile __u32 value_bytes = 8;

/* An operation is its result in 8 bytes, the key, and room for the value. */
enum result {
	RESULT_ABSENT = 1,
	RESULT_FOUND = 2,
};

SEC("cgroup_skb/ingress")
int look_up(struct __sk_buff *packet)
{
	__u64 *result = next_operation();
	char *key, *value, *element;
	__u32 at;

	if (!result)
		return 1;
	key = (char *)(result + 1);
	value = key + key_room;
	element = bpf_map_lookup_elem(&target, key);
	*result = element ? RESULT_FOUND : RESULT_ABSENT;
	if (!element)
		return 1;
	/* The widest loads that fit, so that no aligned number is read in halves. */
	for (at = 0; at < VALUE_LIMIT && at + 8 <= value_bytes; at += 8) {
		barrier_var(at); /* as in bpf/inplace.bpf.c */
		*(__u64 *)(value + at) = *(__u64 *)(element + at);
	}
	if (value_bytes & 4)
		*(__u32 *)(value + (value_bytes & ~7)) = *(__u32 *)(element + (value_bytes & ~7));
	if (value_bytes & 2)
		*(__u16 *)(value + (value_bytes & ~3)) = *(__u16 *)(element + (value_bytes & ~3));
	if (value_bytes & 1)
		value[value_bytes & ~1] = element[value_bytes & ~1];
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
