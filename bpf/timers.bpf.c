// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Starts and stops the bpf_timer in elements of one map that user space has written.
 * Their program gives an element a timer when it inserts it, so these have none, and
 * would stay forever.
 *
 * A stopped timer has a callback, so the program can start it. That it runs then shows
 * that a packet has come, also if nothing else in the element does.
 *
 * The program may start the timer anew with each packet, or leave it alone and look
 * at the element when the timer fires. So the callback deletes an element only if
 * nothing in it has changed for idle_ns, and no program has started its timer anew.
 *
 * A timer keeps this program, and the program keeps its maps. So all of that goes on
 * when the process ends that loaded it, as long as the map is pinned or open.
 *
 * operations.h says how the program is run.
 */

#include <linux/errno.h>
#include <linux/time.h>

#include "operations.h"

/* Settings, as in bpf/inplace.bpf.c. */
const volatile __u32 value_bytes = 8;
const volatile __u32 timer_at = 0; /* where the value has its bpf_timer */
const volatile __u64 idle_ns = 1;

/* Not 0 for words of the kernel, such as the timer itself, which programs may not access. */
const volatile __u8 sealed[VALUE_LIMIT / 4];

enum command {
	START,	 /* unless the element has a timer */
	RESTART, /* with this program's callback, whatever it had */
	STOP,
	ASK, /* whether the timer runs; if so, RESTART, else STOP */
};

/* An operation. After the head comes the key. */
struct head {
	__u8 done;
	__u8 command;
	__u8 ran; /* when it was stopped */
	__u8 unused;
	__s32 error; /* of the kernel, negative */
};

/* What an element held when its timer last fired, and since when. */
struct note {
	__u64 content;
	__u64 since_ns;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1); /* set before load */
	__uint(key_size, 8);	/* set before load */
	__uint(value_size, sizeof(struct note));
} notes SEC(".maps");

/* Returns a hash of a value. Values with a timer consist of whole words. */
static __always_inline __u64 content_of(const char *value)
{
	__u64 hash = 0;
	__u32 i;

	for (i = 0; i < VALUE_LIMIT / 4 && i < value_bytes / 4; i++) {
		barrier_var(i); /* as in bpf/inplace.bpf.c */
		if (!sealed[i])
			hash = (hash ^ *(const volatile __u32 *)(value + 4 * i)) * 0x9e3779b97f4a7c15ULL;
	}
	return hash;
}

static int fired(void *map, void *key, char *value)
{
	struct note now = {content_of(value), bpf_ktime_get_ns()}, *last;
	__u64 idle = 0;

	last = bpf_map_lookup_elem(&notes, key);
	if (last && last->content == now.content)
		idle = now.since_ns - last->since_ns;
	else
		bpf_map_update_elem(&notes, key, &now, BPF_ANY); /* if it fails, the element stays for longer */
	if (idle < idle_ns) {
		bpf_timer_start((struct bpf_timer *)(value + timer_at), idle_ns - idle, 0);
		return 0;
	}
	bpf_map_delete_elem(&notes, key);
	bpf_map_delete_elem(map, key);
	return 0;
}

static __always_inline long command_timer(struct head *op, const void *key, struct bpf_timer *timer)
{
	long error = bpf_timer_init(timer, &target, CLOCK_MONOTONIC);

	if (error == -EBUSY && op->command != START) {
		error = bpf_timer_cancel(timer); /* it drops the callback, too */
		op->ran = error == 1;
	}
	if (error < 0)
		return error;
	bpf_timer_set_callback(timer, fired);
	if (op->command == ASK && !op->ran)
		return 0;
	bpf_map_delete_elem(&notes, key);
	if (op->command == STOP)
		return 0;
	return bpf_timer_start(timer, 0, 0); /* the callback takes the first note */
}

SEC("cgroup_skb/ingress")
int set_timer(struct __sk_buff *packet)
{
	struct head *op = next_operation();
	char *element;

	if (!op)
		return 1;
	op->done = 1;
	element = bpf_map_lookup_elem(&target, op + 1);
	op->error = element ? command_timer(op, op + 1, (struct bpf_timer *)(element + timer_at)) : -ENOENT;
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
