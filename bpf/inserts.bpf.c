// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Copies a slice of the memory of a preallocated hash map, in which user space looks for
 * new keys and changes.
 *
 * Such a map has all its elements, used or free, in one array. Reading that array in
 * order is many times as fast as following the buckets, which misses the CPU's cache at
 * each element. And unlike bpf_for_each_map_elem, it can stop anywhere: a run holds its
 * CPU for some microseconds.
 *
 * The program only reads, and takes no lock. So a key in the copy is just a hint: its
 * element may be free, or half written.
 *
 * User space runs the program (BPF_PROG_TEST_RUN). It is never attached. Since Linux 5.10.
 */

#include <stdbool.h>

#include "fd.h"

/* ABI with mapwatch/inserts_program.go, as is struct slice. */
#define SLICE_BYTES 32768

/* The fields of the kernel's structs that the program needs. */
struct hlist_nulls_node {
	struct hlist_nulls_node **pprev;
} __attribute__((preserve_access_index));

struct htab_elem {
	struct hlist_nulls_node hash_node;
	char key[];
} __attribute__((preserve_access_index));

struct bpf_htab {
	void *elems;
	__u32 elem_size;
	__u32 elem_offset; /* Only some kernels have it: the bytes of an element before its htab_elem. */
} __attribute__((preserve_access_index));

struct slice {
	__u32 element_bytes;
	__u32 link_at; /* where an element has the pointer that links it into its bucket */
	__u32 key_at;
	__u32 first_in_use; /* not 0 if the first element is in a bucket */
	char elements[SLICE_BYTES];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(map_flags, BPF_F_MMAPABLE);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct slice);
} shared SEC(".maps");

/* An element is in a bucket if the pointer that should lead to it does. */
static __always_inline bool in_use(struct hlist_nulls_node *node)
{
	struct hlist_nulls_node **link = BPF_CORE_READ(node, pprev), *linked = NULL;

	bpf_probe_read_kernel(&linked, sizeof(linked), link);
	return linked == node;
}

/*
 * The arguments are the map's descriptor and ID, the index of the first element to copy,
 * and how many to copy at most. Returns how many were copied, or 0 if the map is unreadable.
 */
SEC("raw_tp/none")
int copy_slice(struct bpf_raw_tracepoint_args *ctx)
{
	struct bpf_map *map = map_of(ctx->args[0]);
	struct bpf_htab *table = (void *)map;
	char *elements = BPF_CORE_READ(table, elems);
	__u64 size = BPF_CORE_READ(table, elem_size), count = ctx->args[3], bytes;
	__u32 first = 0, head = 0;
	struct slice *slice = bpf_map_lookup_elem(&shared, &first);

	if (!slice || !elements || !size || BPF_CORE_READ(map, id) != ctx->args[1])
		return 0;
	if (bpf_core_field_exists(table->elem_offset))
		head = BPF_CORE_READ(table, elem_offset);
	slice->element_bytes = size;
	slice->link_at = head + bpf_core_field_offset(struct htab_elem, hash_node.pprev);
	slice->key_at = head + bpf_core_field_offset(struct htab_elem, key);
	elements += ctx->args[2] * size;
	slice->first_in_use = in_use((void *)elements + head + bpf_core_field_offset(struct htab_elem, hash_node));
	if (count > SLICE_BYTES / size)
		count = SLICE_BYTES / size;
	bytes = count * size;
	barrier_var(bytes); /* The verifier must see the check below. */
	if (bytes > SLICE_BYTES || bpf_probe_read_kernel(slice->elements, bytes, elements))
		return 0;
	return count;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
