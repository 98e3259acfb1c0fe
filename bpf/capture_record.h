/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Writes the record of a change to the ring, for the programs of capture.bpf.c.
 * mapwatch/internal/capture/record.go reads it.
 */

#pragma once

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

#include "capture_writer.h"

/* Values of record.kind. They are part of the record's ABI. */
enum kind {
	KIND_UPDATED = 1, /* key and value follow */
	KIND_DELETED = 2, /* key follows */
	KIND_TOUCHED = 3, /* key follows; look its value up */
	KIND_DRAINED = 4, /* nothing follows; many keys were deleted at once */
	KIND_EVICTED = 5, /* key follows, and perhaps its last value; an LRU map evicted it */
};

/* The bits of record.flags above enum source. ABI with mapwatch/internal/capture/record.go. */
#define RECORD_NAMED 4	  /* the name of the process follows */
#define RECORD_THREAD 8	  /* the thread in pid_tgid wrote; it is not 0 */
#define RECORD_SOFTIRQ 16 /* a softirq of this CPU wrote; neither bit: unknown */

/* A kernel function that programs attach to. ABI with mapwatch/internal/capture/hook.go. */
enum hook {
	HOOK_HASH_UPDATE = 0,
	HOOK_HASH_DELETE = 1,
	HOOK_LRU_UPDATE = 2,
	HOOK_LRU_DELETE = 3,
	HOOK_LRU_EVICT = 4,
	HOOK_LOOKUP_AND_DELETE = 5,
	HOOK_LOOKUP_AND_DELETE_BATCH = 6,
	HOOK_ARRAY_UPDATE = 7,
	HOOK_LPM_UPDATE = 8,
	HOOK_LPM_DELETE = 9,
	HOOK_PERCPU_HASH_WRITE = 10,
	HOOK_PERCPU_HASH_UPDATE = 11,
	HOOK_PERCPU_LRU_UPDATE = 12,
	HOOK_PERCPU_ARRAY_WRITE = 13,
	HOOK_RHASH_UPDATE = 14,
	HOOK_RHASH_DELETE = 15,
	HOOK_RHASH_LOOKUP_AND_DELETE = 16,
	HOOK_RHASH_LOOKUP_AND_DELETE_BATCH = 17,
	HOOKS = 18,
};

/*
 * The head of a record in the ring. After it come key_bytes of key, value_bytes
 * of value and, with RECORD_NAMED, COMM_BYTES of the process's name. Numbers
 * have the native byte order. ABI with mapwatch/internal/capture/record.go.
 */
struct record {
	__u64 captured_ns; /* CLOCK_BOOTTIME */
	__u64 pid_tgid;	   /* of the task on the CPU, in the initial PID namespace */
	__u32 slot;	   /* number that user space gave to the map */
	__u32 cpu;
	__u32 key_bytes;
	__u32 value_bytes;
	__u32 kind;
	__u32 flags; /* enum source, RECORD_ bits */
};

_Static_assert(sizeof(struct record) == 40, "struct record is an ABI");
_Static_assert(__builtin_offsetof(struct record, kind) == 32, "struct record is an ABI");

/* The fields of the kernel's structs that the programs read. */
struct bpf_map {
	enum bpf_map_type map_type;
	__u32 id;
	__u32 key_size;
	__u32 value_size;
	void *record; /* from 6.2: locks, timers and the like in the value */
} __attribute__((preserve_access_index));

struct bpf_map___before_6_2 {
	int spin_lock_off;
	int timer_off;	    /* 5.15 */
	void *kptr_off_tab; /* 5.19 */
} __attribute__((preserve_access_index));

/* Settings, as in capture_writer.h. */
const volatile __u64 key_limit = 8;   /* longest key that fits scratch, bytes */
const volatile __u64 value_limit = 8; /* longest value that fits scratch, bytes */
const volatile __u64 wake_bytes = 0;  /* above this many unread bytes, wake the reader */
const volatile __u64 full_bytes = 0;  /* from this many on, the longest record does not fit */

/* Updates with a key and a value of these sizes take the short way, submit_whole. */
const volatile __u64 whole_key_bytes = 8;
const volatile __u64 whole_value_bytes = 8;

/*
 * These change at run time.
 *
 * reader_idle is not 0 while the reader blocks without a short timer.
 * name_writers is not 0 while records have to say who wrote.
 */
volatile __u32 reader_idle;
volatile __u32 name_writers;

/* The IDs of maps that passed is_whole, by their low bits. */
#define WHOLE_PLACES 256
volatile __u32 whole_ids[WHOLE_PLACES];

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 4096); /* set before load */
} ring SEC(".maps");

/*
 * Memory to build a record in. An interrupt, or a task that preempts this one,
 * can run any other program at the same time. So each hook has one scratch for
 * the first program and one for the catcher.
 */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 2 * HOOKS);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, sizeof(struct record) + 16 + COMM_BYTES); /* set before load */
} scratch SEC(".maps");

/* What a hook saw. */
struct change {
	struct bpf_map *map; /* NULL for KIND_EVICTED */
	void *key;
	void *value; /* for KIND_UPDATED and KIND_EVICTED */
	__u32 map_id;
	__u32 key_bytes;   /* for KIND_EVICTED; otherwise the map has it */
	__u32 value_bytes; /* likewise; 0 leaves the value out */
	__u32 hook;
	__u32 kind;
	bool failed;
	bool catcher; /* seen by the catcher */
};

/*
 * Who makes the current write: a thread, or the softirqs of this CPU, which do
 * not interrupt each other. Either one makes its writes one after the other,
 * each with its record.
 *
 * The result is 0, unknown, for a hardirq or NMI, which can interrupt another
 * one; for the idle tasks, which all have ID 0; and for any thread while the
 * agent's process is unknown. On PREEMPT_RT a softirq is part of the thread that
 * serves it.
 */
static __always_inline __u32 context(int count, __u64 pid_tgid)
{
	if (count & SERVING_MASK)
		return count & HARDIRQ_MASK ? 0 : RECORD_SOFTIRQ;
	return (__u32)pid_tgid && own_tgid ? RECORD_THREAD : 0;
}

/*
 * Whether a kernel pointer is neither NULL nor an error. The kernel leaves an
 * error in the fields below if the map's value is described as an integer.
 */
static __always_inline bool is_valid(const void *pointer)
{
	return pointer && (__u64)pointer < (__u64)-4095;
}

/* Reads a field directly, or with a helper if the verifier does not know the pointer's type. */
#define FIELD(pointer, field, typed) ((typed) ? (pointer)->field : BPF_CORE_READ(pointer, field))

/*
 * Whether values of the map contain a lock, a timer or a kernel pointer. System
 * calls read those bytes as zero, so the raw value must not go to the ring.
 */
static __always_inline bool value_has_kernel_fields(struct bpf_map *map, bool typed)
{
	struct bpf_map___before_6_2 *old = (void *)map;

	if (bpf_core_field_exists(map->record))
		return is_valid(FIELD(map, record, typed));
	if (bpf_core_field_exists(old->spin_lock_off) && FIELD(old, spin_lock_off, typed) >= 0)
		return true;
	if (bpf_core_field_exists(old->timer_off) && FIELD(old, timer_off, typed) >= 0)
		return true;
	return bpf_core_field_exists(old->kptr_off_tab) &&
	       is_valid(FIELD(old, kptr_off_tab, typed));
}

/*
 * While the reader blocks, use the kernel's own rule: wake the reader if it had
 * read everything before this record. The kernel decides that after the record
 * is visible, so no record is left behind. While the reader polls on a short
 * timer, wake it only if the ring fills faster than that.
 */
static __always_inline __u64 wake_flags(__u64 unread)
{
	if (reader_idle)
		return 0;
	if (unread > wake_bytes)
		return BPF_RB_FORCE_WAKEUP;
	return BPF_RB_NO_WAKEUP;
}

/*
 * Compare the size right before its use, in a copy that is not needed later.
 * Verifiers before 5.13 forget the bounds of a number if the compiler puts it
 * on the stack in between.
 */
static __always_inline bool read_bytes(void *to, __u64 bytes, __u64 most, const void *from)
{
	barrier_var(bytes);
	return bytes <= most && !bpf_probe_read_kernel(to, bytes, from);
}

static __always_inline bool output(const struct record *record, __u64 body_bytes, __u64 most,
				   __u64 unread)
{
	__u64 flags = wake_flags(unread);

	barrier_var(body_bytes);
	if (body_bytes > most)
		return false;
	return !bpf_ringbuf_output(&ring, (void *)record, sizeof(*record) + body_bytes, flags);
}

/* Writes the head of a record, without the flags that name the writer. */
static __always_inline void fill_head(struct record *record, __u32 slot, __u64 pid_tgid, __u32 kind,
				      __u32 key_bytes, __u32 value_bytes)
{
	record->pid_tgid = pid_tgid;
	record->slot = slot;
	record->key_bytes = key_bytes;
	record->value_bytes = value_bytes;
	record->kind = kind;
	record->captured_ns = bpf_ktime_get_boot_ns();
	record->cpu = bpf_get_smp_processor_id();
	record->flags = context(preempt_count(), pid_tgid);
}

/*
 * Whether submit_whole can copy the elements of a map. That never changes, so a
 * yes is remembered: on x86, each read of a field of the map takes 8
 * instructions.
 */
static __always_inline bool is_whole(struct bpf_map *map, __u32 id)
{
	volatile __u32 *known = &whole_ids[id % WHOLE_PLACES];

	if (*known == id)
		return true;
	if (map->key_size != whole_key_bytes || map->value_size != whole_value_bytes ||
	    value_has_kernel_fields(map, true))
		return false;
	*known = id;
	return true;
}

/*
 * Builds the record of an update in the ring itself, which saves a copy. The
 * verifier must know the size of a reservation, so this works for one size of
 * key and value only. Returns false if it wrote no record; submit_copy can try then.
 */
static __always_inline bool submit_whole(const struct change *change, __u32 slot, __u64 pid_tgid,
					 __u64 unread)
{
	__u64 key_bytes, value_bytes;
	struct record *record;
	__u8 *bytes;

	if (!change->map || change->kind != KIND_UPDATED || name_writers ||
	    !is_whole(change->map, change->map_id))
		return false;
	key_bytes = whole_key_bytes;
	value_bytes = whole_value_bytes;
	record = bpf_ringbuf_reserve(&ring, sizeof(*record) + key_bytes + value_bytes, 0);
	if (!record)
		return false;
	fill_head(record, slot, pid_tgid, KIND_UPDATED, key_bytes, value_bytes);
	bytes = (__u8 *)(record + 1);
	if (bpf_probe_read_kernel(bytes, key_bytes, change->key) ||
	    bpf_probe_read_kernel(bytes + key_bytes, value_bytes, change->value)) {
		bpf_ringbuf_discard(record, 0);
		return false;
	}
	bpf_ringbuf_submit(record, wake_flags(unread));
	return true;
}

/* Builds a record in scratch, and copies it to the ring. Returns false if it did not fit. */
static __always_inline bool submit_copy(const struct change *change, __u32 slot, __u32 place,
					__u64 pid_tgid, __u64 unread)
{
	__u64 key_bytes = change->key_bytes, value_bytes = 0, body_bytes;
	struct bpf_map *map = change->map;
	__u32 kind = change->kind;
	struct record *record;
	__u8 *bytes;

	record = bpf_map_lookup_elem(&scratch, &place);
	if (!record)
		return false;
	bytes = (__u8 *)(record + 1);

	if (map && kind != KIND_DRAINED)
		key_bytes = map->key_size;
	barrier_var(key_bytes); /* or the compiler compares one copy and uses another */
	if (key_bytes > key_limit)
		return false;
	if (key_bytes && bpf_probe_read_kernel(bytes, key_bytes, change->key))
		return false;
	if (map && kind == KIND_UPDATED) {
		if (!value_has_kernel_fields(map, true) &&
		    read_bytes(bytes + key_bytes, map->value_size, value_limit, change->value))
			value_bytes = map->value_size;
		else
			kind = KIND_TOUCHED;
	} else if (change->value_bytes &&
		   read_bytes(bytes + key_bytes, change->value_bytes, value_limit, change->value)) {
		value_bytes = change->value_bytes;
	}

	fill_head(record, slot, pid_tgid, kind, key_bytes, value_bytes);
	body_bytes = key_bytes + value_bytes;
	if (name_writers) {
		record->flags |= source(preempt_count());
		if (read_comm(bytes, body_bytes, key_limit + value_limit)) {
			record->flags |= RECORD_NAMED;
			body_bytes += COMM_BYTES;
		}
	}
	return output(record, body_bytes, key_limit + value_limit + COMM_BYTES, unread);
}

/*
 * Writes a record to the ring. Returns false if it did not fit.
 *
 * All CPUs share the ring's spinlock, and the kernel checks for space only while
 * it holds that lock (__bpf_ringbuf_reserve). In a flood, packets would queue for
 * the lock of a full ring. The query takes no lock and writes no shared memory.
 */
static __always_inline bool submit(const struct change *change, __u32 slot, __u32 place,
				   __u64 pid_tgid)
{
	__u64 unread = bpf_ringbuf_query(&ring, BPF_RB_AVAIL_DATA);

	if (unread >= full_bytes)
		return false;
	return submit_whole(change, slot, pid_tgid, unread) ||
	       submit_copy(change, slot, place, pid_tgid, unread);
}
