// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Four XDP programs with the commonest ways to use a map. Each has one map, whose key is the
 * client's address. None knows of mapgossip.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/ip.h>

#include <bpf/bpf_helpers.h>

enum { STATE_NEW = 1, STATE_ESTABLISHED };

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1024);
	__type(key, __u32);
	__type(value, __u64);
} states SEC(".maps"), packets SEC(".maps"), seen SEC(".maps"), allowed SEC(".maps");

static __always_inline __u32 client_of(struct xdp_md *ctx)
{
	struct iphdr *ip = (void *)(long)ctx->data + ETH_HLEN;

	return (void *)(ip + 1) <= (void *)(long)ctx->data_end ? ip->saddr : 0;
}

/* A client's second packet changes its state through the pointer, which no hook sees. */
SEC("xdp")
int track(struct xdp_md *ctx)
{
	__u32 client = client_of(ctx);
	__u64 first = STATE_NEW, *state = bpf_map_lookup_elem(&states, &client);

	if (state)
		*state = STATE_ESTABLISHED;
	else
		bpf_map_update_elem(&states, &client, &first, BPF_NOEXIST);
	return XDP_PASS;
}

SEC("xdp")
int count(struct xdp_md *ctx)
{
	__u32 client = client_of(ctx);
	__u64 zero = 0, *sum = bpf_map_lookup_elem(&packets, &client);

	if (!sum) {
		bpf_map_update_elem(&packets, &client, &zero, BPF_NOEXIST);
		sum = bpf_map_lookup_elem(&packets, &client);
	}
	if (sum)
		__sync_fetch_and_add(sum, 1);
	return XDP_PASS;
}

/* Every packet writes the same value. */
SEC("xdp")
int mark(struct xdp_md *ctx)
{
	__u32 client = client_of(ctx);
	__u64 yes = 1;

	bpf_map_update_elem(&seen, &client, &yes, BPF_ANY);
	return XDP_PASS;
}

/* Only the loader and the operator write this program's map. */
SEC("xdp")
int filter(struct xdp_md *ctx)
{
	__u32 client = client_of(ctx);

	return bpf_map_lookup_elem(&allowed, &client) ? XDP_PASS : XDP_DROP;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
