/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */

/*
 * Tells the programs of capture.bpf.c who makes the current write: the agent,
 * another thread, or an interrupt.
 */

#pragma once

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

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

/* A count that could not be read. It looks like a hardirq, so no write is taken for ours. */
#define COUNT_UNKNOWN -1

/* The fields of the kernel's structs that the programs read. */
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

/*
 * Per-CPU variables of the kernel. The loader accepts only the type void;
 * mapwatch/internal/capture/ksym.go replaces the references by typed ones.
 */
extern void bpf_prog_active __ksym __weak;
extern void __preempt_count __ksym __weak;
extern void pcpu_hot __ksym __weak;

/*
 * Settings. User space sets them before loading, so the verifier knows their
 * values.
 */
const volatile __u32 preempt_source = PREEMPT_NONE;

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
 */
volatile __u32 own_tgid;
volatile __u32 own_level;
volatile __u32 own_tid;
volatile __u64 own_start_ns;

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

/* Returns the preempt count, or COUNT_UNKNOWN. */
static __always_inline int preempt_count(void)
{
	__u32 from = preempt_source;
	int count;

	if (from == PREEMPT_VARIABLE)
		return *(int *)bpf_this_cpu_ptr(&__preempt_count);
	if (from == PREEMPT_PCPU_HOT)
		return ((struct pcpu_hot *)bpf_this_cpu_ptr(&pcpu_hot))->preempt_count;
	if (from == PREEMPT_TASK) {
		struct task_struct *task = (void *)bpf_get_current_task();

		if (!bpf_core_read(&count, sizeof(count), &task->thread_info.preempt_count))
			return count;
	}
	if (from == PREEMPT_ADDRESS && read_per_cpu(preempt_count_address, &count))
		return count;
	return COUNT_UNKNOWN;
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
	if (count == COUNT_UNKNOWN)
		return SOURCE_UNKNOWN;
	if (count & SERVING_MASK)
		return SOURCE_INTERRUPT;
	return in_map_syscall() && !in_program() ? SOURCE_SYSCALL : SOURCE_PROGRAM;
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

	if (!tid || !own_tgid || pid_tgid >> 32 != own_tgid)
		return false;
	if (preempt_source == PREEMPT_NONE) /* own writes cannot be recognised */
		return false;
	if (current_tid(pid_tgid) != tid || process_start_ns() != own_start_ns)
		return false;
	return in_map_syscall() && !(preempt_count() & INTERRUPT_MASK);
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
