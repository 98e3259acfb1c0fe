// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Lists the elements of a hash map whose bpf_timer is not known to be stopped.
 *
 * A lookup by a program marks an element of an LRU map as used
 * (htab_lru_map_lookup_elem in kernel/bpf/hashtab.c), and bpf_for_each_map_elem does
 * not. So user space asks timers.bpf.c only about the elements of this list. No
 * helper reports whether a timer runs without stopping it, so the program reads the
 * kernel's hrtimer.
 *
 * One run (BPF_PROG_TEST_RUN) visits the whole map. The program has the type syscall
 * because the CPU goes on processing packets while such a program runs. The walk takes
 * no lock, and can miss elements beside one that is replaced at that moment.
 *
 * Since Linux 5.15, like timers.
 */

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

/* The fields of the kernel's structs that the program reads. */
struct hrtimer {
	__u8 state; /* HRTIMER_STATE_ENQUEUED, or 0 */
} __attribute__((preserve_access_index));

/* Newer kernels have this field in the place of state. */
struct hrtimer___queued {
	bool is_queued;
} __attribute__((preserve_access_index));

struct bpf_hrtimer {
	struct hrtimer timer;
} __attribute__((preserve_access_index));

#define KEY_LIMIT 512 /* bytes of the longest key that a program can look up */

/* Settings, as in bpf/inplace.bpf.c. */
const volatile __u32 key_bytes = 8;
const volatile __u32 timer_at = 0; /* where the value has its bpf_timer */

/* User space replaces it by the map that has the elements. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__uint(key_size, 8);
	__uint(value_size, 8);
} target SEC(".maps");

/* The list: a hash of each key. ABI with mapwatch/timers_armed.go. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__uint(max_entries, 1); /* set before load */
	__type(key, __u32);
	__type(value, __u64);
} hashes SEC(".maps");

volatile __u32 listed;
volatile __u32 missing_left; /* how many more elements without a timer a run may list */

/* A bpf_timer begins with the address of its bpf_hrtimer, or NULL before bpf_timer_init. */
static __always_inline bool is_left_out(const char *value)
{
	struct bpf_hrtimer *owner = NULL;
	struct hrtimer___queued *newer;
	struct hrtimer *timer;
	__u8 queued = 1;

	if (bpf_probe_read_kernel(&owner, sizeof(owner), value + timer_at))
		return false;
	if (!owner) {
		if (!missing_left)
			return true;
		missing_left--;
		return false;
	}
	timer = &owner->timer;
	newer = (void *)timer;
	if (bpf_core_field_exists(newer->is_queued))
		return !bpf_core_read(&queued, sizeof(queued), &newer->is_queued) && !queued;
	return !bpf_core_read(&queued, sizeof(queued), &timer->state) && !queued;
}

static long visit(void *map, const __u8 *key, const char *value, void *unused)
{
	__u64 hash = 0xcbf29ce484222325ULL, *place; /* FNV-1a */
	__u32 i, index = listed;

	if (is_left_out(value))
		return 0;
	place = bpf_map_lookup_elem(&hashes, &index);
	if (!place)
		return 1;
	for (i = 0; i < KEY_LIMIT && i < key_bytes; i++) {
		barrier_var(i); /* as in bpf/inplace.bpf.c */
		hash = (hash ^ key[i]) * 0x100000001b3ULL;
	}
	*place = hash;
	listed = index + 1;
	return 0;
}

/* Returns the length of the list. */
SEC("syscall")
int list_armed(void *unused)
{
	listed = 0;
	bpf_for_each_map_elem(&target, visit, NULL, 0);
	return listed;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
