// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Lists which maps the loaded programs use. bpf(2) tells that to CAP_SYS_ADMIN
 * only. An iterator needs CAP_BPF and CAP_PERFMON, which is what the agent has
 * that systemd starts.
 *
 * User space reads one record for each map of each program. Maps in outer maps
 * are not among them: the program uses the outer one.
 *
 * Since Linux 5.10.
 */

#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>
#include <bpf/bpf_core_read.h>

#define NAME_BYTES 16 /* BPF_OBJ_NAME_LEN */
#define MOST_MAPS 64  /* MAX_USED_MAPS of the kernel */

struct bpf_map {
	enum bpf_map_type map_type;
	__u32 key_size;
	__u32 value_size;
	__u32 id;
	char name[NAME_BYTES];
} __attribute__((preserve_access_index));

struct bpf_prog_aux {
	__u32 used_map_cnt;
	__u32 id;
	struct bpf_map **used_maps;
	enum bpf_prog_type saved_dst_prog_type;
	char name[NAME_BYTES];
} __attribute__((preserve_access_index));

struct bpf_prog {
	enum bpf_prog_type type;
	struct bpf_prog_aux *aux;
} __attribute__((preserve_access_index));

struct seq_file;

struct bpf_iter_meta {
	struct seq_file *seq;
} __attribute__((preserve_access_index));

struct bpf_iter__bpf_prog {
	struct bpf_iter_meta *meta;
	struct bpf_prog *prog;
} __attribute__((preserve_access_index));

/* ABI with mapwatch/programs_host.go. */
struct use {
	__u32 program;
	__u32 program_type;
	__u32 map;
	__u32 map_type;
	__u32 key_bytes;
	__u32 value_bytes;
	char program_name[NAME_BYTES];
	char map_name[NAME_BYTES];
};
_Static_assert(sizeof(struct use) == 56, "ABI with mapwatch/programs_host.go");

SEC("iter/bpf_prog")
int list_uses(struct bpf_iter__bpf_prog *ctx)
{
	struct bpf_prog *program = ctx->prog;
	struct bpf_map **maps, *map;
	struct bpf_prog_aux *aux;
	struct use use = {};
	__u32 count;

	if (!program)
		return 0;
	aux = BPF_CORE_READ(program, aux);
	maps = BPF_CORE_READ(aux, used_maps);
	count = BPF_CORE_READ(aux, used_map_cnt);
	use.program_type = BPF_CORE_READ(program, type);
	if (use.program_type == BPF_PROG_TYPE_EXT) /* An extension has the context of the program that it replaces. */
		use.program_type = BPF_CORE_READ(aux, saved_dst_prog_type);
	use.program = BPF_CORE_READ(aux, id);
	bpf_core_read(&use.program_name, sizeof(use.program_name), &aux->name);
	for (__u32 i = 0; i < MOST_MAPS; i++) {
		if (i >= count || bpf_probe_read_kernel(&map, sizeof(map), maps + i))
			break;
		use.map = BPF_CORE_READ(map, id);
		use.map_type = BPF_CORE_READ(map, map_type);
		use.key_bytes = BPF_CORE_READ(map, key_size);
		use.value_bytes = BPF_CORE_READ(map, value_size);
		bpf_core_read(&use.map_name, sizeof(use.map_name), &map->name);
		bpf_seq_write(ctx->meta->seq, &use, sizeof(use));
	}
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
