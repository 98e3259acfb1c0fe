// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Copies the instructions of a loaded program, describes its maps, and names
 * the functions that it calls. bpf(2) tells all that only to a process with
 * CAP_SYS_ADMIN and CAP_SYSLOG. An iterator needs CAP_BPF and CAP_PERFMON to be
 * loaded, and no more than CAP_BPF to be read.
 *
 * User space stores a request, and reads the answer from the iterator. The
 * answer is empty if the program has ended, or has no such part. The iterator
 * holds a reference to the program, and the program holds its maps.
 *
 * Since Linux 5.10.
 */

#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>
#include <bpf/bpf_core_read.h>

#define CODE_CHUNK 16384 /* ABI with mapwatch/code_iterator.go. An answer can have 8 pages. */

struct bpf_map_ops {
	void *map_update_elem;
} __attribute__((preserve_access_index));

struct bpf_map {
	const struct bpf_map_ops *ops;
	struct bpf_map *inner_map_meta;
	enum bpf_map_type map_type;
	__u32 key_size;
	__u32 value_size;
	__u32 max_entries;
	__u32 map_flags;
	__u32 id;
	_Bool frozen;
} __attribute__((preserve_access_index));

struct bpf_array {
	char value[0];
} __attribute__((preserve_access_index));

struct bpf_prog_aux {
	__u32 used_map_cnt;
	__u32 id;
	struct bpf_map **used_maps;
} __attribute__((preserve_access_index));

struct bpf_prog {
	__u32 len;
	struct bpf_prog_aux *aux;
	struct bpf_insn insnsi[0];
} __attribute__((preserve_access_index));

struct seq_file;

struct bpf_iter_meta {
	struct seq_file *seq;
} __attribute__((preserve_access_index));

struct bpf_iter__bpf_prog {
	struct bpf_iter_meta *meta;
	struct bpf_prog *prog;
} __attribute__((preserve_access_index));

/* The three types are an ABI with mapwatch/code_iterator.go. */
enum part { INSTRUCTIONS, MAP, CONSTANTS, FUNCTION };

struct request {
	__u32 program;
	__u32 part;
	__u32 map;	/* of MAP and CONSTANTS: its index among the maps of the program */
	__u32 from;	/* of INSTRUCTIONS and CONSTANTS: the first byte */
	__u64 function; /* of FUNCTION: its address */
};
_Static_assert(sizeof(struct request) == 24, "ABI with mapwatch/code_iterator.go");

struct used_map {
	__u64 address;
	__u64 value;  /* the address of the first value, if the map is an array */
	__u64 update; /* the address of the function that updates an element */
	__u32 id;
	__u32 type;
	__u32 key_bytes;   /* of the inner maps, if the map has any */
	__u32 value_bytes; /* likewise */
	__u32 max_entries;
	__u32 flags;
	__u64 frozen;
};
_Static_assert(sizeof(struct used_map) == 56, "ABI with mapwatch/code_iterator.go");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct request);
} code_request SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, CODE_CHUNK);
} code_chunk SEC(".maps");

#define ADDRESS_OF(pointer, member) \
	((char *)(pointer) + __builtin_preserve_field_info((pointer)->member, BPF_FIELD_BYTE_OFFSET))

/* Writes one chunk of the size bytes at data. */
static __always_inline void write_chunk(struct seq_file *seq, const char *data, __u64 size, __u64 from)
{
	__u32 zero = 0;
	void *chunk = bpf_map_lookup_elem(&code_chunk, &zero);

	if (!chunk || from >= size)
		return;
	size -= from;
	asm volatile("" : "+r"(size)); /* The verifier must see the bound on this very register. */
	if (size > CODE_CHUNK)
		size = CODE_CHUNK;
	if (!bpf_probe_read_kernel(chunk, size, data + from))
		bpf_seq_write(seq, chunk, size);
}

static __always_inline void write_map(struct seq_file *seq, struct bpf_map *map)
{
	struct bpf_map *elements = BPF_CORE_READ(map, inner_map_meta) ?: map;
	struct used_map used = {};

	used.address = (__u64)map;
	used.value = (__u64)ADDRESS_OF((struct bpf_array *)map, value);
	used.update = (__u64)BPF_CORE_READ(map, ops, map_update_elem);
	used.id = BPF_CORE_READ(map, id);
	used.type = BPF_CORE_READ(map, map_type);
	used.key_bytes = BPF_CORE_READ(elements, key_size);
	used.value_bytes = BPF_CORE_READ(elements, value_size);
	used.max_entries = BPF_CORE_READ(map, max_entries);
	used.flags = BPF_CORE_READ(map, map_flags);
	used.frozen = BPF_CORE_READ(map, frozen);
	bpf_seq_write(seq, &used, sizeof(used));
}

/*
 * Writes "NAME+0x1/SIZE" if a function begins at the address. %pB is the only
 * format for symbols that Linux 5.10 allows. It is meant for return addresses,
 * and so names the function of the byte before.
 */
static __always_inline void write_function(struct seq_file *seq, __u64 address)
{
	static const char format[] = "%pB";
	__u64 second_byte = address + 1;

	bpf_seq_printf(seq, format, sizeof(format), &second_byte, sizeof(second_byte));
}

static __always_inline struct bpf_map *map_at(struct bpf_prog *program, __u32 index)
{
	struct bpf_map *map = NULL;

	if (index < BPF_CORE_READ(program, aux, used_map_cnt))
		bpf_probe_read_kernel(&map, sizeof(map), BPF_CORE_READ(program, aux, used_maps) + index);
	return map;
}

SEC("iter/bpf_prog")
int read_code(struct bpf_iter__bpf_prog *ctx)
{
	struct seq_file *seq = ctx->meta->seq;
	struct bpf_prog *program = ctx->prog;
	struct request *request, none = {};
	struct bpf_map *map;
	__u32 zero = 0;

	request = bpf_map_lookup_elem(&code_request, &zero);
	if (!request || !program || BPF_CORE_READ(program, aux, id) != request->program)
		return 0;
	map = map_at(program, request->map);
	if (request->part == INSTRUCTIONS)
		write_chunk(seq, ADDRESS_OF(program, insnsi), BPF_CORE_READ(program, len) * sizeof(struct bpf_insn), request->from);
	else if (request->part == FUNCTION)
		write_function(seq, request->function);
	else if (request->part == MAP && map)
		write_map(seq, map);
	else if (request->part == CONSTANTS && map)
		write_chunk(seq, ADDRESS_OF((struct bpf_array *)map, value), BPF_CORE_READ(map, value_size), request->from);
	/*
	 * The verifier turns this into a direct call of used_map.update. That
	 * shows user space which address the calls of all programs are relative to.
	 */
	bpf_map_update_elem(&code_request, &zero, &none, BPF_ANY);
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
