// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Lists the IDs of all maps. bpf(2) tells them to CAP_SYS_ADMIN only. An
 * iterator needs CAP_BPF and CAP_PERFMON, which is what the agent has that
 * systemd starts. It calls no helper that a kernel lockdown withdraws.
 *
 * User space reads one __u32 for each map. A map that is created meanwhile can
 * be missing.
 *
 * Since Linux 5.8.
 */

#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>

struct bpf_map {
	__u32 id;
} __attribute__((preserve_access_index));

struct seq_file;

struct bpf_iter_meta {
	struct seq_file *seq;
} __attribute__((preserve_access_index));

struct bpf_iter__bpf_map {
	struct bpf_iter_meta *meta;
	struct bpf_map *map;
} __attribute__((preserve_access_index));

SEC("iter/bpf_map")
int list_map_ids(struct bpf_iter__bpf_map *ctx)
{
	struct bpf_map *map = ctx->map;
	__u32 id;

	if (!map)
		return 0;
	id = map->id;
	bpf_seq_write(ctx->meta->seq, &id, sizeof(id));
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
