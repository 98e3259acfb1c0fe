// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause
//
// A program is named after its map, with the prefix on_. The client is the source address of a packet,
// and a UDP packet stands for an offence.

#include <linux/bpf.h>
#include <linux/in.h>
#include <bpf/bpf_helpers.h>

#define SECOND 1000000000ull

#define MAP(name, kind, value_type) \
	struct { \
		__uint(type, BPF_MAP_TYPE_##kind); \
		__uint(max_entries, 10000); \
		__type(key, __be32); \
		__type(value, value_type); \
	} name SEC(".maps")

struct packet {
	__be32 client, server;
	__be16 client_port, server_port;
	int offends;
	struct xdp_md *ctx;
};

#define PROGRAM(name) \
	static __always_inline int filter_##name(struct packet *p); \
	SEC("xdp") int on_##name(struct xdp_md *ctx) \
	{ \
		__u8 *data = (__u8 *)(long)ctx->data; \
		if (data + 38 > (__u8 *)(long)ctx->data_end) \
			return XDP_PASS; \
		struct packet p = { *(__be32 *)(data + 26), *(__be32 *)(data + 30), *(__be16 *)(data + 34), \
				    *(__be16 *)(data + 36), data[23] == IPPROTO_UDP, ctx }; \
		return filter_##name(&p); \
	} \
	static __always_inline int filter_##name(struct packet *p)

char LICENSE[] SEC("license") = "GPL";
