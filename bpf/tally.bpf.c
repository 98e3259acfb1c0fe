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
 * HAZARD: in a per-CPU map, a program resets a counter between this program's read and its
 * subtraction of another host's reset. The counter is then below zero, and looks very large.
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

enum result {
	RESULT_ABSENT = 1,   /* the map has no such key */
	RESULT_NO_NOTE = 2,  /* the tally has none about it */
	RESULT_DONE = 3,
	RESULT_MISMATCH = 4, /* the element is not as expected, and nothing was changed */
};

enum flag {
	FLAG_CHECK = 1,     /* the element must have the mark, and no rising counter may have fallen */
	FLAG_FOUND = 2,     /* user space has seen a mismatch, and says what the counters had then */
	FLAG_READ_ONLY = 4, /* only the note may change */
};

/* An operation has a head, the key, and numbers for each counter. See mapwatch.TallyOp. */
struct head {
	__u64 result;
	__u32 mark;   /* after a mismatch: that of the note */
	__u16 rising; /* a bit for each counter */
	__u16 flags;
};

struct numbers {
	__u64 others; /* after a mismatch: that of the note */
	__u64 own;
	__u64 found;
	__u64 now; /* 0 before the run, and then what the counter had */
};

_Static_assert(sizeof(struct head) == 16 && sizeof(struct numbers) == 32, "ABI with tally.go");

/*
 * Each note has the element's mark (__u64), which is 0 until the element has got anything,
 * and how much of each counter is from other hosts. User space replaces the map by a pinned one.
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

/* Cuts a number to the size of counter i. */
static __always_inline __u64 fit(__u64 number, __u32 i)
{
	return counter_bytes[i] == 8 ? number : (__u32)number;
}

/* Adds the counters of an element, or of one CPU's value of it, to the numbers. */
static __always_inline void read_counters(struct numbers *numbers, const char *element)
{
	__u32 i;

	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		const char *counter = element + counter_at[i];

		if (counter_bytes[i] == 8)
			numbers[i].now += *(const volatile __u64 *)counter;
		else
			numbers[i].now = (__u32)(numbers[i].now + *(const volatile __u32 *)counter);
	}
}

/*
 * Returns all ones if counter i is a rising one and below least, and otherwise 0. It has no
 * branch, because the verifier would follow each combination of the counters' branches.
 */
static __always_inline __u64 has_fallen(const struct head *head, __u32 i, __u64 now, __u64 least)
{
	__u64 borrow = ((~now & least) | (~(now ^ least) & (now - least))) >> 63;

	borrow &= head->rising >> i;
	asm volatile("" : "+r"(borrow));
	return -borrow;
}

/* Adds to counter i of an element. */
static __always_inline void add_to(char *element, __u32 i, __u64 add)
{
	if (counter_bytes[i] == 8)
		__sync_fetch_and_add((__u64 *)(element + counter_at[i]), add);
	else
		__sync_fetch_and_add((__u32 *)(element + counter_at[i]), (__u32)add);
}

/* Overwrites counter i of an element. */
static __always_inline void store_to(char *element, __u32 i, __u64 number)
{
	if (counter_bytes[i] == 8)
		*(volatile __u64 *)(element + counter_at[i]) = number;
	else
		*(volatile __u32 *)(element + counter_at[i]) = number;
}

/* Carries out an operation on an element whose counters were just read. */
static __always_inline enum result carry_out(struct head *head, struct numbers *numbers,
					     char *element, __u64 *note)
{
	__u64 fallen = 0;
	__u32 i;

	/* found becomes the number that user space believes the counter to have. */
	if (!(head->flags & FLAG_FOUND) && note[0]) {
		for (i = 0; i < COUNTERS_LIMIT && i < counters; i++)
			numbers[i].found = fit(note[1 + i] + numbers[i].own, i);
	}
	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		struct numbers *n = &numbers[i];
		__u64 fell = has_fallen(head, i, n->now, n->found);

		/* A subtraction must not take a counter below zero that was reset meanwhile. */
		n->found += fell & (n->now - n->found);
		fallen |= fell;
	}
	if ((head->flags & FLAG_CHECK) && (fallen || note[0] != head->mark)) {
		head->mark = note[0];
		for (i = 0; i < COUNTERS_LIMIT && i < counters; i++)
			numbers[i].others = note[1 + i];
		return RESULT_MISMATCH;
	}
	if (head->flags & FLAG_READ_ONLY) {
		for (i = 0; i < COUNTERS_LIMIT && i < counters; i++)
			numbers[i].others = numbers[i].found - numbers[i].own;
	}
	for (i = 0; i < COUNTERS_LIMIT && i < counters; i++) {
		struct numbers *n = &numbers[i];
		__u64 add = fit(n->others + n->own - n->found, i), next = fit(n->now + add, i);

		/* A store may lose an addition, but a subtraction could follow a program's reset. */
		if (!cpus && has_fallen(head, i, next, n->now))
			store_to(element, i, next);
		else if (add)
			add_to(element, i, add);
		note[1 + i] = n->others;
		n->own = fit(n->own + n->now - n->found, i);
	}
	note[0] = head->mark;
	return RESULT_DONE;
}

/*
 * In a per-CPU map, what other hosts have added goes into the value of the CPU that
 * this program runs on. So programs that cannot be preempted may add there without
 * an atomic operation: one that interrupts this program has ended before it goes on.
 */
SEC("cgroup_skb/ingress")
int exchange(struct __sk_buff *packet)
{
	struct head *head = next_operation();
	char *key, *element, *value;
	struct numbers *numbers;
	__u64 *note;
	__u32 i, cpu;

	if (!head)
		return 1;
	key = (char *)(head + 1);
	numbers = (struct numbers *)(key + key_room);
	element = bpf_map_lookup_elem(&target, key);
	if (!element) {
		head->result = RESULT_ABSENT;
		return 1;
	}
	note = bpf_map_lookup_elem(&tally, key);
	if (!note && !(head->flags & FLAG_CHECK)) {
		head->result = RESULT_NO_NOTE;
		return 1;
	}
	if (lock_at != NO_LOCK)
		bpf_spin_lock((struct bpf_spin_lock *)(element + lock_at));
	if (!cpus)
		read_counters(numbers, element);
	for (cpu = 0; cpu < CPUS_LIMIT && cpu < cpus; cpu++) {
		value = bpf_map_lookup_percpu_elem(&target, key, cpu);
		if (value)
			read_counters(numbers, value);
	}
	if (note) {
		head->result = carry_out(head, numbers, element, note);
	} else {
		head->mark = 0;
		for (i = 0; i < COUNTERS_LIMIT && i < counters; i++)
			numbers[i].others = 0;
		head->result = RESULT_MISMATCH;
	}
	if (lock_at != NO_LOCK)
		bpf_spin_unlock((struct bpf_spin_lock *)(element + lock_at));
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
