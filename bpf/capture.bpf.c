// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Captures changes of BPF maps of the types hash, lru_hash, array, lpm_trie and
 * rhash, and of the per-CPU types of the first three.
 *
 * Seen: every change that goes through the map_ops functions of such a map
 * (kernel/bpf/hashtab.c, arraymap.c and lpm_trie.c). These are updates and
 * deletes by system calls, single and batch, and by BPF programs in any
 * context; lookup_and_delete, where the batch call names no keys; and evictions
 * of an LRU map.
 *
 * Missed: stores through a looked-up value pointer, atomic adds,
 * bpf_for_each_map_elem callbacks, stores through mmap, and some calls that the
 * recursion guard skips (see below). Only a scan finds them.
 *
 * In a per-CPU map, a program updates the value of its own CPU, which is in the
 * record, and a system call those of all CPUs, of which the first is.
 *
 * User space loads one of two programs for an update. fexit runs after the
 * operation and knows its result. fentry runs before it and only says which key
 * may change. A delete always has fexit: on an LRU map, a missing key without a
 * delete was evicted. Each of these programs has a catcher.
 *
 * The recursion guard: the kernel skips a program that is already running on
 * the CPU, in a task that was preempted or interrupted there, and counts that
 * (recursion_misses, Linux 5.12). The catcher is a second program on the same
 * function, with a guard of its own. The first program marks itself as busy. A
 * catcher that finds this mark does the work instead, and counts that. So the
 * number of missed calls is that of skipped calls minus that of caught ones.
 *
 * The catcher must run before the first program. The kernel runs the program
 * that was attached last before the others (hlist_add_head in
 * __bpf_trampoline_link_prog, kernel/bpf/trampoline.c), so user space attaches
 * the first program first. The first program may still run after its catcher,
 * if the other run ended between the two. It then finds that this call was
 * caught and takes that back.
 *
 * Before Linux 5.12 there is neither a guard nor a catcher. A first program
 * that finds another one busy uses the second scratch, and counts an overrun if
 * that is in use as well.
 *
 * This file decides which calls get a record. capture_writer.h tells who made a
 * call, and capture_record.h writes the record. drive.bpf.c includes this file.
 */

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_tracing.h>

#include "capture_record.h"
#include "capture_writer.h"

/*
 * This value in watched is no slot. It marks a map that only the agent writes,
 * so that the programs learn its process. ABI with mapwatch/internal/capture/writer.go.
 */
#define SLOT_OWN 0xffffffff

/* ABI with mapwatch/internal/capture/capture.go. */
struct counts {
	__u64 captured;
	__u64 own;
	__u64 failed;
	__u64 dropped;
	__u64 caught; /* part of captured */
};

_Static_assert(sizeof(struct counts) == 40, "struct counts is an ABI");

/* The fields of the kernel's structs that the program for evictions reads. */
struct bpf_htab {
	struct bpf_map map;
} __attribute__((preserve_access_index));

struct bpf_lru_node {
	__u32 hash;
} __attribute__((preserve_access_index));

struct htab_elem {
	struct bpf_lru_node lru_node;
	char key[];
} __attribute__((preserve_access_index));

/*
 * The arguments and results of the most frequent calls, as a trampoline passes
 * them. With BPF_PROG, a program would load and save them all before it knows
 * whether it needs any. Only fexit has ret.
 *
 * The functions return int up to 6.3 and long from 6.4. For an int, the upper
 * half of the register is undefined, so the result is always read as int.
 */
struct update_call {
	struct bpf_map *map;
	void *key;
	void *value;
	__u64 flags;
	__u64 ret;
};

struct delete_call {
	struct bpf_map *map;
	void *key;
	__u64 ret;
};

/* A setting: not 0 if the kernel has no recursion guard. */
const volatile __u32 nests = 0;

/*
 * The watched maps by the low bits of their ID: ID << 32 | slot, or 0 if there
 * is none with these bits. So one load decides about nearly all maps of the
 * host. Of watched maps that share a place, it has one; watched has all.
 */
#define PLACES 4096
volatile __u64 places[PLACES];

/*
 * Runs of catchers that found the first program busy, by hook. Like
 * recursion_misses, they are counted for all maps, watched or not.
 */
volatile __u64 caught_runs[HOOKS];

/*
 * Calls that a catcher has recorded, by their context. The context lies on the
 * stack of the call, so no two calls in progress have the same one. If a later
 * call has the same context, its own catcher clears the place first. Two calls
 * in progress share a place only if two catchers were interrupted; one record
 * then comes twice.
 */
#define CAUGHT_PLACES 1024
volatile __u64 caught_calls[CAUGHT_PLACES];

/* Map ID to slot. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1); /* set before load */
	__type(key, __u32);
	__type(value, __u32);
} watched SEC(".maps");

/* By slot. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1); /* set before load */
	__type(key, __u32);
	__type(value, struct counts);
} counters SEC(".maps");

/*
 * Which scratch of a hook is in use on this CPU: the first, the second.
 * overruns counts runs that found none. Like recursion_misses, they are counted
 * for all maps, watched or not. ABI with mapwatch/internal/capture/capture.go.
 */
struct busy {
	__u32 first;
	__u32 second;
	__u64 overruns;
};

_Static_assert(sizeof(struct busy) == 16, "struct busy is an ABI");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, HOOKS);
	__type(key, __u32);
	__type(value, struct busy);
} busy SEC(".maps");

/* Atomic, because an interrupt may count between a plain load and store. */
static __always_inline void count(__u64 *counter)
{
	__sync_fetch_and_add(counter, 1);
}

/* Finds the slot of a map. Returns false if it is not watched. */
static __always_inline bool find_slot(__u32 id, __u32 *slot)
{
	__u64 place = places[id % PLACES];
	__u32 *found;

	if (place >> 32 == id) {
		*slot = place;
		return true;
	}
	found = bpf_map_lookup_elem(&watched, &id);
	if (!found)
		return false;
	*slot = *found;
	return true;
}

/*
 * Records or counts a change if its map is watched. place is the scratch to
 * use.
 */
static __always_inline void account(const struct change *change, __u32 place)
{
	struct counts *counts;
	__u64 pid_tgid;
	__u32 slot;

	if (!find_slot(change->map_id, &slot))
		return;
	if (slot == SLOT_OWN) {
		learn_own();
		return;
	}
	counts = bpf_map_lookup_elem(&counters, &slot);
	if (!counts)
		return;
	pid_tgid = bpf_get_current_pid_tgid();
	/* An eviction is recorded even if our own insert caused it. */
	if (change->kind != KIND_EVICTED && is_own(pid_tgid)) {
		count(&counts->own);
	} else if (change->failed) {
		count(&counts->failed);
	} else if (submit(change, slot, place, pid_tgid)) {
		count(&counts->captured);
		if (change->catcher)
			count(&counts->caught);
	} else {
		count(&counts->dropped);
	}
}

/* Handles a change of a map that may be watched. */
static __always_inline int handle(const struct change *change)
{
	__u32 hook = change->hook, place = 2 * hook, *in_use = NULL;
	struct busy *using = bpf_map_lookup_elem(&busy, &hook);

	if (!using)
		return 0;
	if (change->catcher) {
		place++;
	} else if (!using->first) {
		in_use = &using->first;
	} else if (nests && !using->second) {
		in_use = &using->second;
		place++;
	} else {
		count(&using->overruns);
		return 0;
	}
	if (in_use)
		*in_use = 1;
	barrier();
	account(change, place);
	barrier();
	if (in_use)
		*in_use = 0;
	return 0;
}

/*
 * handle is most of the code, so programs call it through one of the next two
 * functions. A program then saves no registers for a map that is not watched.
 */
static __attribute__((noinline)) int changed(const struct change *change)
{
	return handle(change);
}

/*
 * changed for the most frequent case, an update that the first program sees. The
 * compiler leaves out what only the other cases need.
 */
static __attribute__((noinline)) int updated(const struct update_call *call, __u32 hook, __u32 id)
{
	return handle(&(struct change){
		.map = call->map,
		.key = call->key,
		.value = call->value,
		.map_id = id,
		.hook = hook,
		.kind = KIND_UPDATED,
		.failed = (int)call->ret,
	});
}

static __always_inline bool may_be_watched(__u32 id)
{
	return places[id % PLACES];
}

static __always_inline volatile __u64 *caught_place(void *ctx)
{
	/*
	 * Multiplicative hash, because stacks lie at multiples of a large power
	 * of two.
	 */
	return &caught_calls[((__u32)(long)ctx * 2654435761u >> 22) % CAUGHT_PLACES];
}

/* Whether a first program has to handle this call. The map may be unwatched. */
static __always_inline bool first(void *ctx, __u32 hook)
{
	volatile __u64 *caught = caught_place(ctx);

	if (*caught != (__u64)ctx)
		return true;
	*caught = 0;
	__sync_fetch_and_add((__u64 *)&caught_runs[hook], -1);
	return false;
}

/* Whether a catcher has to handle this call. */
static __always_inline bool catcher(void *ctx, __u32 hook)
{
	__u32 key = hook;
	struct busy *using = bpf_map_lookup_elem(&busy, &key);
	volatile __u64 *caught = caught_place(ctx);

	if (!using || !using->first) {
		if (*caught == (__u64)ctx)
			*caught = 0;
		return false;
	}
	*caught = (__u64)ctx;
	count((__u64 *)&caught_runs[hook]);
	return true;
}

static __always_inline int saw(struct bpf_map *map, __u32 hook, bool is_catcher, __u32 kind,
			       void *key, void *value, bool failed)
{
	struct change change;
	__u32 id = map->id;

	if (!may_be_watched(id))
		return 0;
	change = (struct change){
		.map = map,
		.key = key,
		.value = value,
		.map_id = id,
		.hook = hook,
		.kind = kind,
		.failed = failed,
		.catcher = is_catcher,
	};
	return changed(&change);
}

static __always_inline int saw_update(const struct update_call *call, __u32 hook, bool is_catcher)
{
	__u32 id;

	if (is_catcher)
		return saw(call->map, hook, true, KIND_UPDATED, call->key, call->value,
			   (int)call->ret);
	id = call->map->id;
	return may_be_watched(id) ? updated(call, hook, id) : 0;
}

/*
 * The programs of one function. HOOK is its number. name begins the names of
 * the programs: NAME_fexit, NAME_fexit_catcher and, for updates, NAME_fentry
 * and NAME_fentry_catcher.
 */
#define UPDATE_PROGRAM(program, section, turn, HOOK, is_catcher)                                   \
	SEC(section)                                                                               \
	int program(struct update_call *call)                                                      \
	{                                                                                          \
		if (!turn(call, HOOK))                                                             \
			return 0;                                                                  \
		return saw_update(call, HOOK, is_catcher);                                         \
	}

#define DELETE_PROGRAM(program, section, turn, HOOK, is_catcher)                                   \
	SEC(section)                                                                               \
	int program(struct delete_call *call)                                                      \
	{                                                                                          \
		if (!turn(call, HOOK))                                                             \
			return 0;                                                                  \
		return saw(call->map, HOOK, is_catcher, KIND_DELETED, call->key, NULL,             \
			   (int)call->ret);                                                        \
	}

#define TOUCH_PROGRAM(program, section, turn, HOOK, is_catcher)                                    \
	SEC(section)                                                                               \
	int program(struct update_call *call)                                                      \
	{                                                                                          \
		if (!turn(call, HOOK))                                                             \
			return 0;                                                                  \
		return saw(call->map, HOOK, is_catcher, KIND_TOUCHED, call->key, NULL, false);     \
	}

#define UPDATE_HOOK(name, HOOK, function)                                                          \
	UPDATE_PROGRAM(name##_fexit, "fexit/" function, first, HOOK, false)                        \
	UPDATE_PROGRAM(name##_fexit_catcher, "fexit/" function, catcher, HOOK, true)               \
	TOUCH_PROGRAM(name##_fentry, "fentry/" function, first, HOOK, false)                       \
	TOUCH_PROGRAM(name##_fentry_catcher, "fentry/" function, catcher, HOOK, true)

#define DELETE_HOOK(name, HOOK, function)                                                          \
	DELETE_PROGRAM(name##_fexit, "fexit/" function, first, HOOK, false)                        \
	DELETE_PROGRAM(name##_fexit_catcher, "fexit/" function, catcher, HOOK, true)

UPDATE_HOOK(hash_update, HOOK_HASH_UPDATE, "htab_map_update_elem")
DELETE_HOOK(hash_delete, HOOK_HASH_DELETE, "htab_map_delete_elem")
UPDATE_HOOK(lru_update, HOOK_LRU_UPDATE, "htab_lru_map_update_elem")
DELETE_HOOK(lru_delete, HOOK_LRU_DELETE, "htab_lru_map_delete_elem")
UPDATE_HOOK(array_update, HOOK_ARRAY_UPDATE, "array_map_update_elem")
UPDATE_HOOK(lpm_update, HOOK_LPM_UPDATE, "trie_update_elem")
DELETE_HOOK(lpm_delete, HOOK_LPM_DELETE, "trie_delete_elem")
UPDATE_HOOK(rhash_update, HOOK_RHASH_UPDATE, "rhtab_map_update_elem")
DELETE_HOOK(rhash_delete, HOOK_RHASH_DELETE, "rhtab_map_delete_elem")

/* Updates by system calls; the functions for those by programs follow. */
UPDATE_HOOK(percpu_hash_write, HOOK_PERCPU_HASH_WRITE, "bpf_percpu_hash_update")
UPDATE_HOOK(percpu_array_write, HOOK_PERCPU_ARRAY_WRITE, "bpf_percpu_array_update")
UPDATE_HOOK(percpu_hash_update, HOOK_PERCPU_HASH_UPDATE, "htab_percpu_map_update_elem")
UPDATE_HOOK(percpu_lru_update, HOOK_PERCPU_LRU_UPDATE, "htab_lru_percpu_map_update_elem")

/* For all types of hash maps but rhash. */
#define LOOKUP_AND_DELETE_PROGRAM(program, turn, is_catcher)                                       \
	SEC("fexit/__htab_map_lookup_and_delete_elem")                                             \
	int BPF_PROG(program, struct bpf_map *map, void *key, void *value, __u64 is_lru_map,       \
		     __u64 is_percpu, __u64 flags, int ret)                                        \
	{                                                                                          \
		if (!turn(ctx, HOOK_LOOKUP_AND_DELETE))                                            \
			return 0;                                                                  \
		return saw(map, HOOK_LOOKUP_AND_DELETE, is_catcher, KIND_DELETED, key, NULL, ret); \
	}

LOOKUP_AND_DELETE_PROGRAM(lookup_and_delete_fexit, first, false)
LOOKUP_AND_DELETE_PROGRAM(lookup_and_delete_fexit_catcher, catcher, true)

#define RHASH_LOOKUP_AND_DELETE_PROGRAM(program, turn, is_catcher)                                 \
	SEC("fexit/rhtab_map_lookup_and_delete_elem")                                              \
	int BPF_PROG(program, struct bpf_map *map, void *key, void *value, __u64 flags, int ret)   \
	{                                                                                          \
		if (!turn(ctx, HOOK_RHASH_LOOKUP_AND_DELETE))                                      \
			return 0;                                                                  \
		return saw(map, HOOK_RHASH_LOOKUP_AND_DELETE, is_catcher, KIND_DELETED, key, NULL, \
			   ret);                                                                   \
	}

RHASH_LOOKUP_AND_DELETE_PROGRAM(rhash_lookup_and_delete_fexit, first, false)
RHASH_LOOKUP_AND_DELETE_PROGRAM(rhash_lookup_and_delete_fexit_catcher, catcher, true)

/*
 * For all types of hash maps but rhash. lookup_batch and lookup_and_delete_batch share this
 * function. It is fexit in both modes, because the scan that follows must see
 * the map without the deleted keys. The result does not say how many keys were
 * deleted before an error. There is no catcher: only a system call comes here,
 * and its caller waits for it.
 */
SEC("fexit/__htab_map_lookup_and_delete_batch")
int BPF_PROG(lookup_and_delete_batch_fexit, struct bpf_map *map, void *attr, void *uattr,
	     __u64 do_delete)
{
	/* A bool argument: only its lowest byte is defined. */
	if (!(do_delete & 0xff))
		return 0;
	return saw(map, HOOK_LOOKUP_AND_DELETE_BATCH, false, KIND_DRAINED, NULL, NULL, false);
}

/* The same for rhash, where lookup_batch has a function of its own. */
SEC("fexit/rhtab_map_lookup_and_delete_batch")
int BPF_PROG(rhash_lookup_and_delete_batch_fexit, struct bpf_map *map)
{
	return saw(map, HOOK_RHASH_LOOKUP_AND_DELETE_BATCH, false, KIND_DRAINED, NULL, NULL, false);
}

/*
 * An LRU map removes an element from its hash table to reuse it for another
 * key. This happens during an update, under the lock of the LRU list, with
 * interrupts off (kernel/bpf/bpf_lru_list.c). It is fexit in both modes,
 * because only an element that really was in the table counts. There is no
 * catcher: only an NMI can run in between.
 *
 * The record has the element's last value, because programs may have counted in
 * it since the agent's last read. An element of a per-CPU map has only a pointer.
 */
SEC("fexit/htab_lru_map_delete_node")
int BPF_PROG(lru_evict_fexit, struct bpf_htab *htab, struct bpf_lru_node *node, __u64 ret)
{
	char *element = (char *)node - bpf_core_field_offset(struct htab_elem, lru_node);
	struct change change = {
		.key = element + bpf_core_field_offset(struct htab_elem, key),
		.hook = HOOK_LRU_EVICT,
		.kind = KIND_EVICTED,
	};

	/* A bool result: only its lowest byte is defined. */
	if (!(ret & 0xff))
		return 0;
	if (bpf_core_read(&change.map_id, sizeof(change.map_id), &htab->map.id))
		return 0;
	if (!may_be_watched(change.map_id))
		return 0;
	if (bpf_core_read(&change.key_bytes, sizeof(change.key_bytes), &htab->map.key_size))
		return 0;
	if (BPF_CORE_READ(htab, map.map_type) == BPF_MAP_TYPE_LRU_HASH &&
	    !value_has_kernel_fields(&htab->map, false)) {
		change.value = (char *)change.key + ((change.key_bytes + 7) & ~7);
		change.value_bytes = BPF_CORE_READ(htab, map.value_size);
	}
	return changed(&change);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
