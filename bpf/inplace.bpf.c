// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Writes elements of one map in place: through the pointer that a lookup gives,
 * as the programs do that own the map. Bytes that user space wants to keep are
 * not touched, so what a program writes into them at the same time is not lost.
 * No system call can do that: each one writes whole values, and in a per-CPU map
 * those of all CPUs.
 *
 * Some bytes are kept in part: a program counts in the upper bits of a number
 * whose lower bits are flags. These numbers are replaced by compare and swap.
 * Linux 5.12 has that for programs, so there are two programs that differ in
 * nothing else. operations.h says how they are run.
 */

#include <stdbool.h>

#include "operations.h"

/*
 * Settings. User space sets them before loading, so the verifier knows their
 * values. Sizes are in bytes; rooms are sizes rounded up to 8.
 */
const volatile __u32 key_room = 8;
const volatile __u32 value_room = 8;
const volatile __u32 value_bytes = 8;
const volatile __u32 lock_at = NO_LOCK; /* where the value has its bpf_spin_lock */
const volatile __u32 percpu = 0;	/* an operation writes the value of one CPU (Linux 5.19) */

/* Not 0 for bytes of the kernel, such as a lock, which programs may not access. */
const volatile __u8 sealed[VALUE_LIMIT] __attribute__((aligned(8)));

/*
 * An operation. After the head come the key, the value, and for each bit of the
 * value whether to keep what the element has there (1).
 */
struct head {
	__u32 result;
	__u32 cpu; /* whose value to write, in a per-CPU map */
};

enum result {
	RESULT_ABSENT = 1, /* the map has no such key */
	RESULT_WRITTEN = 2,
};

/*
 * Stores the piece of a value that begins at a byte and has the size of a type,
 * if all of it may be written. Otherwise the caller goes on with its halves.
 * Equal bytes are not stored, so that the cache line of an unchanged value
 * stays clean.
 */
#define STORE_WHOLE(type)                                                                          \
	if (at + sizeof(type) <= value_bytes && !*(const volatile type *)(sealed + at) &&          \
	    !*(type *)(keep + at)) {                                                               \
		if (*(type *)(to + at) != *(type *)(from + at))                                    \
			*(type *)(to + at) = *(type *)(from + at);                                 \
		return;                                                                            \
	}

/* Whether a byte is kept in part: two bits beside each other differ in it. */
#define IN_PART(kept) (((kept) ^ (kept) >> 1) & 0x7f7f7f7f7f7f7f7fULL)

/*
 * Stores a number some bytes of which are kept in part. A program that counts all
 * the time can make each swap fail. So after the first one, bits are cleared and
 * then set. Neither touches what is kept, but programs can see the step between.
 */
#define STORE_BITS(type)                                                                           \
	if (swaps && at + sizeof(type) <= value_bytes &&                                           \
	    !*(const volatile type *)(sealed + at) && IN_PART(*(type *)(keep + at))) {             \
		type kept = *(type *)(keep + at), wanted = *(type *)(from + at) & ~kept;           \
		type *number = (type *)(to + at), found = *number;                                 \
                                                                                                   \
		if (__sync_val_compare_and_swap(number, found, (found & kept) | wanted) != found) { \
			__sync_fetch_and_and(number, kept | wanted);                               \
			__sync_fetch_and_or(number, wanted);                                       \
		}                                                                                  \
		return;                                                                            \
	}

static __always_inline void store_1(char *to, const char *from, const char *keep, __u32 at)
{
	STORE_WHOLE(__u8)
	if (at < value_bytes && !sealed[at] && (__u8)keep[at] != 0xff)
		to[at] = (to[at] & keep[at]) | (from[at] & ~keep[at]);
}

static __always_inline void store_2(char *to, const char *from, const char *keep, __u32 at)
{
	STORE_WHOLE(__u16)
	store_1(to, from, keep, at);
	store_1(to, from, keep, at + 1);
}

static __always_inline void store_4(char *to, const char *from, const char *keep, __u32 at,
				    bool swaps)
{
	STORE_WHOLE(__u32)
	STORE_BITS(__u32)
	store_2(to, from, keep, at);
	store_2(to, from, keep, at + 2);
}

static __always_inline void store_8(char *to, const char *from, const char *keep, __u32 at,
				    bool swaps)
{
	STORE_WHOLE(__u64)
	STORE_BITS(__u64)
	store_4(to, from, keep, at, swaps);
	store_4(to, from, keep, at + 4, swaps);
}

static __always_inline int write_next(bool swaps)
{
	char *key, *value, *element;
	struct head *op = next_operation();
	__u32 at;

	if (!op)
		return 1;
	key = (char *)(op + 1);
	value = key + key_room;
	if (swaps && percpu)
		element = bpf_map_lookup_percpu_elem(&target, key, op->cpu);
	else
		element = bpf_map_lookup_elem(&target, key);
	if (!element) {
		op->result = RESULT_ABSENT;
		return 1;
	}
	if (lock_at != NO_LOCK)
		bpf_spin_lock((struct bpf_spin_lock *)(element + lock_at));
	for (at = 0; at < VALUE_LIMIT && at < value_bytes; at += 8) {
		barrier_var(at); /* else the compiler may count from -8, which Linux 7.3 refuses */
		store_8(element, value, value + value_room, at, swaps);
	}
	if (lock_at != NO_LOCK)
		bpf_spin_unlock((struct bpf_spin_lock *)(element + lock_at));
	op->result = RESULT_WRITTEN;
	return 1;
}

SEC("cgroup_skb/ingress")
int write_in_place(struct __sk_buff *packet)
{
	return write_next(true);
}

/* Before Linux 5.12. A change of a program in a byte that is kept in part can get lost. */
SEC("cgroup_skb/ingress")
int write_in_place_5_10(struct __sk_buff *packet)
{
	return write_next(false);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
