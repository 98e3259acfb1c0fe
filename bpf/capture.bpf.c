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
 * This is one file because all programs do the same few steps for different
 * functions, and because drive.bpf.c includes it.
 */

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_tracing.h>

/* Values of record.kind. They are part of the record's ABI. */
enum kind {
	KIND_UPDATED = 1, /* key and value follow */
	KIND_DELETED = 2, /* key follows */
	KIND_TOUCHED = 3, /* key follows; look its value up */
	KIND_DRAINED = 4, /* nothing follows; many keys were deleted at once */
	KIND_EVICTED = 5, /* key follows; an LRU map evicted it */
};

/*
 * Where a change came from: the low bits of record.flags. ABI with
 * mapwatch.Source.
 */
enum source {
	SOURCE_UNKNOWN = 0,
	SOURCE_SYSCALL = 1,   /* bpf(2) */
	SOURCE_PROGRAM = 2,   /* a program in the task, or on its behalf */
	SOURCE_INTERRUPT = 3, /* a program in an interrupt of the task */
};

/* The other bits of record.flags. ABI with mapwatch/record.go. */
#define RECORD_NAMED 4	  /* the name of the process follows */
#define RECORD_THREAD 8	  /* the thread in pid_tgid wrote; it is not 0 */
#define RECORD_SOFTIRQ 16 /* a softirq of this CPU wrote; neither bit: unknown */

#define COMM_BYTES 16 /* TASK_COMM_LEN */

/* Where this kernel keeps the preempt count of a CPU. */
enum preempt_source {
	PREEMPT_NONE = 0,
	PREEMPT_VARIABLE = 1, /* int __preempt_count: x86 to 6.1 and from 6.15 */
	PREEMPT_PCPU_HOT = 2, /* pcpu_hot.preempt_count: x86 6.2 to 6.14 */
	PREEMPT_TASK = 3,     /* thread_info.preempt_count of the task: arm64, riscv */
	PREEMPT_ADDRESS = 4,  /* int __preempt_count, by its address */
};

/*
 * Bits of the preempt count (include/linux/preempt.h). SOFTIRQ_MASK is set
 * while softirqs are served or disabled: a task that sends a packet disables
 * them, and programs run on its behalf. Hardirq and NMI have bits 16 to 23, and
 * 24 to 30 in kernels after 7.3.
 */
#define SERVING_SOFTIRQ 0x00000100
#define SOFTIRQ_MASK 0x0000ff00
#define HARDIRQ_MASK 0x7fff0000

/* "Not plain task context", and "an interrupt is in progress". */
#define INTERRUPT_MASK (HARDIRQ_MASK | SOFTIRQ_MASK)
#define SERVING_MASK (HARDIRQ_MASK | SERVING_SOFTIRQ)

/* A kernel function that programs attach to. ABI with mapwatch/hook.go. */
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
 * This value in watched is no slot. It marks a map that only the agent writes,
 * so that the programs learn its process. ABI with mapwatch/writer.go.
 */
#define SLOT_OWN 0xffffffff

/*
 * The head of a record in the ring. After it come key_bytes of key, value_bytes
 * of value and, with RECORD_NAMED, COMM_BYTES of the process's name. Numbers
 * have the native byte order. ABI with mapwatch/record.go.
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

/* ABI with mapwatch/capture.go. */
struct counts {
	__u64 captured;
	__u64 own;
	__u64 failed;
	__u64 dropped;
	__u64 caught; /* part of captured */
};

_Static_assert(sizeof(struct counts) == 40, "struct counts is an ABI");

/* The fields of the kernel's structs that the programs read. */
struct bpf_map {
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

struct pcpu_hot {
	int preempt_count;
} __attribute__((preserve_access_index));

struct thread_info {
	__u32 preempt_count; /* if it is longer, these are its low bytes */
} __attribute__((preserve_access_index));

struct upid {
	int nr;
} __attribute__((preserve_access_index));

struct pid {
	unsigned int level;
	struct upid numbers[1]; /* one for each PID namespace, the innermost at level */
} __attribute__((preserve_access_index));

struct task_struct {
	struct thread_info thread_info;
	__u64 start_boottime; /* ns, CLOCK_BOOTTIME; from 5.5 */
	struct task_struct *group_leader;
	struct pid *thread_pid;
	char comm[COMM_BYTES];
	void *bpf_ctx; /* from 5.15: context of the running program; not all kinds have one */
} __attribute__((preserve_access_index));

/* From 6.0: bpf_ctx points to this while a program of a trampoline runs. */
struct bpf_tramp_run_ctx {
	void *saved_run_ctx; /* earlier value of bpf_ctx */
} __attribute__((preserve_access_index));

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
 * Per-CPU variables of the kernel. The loader accepts only the type void;
 * mapwatch/ksym.go replaces the references by typed ones.
 */
extern void bpf_prog_active __ksym __weak;
extern void __preempt_count __ksym __weak;
extern void pcpu_hot __ksym __weak;

/*
 * Settings. User space sets them before loading, so the verifier knows their
 * values.
 */
const volatile __u32 preempt_source = PREEMPT_NONE;
const volatile __u64 key_limit = 8;   /* longest key that fits scratch, bytes */
const volatile __u64 value_limit = 8; /* longest value that fits scratch, bytes */
const volatile __u64 wake_bytes = 0;  /* above this many unread bytes, wake the reader */
const volatile __u32 nests = 0;	      /* the kernel has no recursion guard */

/*
 * For kernels whose BTF has no per-CPU variables (5.10 and 5.11 in most
 * distributions): the address of the array __per_cpu_offset, and the addresses
 * of the variables relative to an entry of it. Otherwise 0.
 */
const volatile __u64 per_cpu_offset_address = 0;
const volatile __u64 prog_active_address = 0;
const volatile __u64 preempt_count_address = 0;

/*
 * These change at run time.
 *
 * own_tgid is the agent's process, or 0 while it is unknown. own_start_ns is its
 * start time: pinned programs can outlive it, and the kernel can give its ID to
 * another process. own_level is how deep its PID namespace is nested. own_tid is
 * the thread of that process which now writes what other members changed, or 0.
 * The thread sets it to what gettid(2) returns.
 *
 * reader_idle is not 0 while the reader blocks without a short timer.
 * name_writers is not 0 while records have to say who wrote.
 */
volatile __u32 own_tgid;
volatile __u32 own_level;
volatile __u32 own_tid;
volatile __u64 own_start_ns;
volatile __u32 reader_idle;
volatile __u32 name_writers;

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

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 4096); /* set before load */
} ring SEC(".maps");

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
 * for all maps, watched or not. ABI with mapwatch/capture.go.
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
	void *value; /* for KIND_UPDATED */
	__u32 map_id;
	__u32 key_bytes; /* for KIND_EVICTED; otherwise the map has it */
	__u32 hook;
	__u32 kind;
	bool failed;
	bool catcher; /* seen by the catcher */
};

/* Atomic, because an interrupt may count between a plain load and store. */
static __always_inline void count(__u64 *counter)
{
	__sync_fetch_and_add(counter, 1);
}

/* Reads a per-CPU variable by its address. Returns false if it cannot. */
static __always_inline bool read_per_cpu(__u64 address, int *value)
{
	__u64 entry = per_cpu_offset_address + sizeof(__u64) * bpf_get_smp_processor_id(), offset;

	return !bpf_probe_read_kernel(&offset, sizeof(offset), (void *)entry) &&
	       !bpf_probe_read_kernel(value, sizeof(*value), (void *)(address + offset));
}

static __always_inline bool in_map_syscall(void)
{
	int active = 0;

	if (per_cpu_offset_address)
		return read_per_cpu(prog_active_address, &active) && active > 0;
	return *(int *)bpf_this_cpu_ptr(&bpf_prog_active) > 0;
}

/* Reads the preempt count. Returns false if it cannot. */
static __always_inline bool read_preempt_count(int *count)
{
	if (preempt_source == PREEMPT_VARIABLE)
		*count = *(int *)bpf_this_cpu_ptr(&__preempt_count);
	else if (preempt_source == PREEMPT_PCPU_HOT)
		*count = ((struct pcpu_hot *)bpf_this_cpu_ptr(&pcpu_hot))->preempt_count;
	else if (preempt_source == PREEMPT_TASK) {
		struct task_struct *task = (void *)bpf_get_current_task();

		return !bpf_core_read(count, sizeof(*count), &task->thread_info.preempt_count);
	} else if (preempt_source == PREEMPT_ADDRESS) {
		return read_per_cpu(preempt_count_address, count);
	} else {
		return false;
	}
	return true;
}

static __always_inline bool in_interrupt(void)
{
	int count;

	return !read_preempt_count(&count) || count & INTERRUPT_MASK;
}

/*
 * Whether the task was already running a program, of a kind that the task
 * knows: kprobes, tracepoints, perf events, cgroups and trampolines, but not
 * XDP and tc. False if this kernel does not tell.
 */
static __always_inline bool in_program(void)
{
	struct task_struct *task = (void *)bpf_get_current_task();
	struct bpf_tramp_run_ctx *ours = NULL;
	void *before = NULL;

	if (!bpf_core_field_exists(task->bpf_ctx) || !bpf_core_field_exists(ours->saved_run_ctx))
		return false;
	if (bpf_core_read(&ours, sizeof(ours), &task->bpf_ctx) || !ours)
		return false;
	return !bpf_core_read(&before, sizeof(before), &ours->saved_run_ctx) && before;
}

/*
 * Where the current write comes from. bpf_prog_active alone does not prove a
 * system call: programs of kprobes, tracepoints and perf events raise it as
 * well (trace_call_bpf, kernel/trace/bpf_trace.c).
 */
static __always_inline enum source source(int count)
{
	if (count & SERVING_MASK)
		return SOURCE_INTERRUPT;
	return in_map_syscall() && !in_program() ? SOURCE_SYSCALL : SOURCE_PROGRAM;
}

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
	if (count & HARDIRQ_MASK)
		return 0;
	if (count & SERVING_SOFTIRQ)
		return RECORD_SOFTIRQ;
	return own_tgid && (__u32)pid_tgid ? RECORD_THREAD : 0;
}

static __always_inline __u64 process_start_ns(void)
{
	struct task_struct *task = (void *)bpf_get_current_task();

	return BPF_CORE_READ(task, group_leader, start_boottime);
}

static __always_inline struct pid *current_pid(void)
{
	struct task_struct *task = (void *)bpf_get_current_task();

	return BPF_CORE_READ(task, thread_pid);
}

/*
 * What gettid(2) returns to the current thread, if it is one of the agent's: its
 * ID in the agent's PID namespace (task_pid_vnr, kernel/pid.c).
 */
static __always_inline __u32 current_tid(__u64 pid_tgid)
{
	__u64 level = own_level;
	struct upid *number;

	if (!level)
		return pid_tgid;
	number = (void *)current_pid()->numbers + level * bpf_core_type_size(struct upid);
	return BPF_CORE_READ(number, nr);
}

/* This order never combines an ID with the start time of another process. */
static __always_inline void learn_own(void)
{
	struct pid *pid = current_pid();

	if (preempt_source == PREEMPT_NONE)
		return;
	own_tgid = 0;
	own_level = BPF_CORE_READ(pid, level);
	own_start_ns = process_start_ns();
	own_tgid = bpf_get_current_pid_tgid() >> 32;
}

/*
 * Whether the agent makes the current write. Its thread alone does not prove
 * that: a program in an interrupt has the ID of the interrupted thread, and a
 * program that runs on behalf of send() has that of the sender. So there must
 * also be a map system call in progress on this CPU (bpf_prog_active above 0),
 * and no interrupt in the middle of it (the preempt count).
 */
static __always_inline bool is_own(__u64 pid_tgid)
{
	__u32 tid = own_tid;

	if (preempt_source == PREEMPT_NONE) /* own writes cannot be recognised */
		return false;
	if (!tid || !own_tgid || pid_tgid >> 32 != own_tgid)
		return false;
	if (current_tid(pid_tgid) != tid || process_start_ns() != own_start_ns)
		return false;
	return in_map_syscall() && !in_interrupt();
}

/*
 * Whether a kernel pointer is neither NULL nor an error. The kernel leaves an
 * error in the fields below if the map's value is described as an integer.
 */
static __always_inline bool is_valid(const void *pointer)
{
	return pointer && (__u64)pointer < (__u64)-4095;
}

/*
 * Whether values of the map contain a lock, a timer or a kernel pointer. System
 * calls read those bytes as zero, so the raw value must not go to the ring.
 */
static __always_inline bool value_has_kernel_fields(struct bpf_map *map)
{
	struct bpf_map___before_6_2 *old = (void *)map;

	if (bpf_core_field_exists(map->record))
		return is_valid(map->record);
	if (bpf_core_field_exists(old->spin_lock_off) && old->spin_lock_off >= 0)
		return true;
	if (bpf_core_field_exists(old->timer_off) && old->timer_off >= 0)
		return true;
	return bpf_core_field_exists(old->kptr_off_tab) && is_valid(old->kptr_off_tab);
}

/*
 * While the reader blocks, use the kernel's own rule: wake the reader if it had
 * read everything before this record. The kernel decides that after the record
 * is visible, so no record is left behind. While the reader polls on a short
 * timer, wake it only if the ring fills faster than that.
 */
static __always_inline __u64 wake_flags(void)
{
	if (reader_idle)
		return 0;
	if (bpf_ringbuf_query(&ring, BPF_RB_AVAIL_DATA) > wake_bytes)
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

/* Reads COMM_BYTES, the name of the current process, to body + at. */
static __always_inline bool read_comm(void *body, __u64 at, __u64 most)
{
	struct task_struct *task = (void *)bpf_get_current_task(), *leader;

	if (bpf_core_read(&leader, sizeof(leader), &task->group_leader))
		return false;
	barrier_var(at);
	return at <= most && !bpf_core_read(body + at, COMM_BYTES, &leader->comm);
}

static __always_inline bool output(const struct record *record, __u64 body_bytes, __u64 most)
{
	__u64 flags = wake_flags();

	barrier_var(body_bytes);
	if (body_bytes > most)
		return false;
	return !bpf_ringbuf_output(&ring, (void *)record, sizeof(*record) + body_bytes, flags);
}

/* Writes the head of a record, without the flags that name the writer. */
static __always_inline void fill_head(struct record *record, __u32 slot, __u64 pid_tgid, __u32 kind,
				      __u32 key_bytes, __u32 value_bytes)
{
	int count;

	record->captured_ns = bpf_ktime_get_boot_ns();
	record->pid_tgid = pid_tgid;
	record->slot = slot;
	record->cpu = bpf_get_smp_processor_id();
	record->key_bytes = key_bytes;
	record->value_bytes = value_bytes;
	record->kind = kind;
	record->flags = read_preempt_count(&count) ? context(count, pid_tgid) : 0;
}

/*
 * Builds the record of an update in the ring itself, which saves a copy. The
 * verifier must know the size of a reservation, so key and value must be as long
 * as their limits. Returns false if it wrote no record; submit can try then.
 */
static __always_inline bool submit_whole(const struct change *change, __u32 slot, __u64 pid_tgid)
{
	struct bpf_map *map = change->map;
	struct record *record;
	__u8 *bytes;

	if (!map || change->kind != KIND_UPDATED || name_writers || map->key_size != key_limit ||
	    map->value_size != value_limit || value_has_kernel_fields(map))
		return false;
	record = bpf_ringbuf_reserve(&ring, sizeof(*record) + key_limit + value_limit, 0);
	if (!record)
		return false;
	bytes = (__u8 *)(record + 1);
	if (bpf_probe_read_kernel(bytes, key_limit, change->key) ||
	    bpf_probe_read_kernel(bytes + key_limit, value_limit, change->value)) {
		bpf_ringbuf_discard(record, 0);
		return false;
	}
	fill_head(record, slot, pid_tgid, KIND_UPDATED, key_limit, value_limit);
	bpf_ringbuf_submit(record, wake_flags());
	return true;
}

/* Writes a record to the ring. Returns false if it did not fit. */
static __always_inline bool submit(const struct change *change, __u32 slot, __u32 place,
				   __u64 pid_tgid)
{
	__u64 key_bytes = change->key_bytes, value_bytes = 0, body_bytes;
	struct bpf_map *map = change->map;
	__u32 kind = change->kind;
	struct record *record;
	__u8 *bytes;
	int count;

	record = bpf_map_lookup_elem(&scratch, &place);
	if (!record)
		return false;
	bytes = (__u8 *)(record + 1);

	if (map && kind != KIND_DRAINED)
		key_bytes = map->key_size;
	if (key_bytes > key_limit)
		return false;
	if (key_bytes && bpf_probe_read_kernel(bytes, key_bytes, change->key))
		return false;
	if (map && kind == KIND_UPDATED) {
		if (!value_has_kernel_fields(map) &&
		    read_bytes(bytes + key_bytes, map->value_size, value_limit, change->value))
			value_bytes = map->value_size;
		else
			kind = KIND_TOUCHED;
	}

	fill_head(record, slot, pid_tgid, kind, key_bytes, value_bytes);
	body_bytes = key_bytes + value_bytes;
	if (name_writers) {
		if (read_preempt_count(&count))
			record->flags |= source(count);
		if (read_comm(bytes, body_bytes, key_limit + value_limit)) {
			record->flags |= RECORD_NAMED;
			body_bytes += COMM_BYTES;
		}
	}
	return output(record, body_bytes, key_limit + value_limit + COMM_BYTES);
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
	} else if (submit_whole(change, slot, pid_tgid) || submit(change, slot, place, pid_tgid)) {
		count(&counts->captured);
		if (change->catcher)
			count(&counts->caught);
	} else {
		count(&counts->dropped);
	}
}

/*
 * Handles a change of a map that may be watched. Not inlined, because it is
 * most of the code of every program.
 */
static __attribute__((noinline)) int changed(const struct change *change)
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

/*
 * The programs of one function. HOOK is its number. name begins the names of
 * the programs: NAME_fexit, NAME_fexit_catcher and, for updates, NAME_fentry
 * and NAME_fentry_catcher.
 *
 * The functions return int up to 6.3 and long from 6.4. For an int, the upper
 * half of the register is undefined, so the result is always read as int.
 */
#define UPDATE_PROGRAM(program, section, turn, HOOK, is_catcher)                                   \
	SEC(section)                                                                               \
	int BPF_PROG(program, struct bpf_map *map, void *key, void *value, __u64 flags, int ret)   \
	{                                                                                          \
		if (!turn(ctx, HOOK))                                                              \
			return 0;                                                                  \
		return saw(map, HOOK, is_catcher, KIND_UPDATED, key, value, ret);                  \
	}

#define DELETE_PROGRAM(program, section, turn, HOOK, is_catcher)                                   \
	SEC(section)                                                                               \
	int BPF_PROG(program, struct bpf_map *map, void *key, int ret)                             \
	{                                                                                          \
		if (!turn(ctx, HOOK))                                                              \
			return 0;                                                                  \
		return saw(map, HOOK, is_catcher, KIND_DELETED, key, NULL, ret);                   \
	}

#define TOUCH_PROGRAM(program, section, turn, HOOK, is_catcher)                                    \
	SEC(section)                                                                               \
	int BPF_PROG(program, struct bpf_map *map, void *key)                                      \
	{                                                                                          \
		if (!turn(ctx, HOOK))                                                              \
			return 0;                                                                  \
		return saw(map, HOOK, is_catcher, KIND_TOUCHED, key, NULL, false);                 \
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
	return changed(&change);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
