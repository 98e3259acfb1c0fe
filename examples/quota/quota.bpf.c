//go:build ignore

// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Counts the IPv4 packets of each client, and drops those beyond the client's quota.
 *
 * Nothing here knows of other hosts. When the maps are shared, the counters hold the sums of all
 * hosts, so the same comparison enforces one quota for the whole cluster.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/ip.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

struct settings {
	__u64 quota; /* in packets, for clients without a rule; 0 is unlimited */
};

struct rule {
	__u64 quota; /* in packets; 0 blocks the client */
};

struct client {
	__u64 packets;
	__u64 dropped;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct settings);
	__uint(pinning, LIBBPF_PIN_BY_NAME);
} settings SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, __be32);
	__type(value, struct rule);
	__uint(pinning, LIBBPF_PIN_BY_NAME);
} rules SEC(".maps");

/* Not an LRU map: an eviction would look like a reset of the counters. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__type(key, __be32);
	__type(value, struct client);
	__uint(pinning, LIBBPF_PIN_BY_NAME);
} clients SEC(".maps");

static __u64 quota_of(__be32 address)
{
	struct rule *rule = bpf_map_lookup_elem(&rules, &address);
	if (rule)
		return rule->quota;

	__u32 zero = 0;
	struct settings *all = bpf_map_lookup_elem(&settings, &zero);
	return all && all->quota ? all->quota : ~0ULL;
}

/* Returns NULL if the client is new and the map is full. */
static struct client *client_of(__be32 address)
{
	struct client *client = bpf_map_lookup_elem(&clients, &address);
	if (client)
		return client;

	/* BPF_NOEXIST keeps the counts of another CPU or host that was first. */
	struct client empty = {};
	bpf_map_update_elem(&clients, &address, &empty, BPF_NOEXIST);
	return bpf_map_lookup_elem(&clients, &address);
}

SEC("xdp")
int enforce(struct xdp_md *ctx)
{
	struct ethhdr *eth = (void *)(long)ctx->data;
	struct iphdr *ip = (void *)(eth + 1);

	if ((void *)(ip + 1) > (void *)(long)ctx->data_end || eth->h_proto != bpf_htons(ETH_P_IP))
		return XDP_PASS;

	__u64 quota = quota_of(ip->saddr);
	struct client *client = client_of(ip->saddr);
	if (!client)
		return quota ? XDP_PASS : XDP_DROP;

	/* The additions are atomic, because other CPUs and mapgossip add at the same time. */
	__sync_fetch_and_add(&client->packets, 1);
	if (client->packets <= quota)
		return XDP_PASS;

	__sync_fetch_and_add(&client->dropped, 1);
	return XDP_DROP;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
