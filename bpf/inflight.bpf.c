// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Tells whether calls of hooked functions are in progress.
 *
 * A trampoline with an fexit program counts its calls: it adds one before the
 * function and takes it back after the last program (__bpf_tramp_enter and
 * __bpf_tramp_exit in kernel/bpf/trampoline.c). The count is a percpu_ref, so
 * each CPU has its own, and callers do not migrate in between: functions for one
 * element run with migration disabled. So where a CPU's count was 0 once, all
 * calls that had begun there are over, with their records. To see that costs no
 * other CPU anything, neither the writers nor an interrupt.
 *
 * Each attach or detach at a function replaces the image of its trampoline,
 * which has the count. Earlier calls go on in the image through which they came.
 * The kernel has all images in its list of symbols until their calls are over.
 *
 * User space runs the programs (BPF_PROG_TEST_RUN); they are never attached. The
 * type cgroup_skb needs no CAP_NET_ADMIN.
 *
 * Since Linux 5.19 (bpf_map_lookup_percpu_elem).
 */

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_core_read.h>
#include <bpf/bpf_helpers.h>

/* ABI with mapwatch/internal/capture/inflight.go. */
#define FUNCTIONS 32 /* most hooked functions */
#define IMAGES 64     /* most images that they have at a time */

#define SYMBOLS (1 << 16) /* most symbols of BPF that are read */

/* Flags in percpu_ref.percpu_count_ptr (include/linux/percpu-refcount.h). */
#define PERCPU_REF_FLAGS 3UL

struct list_head {
	struct list_head *next, *prev;
} __attribute__((preserve_access_index));

struct bpf_ksym {
	char name[512]; /* of an image: PREFIX, key of the trampoline, at times _ and more */
	struct list_head lnode;
} __attribute__((preserve_access_index));

#define PREFIX "bpf_trampoline_"
#define PREFIX_BYTES (sizeof(PREFIX) - 1)
#define DIGITS 20 /* of the largest key */

struct percpu_ref {
	unsigned long percpu_count_ptr;
} __attribute__((preserve_access_index));

struct bpf_tramp_image {
	struct bpf_ksym ksym;
	struct percpu_ref pcref;
} __attribute__((preserve_access_index));

struct bpf_trampoline {
	__u64 key;
	struct bpf_tramp_image *cur_image;
} __attribute__((preserve_access_index));

struct bpf_tracing_link {
	struct bpf_trampoline *trampoline;
} __attribute__((preserve_access_index));

struct inode {
	void *i_private;
} __attribute__((preserve_access_index));

struct file {
	struct inode *f_inode;
	void *private_data;
} __attribute__((preserve_access_index));

struct fdtable {
	struct file **fd;
} __attribute__((preserve_access_index));

struct files_struct {
	struct fdtable *fdt;
} __attribute__((preserve_access_index));

struct task_struct {
	struct files_struct *files;
	unsigned char rcu_tasks_holdout; /* with CONFIG_TASKS_RCU */
} __attribute__((preserve_access_index));

struct bpf_array {
	void *pptrs[1];
} __attribute__((preserve_access_index));

/* A hooked function. */
struct function {
	struct bpf_trampoline *trampoline;
	__u64 key;
	struct bpf_tramp_image *image; /* the current one when the symbols were last read */
	struct list_head *before;      /* the symbol before it, because memory is reused */
};

/* An image through which calls came. */
struct image {
	struct bpf_tramp_image *address; /* NULL: none */
	__u64 counts;			 /* its percpu_count_ptr */
};

struct function functions[FUNCTIONS];
struct image images[IMAGES];

volatile __u32 cpus; /* set before load */

/* For add_function: how many there are, and the descriptor of a link to the next. */
volatile __u32 function_count;
volatile __u32 link_fd;
volatile __u32 link_pinned; /* it is the file of a pinned link */

/*
 * For look. Each turn asks anew about every CPU. pending is the result: how many
 * counts were not 0 yet in this turn.
 */
volatile __u64 turn;
volatile __u32 pending;

/* How far the per-CPU variables of each CPU are from their address. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1); /* set before load: CPUs */
	__type(key, __u32);
	__type(value, __u64);
} offsets SEC(".maps");

/* For find_offsets: a per-CPU variable whose address can be read. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} variable SEC(".maps");

/* By image and CPU: in which turn the count was 0. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1); /* set before load: IMAGES * CPUs */
	__type(key, __u32);
	__type(value, __u64);
} quiet SEC(".maps");

/* Through the memory of a map, the verifier takes a pointer for a number. */
static __always_inline __u64 number(__u64 *memory, void *pointer)
{
	*(void *volatile *)memory = pointer;
	return *(volatile __u64 *)memory;
}

static long find_offset(__u32 cpu, void *address)
{
	__u64 *offset = bpf_map_lookup_elem(&offsets, &cpu);
	__u32 first = 0;
	void *there = bpf_map_lookup_percpu_elem(&variable, &first, cpu);

	if (!offset || !there)
		return 1;
	*offset = number(offset, there) - *(__u64 *)address;
	return 0;
}

/* Returns 0 if the kernel is not as expected, like add_function. */
SEC("cgroup_skb/ingress")
int find_offsets(struct __sk_buff *skb)
{
	__u64 address = 0, *memory;
	struct bpf_array *array;
	__u32 first = 0;

	memory = bpf_map_lookup_elem(&offsets, &first);
	if (!memory)
		return 0;
	array = (void *)number(memory, &variable);
	if (bpf_core_read(&address, sizeof(address), &array->pptrs) || !address)
		return 0;
	return bpf_loop(cpus, find_offset, &address, 0) == cpus;
}

SEC("cgroup_skb/ingress")
int add_function(struct __sk_buff *skb)
{
	struct task_struct *task = (void *)bpf_get_current_task();
	struct file **files = BPF_CORE_READ(task, files, fdt, fd), *file = NULL;
	struct bpf_trampoline *trampoline;
	struct bpf_tracing_link *link;
	__u32 i = function_count;

	if (i >= FUNCTIONS || bpf_probe_read_kernel(&file, sizeof(file), files + link_fd))
		return 0;
	link = link_pinned ? BPF_CORE_READ(file, f_inode, i_private) : BPF_CORE_READ(file, private_data);
	trampoline = BPF_CORE_READ(link, trampoline);
	functions[i].trampoline = trampoline;
	functions[i].key = BPF_CORE_READ(trampoline, key);
	function_count = i + 1;
	return functions[i].key != 0;
}

/*
 * Loops are calls of bpf_loop: the verifier of some kernels takes minutes for loops
 * in loops.
 */

static __always_inline __u64 counts_of(struct bpf_tramp_image *image)
{
	return BPF_CORE_READ(image, pcref.percpu_count_ptr);
}

struct match {
	__u64 key;
	__u64 found;
};

static long match_function(__u32 i, struct match *match)
{
	if (i < FUNCTIONS && functions[i].key == match->key)
		match->found = 1;
	return match->found;
}

/* Whether a symbol is an image of a hooked function: its name has the key. */
static __always_inline bool is_ours(struct bpf_tramp_image *image)
{
	char name[PREFIX_BYTES + DIGITS + 1] = {};
	struct match match = {};
	__u32 i;

	if (bpf_core_read(name, sizeof(name) - 1, &image->ksym.name))
		return false;
#pragma unroll
	for (i = 0; i < PREFIX_BYTES; i++) {
		if (name[i] != PREFIX[i])
			return false;
	}
	for (i = PREFIX_BYTES; i < sizeof(name) && name[i] >= '0' && name[i] <= '9'; i++)
		match.key = 10 * match.key + name[i] - '0';
	if (match.key)
		bpf_loop(FUNCTIONS, match_function, &match, 0);
	return match.found;
}

struct place {
	struct bpf_tramp_image *image;
	__u64 counts;
	__u64 found;
};

/* Puts the image into the first free place, unless it has one. */
static long take_place(__u32 i, struct place *place)
{
	if (i >= IMAGES)
		return 1;
	if (images[i].address && (images[i].address != place->image || images[i].counts != place->counts))
		return 0;
	images[i].address = place->image;
	images[i].counts = place->counts;
	place->found = 1;
	return 1;
}

/* Returns false if there is no room. */
static __always_inline bool remember(struct bpf_tramp_image *image)
{
	struct place place = {.image = image, .counts = counts_of(image) & ~PERCPU_REF_FLAGS};

	if (place.counts) /* otherwise its calls are over */
		bpf_loop(IMAGES, take_place, &place, 0);
	return place.found || !place.counts;
}

struct walk {
	struct list_head *at, *first;
	__u32 changed;
	__u32 complete;
};

/* Notes whether the function has another image than when the symbols were read. */
static long look_at_function(__u32 i, struct walk *walk)
{
	struct bpf_trampoline *trampoline;
	struct bpf_tramp_image *image;
	struct list_head *before;

	if (i >= FUNCTIONS)
		return 1;
	trampoline = functions[i].trampoline;
	if (!trampoline)
		return 1;
	image = BPF_CORE_READ(trampoline, cur_image);
	before = BPF_CORE_READ(image, ksym.lnode.prev);
	if (image != functions[i].image || before != functions[i].before)
		walk->changed = 1;
	functions[i].image = image;
	functions[i].before = before;
	walk->at = (void *)image + bpf_core_field_offset(image->ksym.lnode);
	return 0;
}

/* Remembers the image that has this symbol, if it is one of our functions. */
static long read_symbol(__u32 i, struct walk *walk)
{
	struct list_head *at = walk->at;
	struct bpf_tramp_image *image = NULL;

	image = (void *)at - bpf_core_field_offset(image->ksym.lnode);
	if (is_ours(image) && !remember(image))
		return 1;
	at = BPF_CORE_READ(at, next);
	if (!at)
		return 1;
	walk->at = at;
	walk->complete = at == walk->first;
	return walk->complete;
}

/* Remembers all images of the functions. Returns false if it cannot. */
static __always_inline bool find_images(void)
{
	struct walk walk = {};

	bpf_loop(FUNCTIONS, look_at_function, &walk, 0);
	if (!walk.changed)
		return true;
	walk.first = walk.at;
	bpf_loop(SYMBOLS, read_symbol, &walk, 0);
	if (!walk.complete)
		functions[0].image = NULL; /* try again */
	return walk.complete;
}

struct counts {
	__u64 address; /* as percpu_ref has it */
	__u32 first;   /* place in quiet of CPU 0 */
	__u32 pending;
};

static long look_at_cpu(__u32 cpu, struct counts *counts)
{
	__u32 place = counts->first + cpu;
	__u64 *offset = bpf_map_lookup_elem(&offsets, &cpu), *seen = bpf_map_lookup_elem(&quiet, &place);
	__u64 mark = counts->address ^ turn, count;

	if (!offset || !seen) {
		counts->pending++;
		return 1;
	}
	if (*seen == mark)
		return 0;
	if (bpf_probe_read_kernel(&count, sizeof(count), (void *)(counts->address + *offset)) || count)
		counts->pending++;
	else
		*seen = mark;
	return 0;
}

/*
 * Whether calls may still be in progress through an image that the kernel has
 * begun to end. With CONFIG_TASKS_RCU, it has waited for them before. Otherwise
 * it still does, until it frees the counts.
 */
static __always_inline bool ending(const struct image *image, __u64 counts)
{
	struct task_struct *task = NULL;

	return (counts & ~PERCPU_REF_FLAGS) == image->counts &&
	       !bpf_core_field_exists(task->rcu_tasks_holdout);
}

static long look_at_image(__u32 i, struct counts *counts)
{
	__u64 now;

	if (i >= IMAGES)
		return 1;
	if (!images[i].address)
		return 0;
	now = counts_of(images[i].address);
	if (now == images[i].counts) {
		counts->address = now;
		counts->first = i * cpus;
		bpf_loop(cpus, look_at_cpu, counts, 0);
	} else if (ending(&images[i], now)) {
		counts->pending++;
	} else {
		images[i].address = NULL;
	}
	return 0;
}

/* Returns 1, so that user space knows that it ran. */
SEC("cgroup_skb/ingress")
int look(struct __sk_buff *skb)
{
	struct counts counts = {};

	/*
	 * A full barrier: what user space saw before this call was before the counts.
	 * On arm64, an addition without use of its result would be none.
	 */
	__sync_lock_test_and_set(&pending, 1);
	if (!find_images())
		counts.pending++;
	bpf_loop(IMAGES, look_at_image, &counts, 0);
	pending = counts.pending;
	return 1;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
