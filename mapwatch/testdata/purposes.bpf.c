// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * Programs for the tests of Uses. They have each construct that the verifier
 * rewrites, and load on every kernel since Linux 5.10.
 */

#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>

#define TABLE(name, kind, entries, value_type) \
	struct {                               \
		__uint(type, kind);            \
		__uint(max_entries, entries);  \
		__type(key, __u32);            \
		__type(value, value_type);     \
	} name SEC(".maps")

TABLE(bans, BPF_MAP_TYPE_HASH, 8, __u64);
TABLE(seconds, BPF_MAP_TYPE_LRU_HASH, 1024, __u32);
TABLE(ticks, BPF_MAP_TYPE_ARRAY, 8, __u64);
TABLE(routes, BPF_MAP_TYPE_HASH, 8, __u32);
TABLE(arrivals, BPF_MAP_TYPE_HASH, 8, __u32);
TABLE(devices, BPF_MAP_TYPE_HASH, 8, __u32);
TABLE(totals, BPF_MAP_TYPE_PERCPU_ARRAY, 16, __u64);
TABLE(called, BPF_MAP_TYPE_HASH, 8, __u64);
TABLE(settings, BPF_MAP_TYPE_HASH, 8, __u64);
TABLE(inbound, BPF_MAP_TYPE_HASH, 8, __u64);
TABLE(outbound, BPF_MAP_TYPE_HASH, 8, __u64);
TABLE(addresses, BPF_MAP_TYPE_PERCPU_HASH, 8, __u64);
TABLE(ports, BPF_MAP_TYPE_PERCPU_ARRAY, 16, __u64);
TABLE(stages, BPF_MAP_TYPE_PROG_ARRAY, 2, __u32);

struct tenant {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8);
	__uint(key_size, 4);
	__uint(value_size, 16);
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, 2);
	__type(key, __u32);
	__array(values, struct tenant);
} tenants SEC(".maps");

/* The unit lies behind the first chunk of the constants. */
const volatile struct {
	char filler[20000];
	__u64 unit_ns;
} constants = { .unit_ns = 1000000000 };

struct {
	__u64 setting;
	__u64 packets;
} variables;

SEC("xdp")
int keep_times(struct xdp_md *ctx)
{
	__u32 key = ctx->rx_queue_index, second = bpf_ktime_get_ns() / constants.unit_ns;
	__u64 *value;
	void *inner;

	bpf_map_update_elem(&seconds, &key, &second, BPF_ANY);
	value = bpf_map_lookup_elem(&ticks, &key);
	if (value)
		*value = bpf_jiffies64();
	inner = bpf_map_lookup_elem(&tenants, &key);
	value = inner ? bpf_map_lookup_elem(inner, &key) : NULL;
	if (value)
		value[1] = bpf_ktime_get_boot_ns();
	value = bpf_map_lookup_elem(&bans, &key);
	return value && *value > bpf_ktime_get_ns() ? XDP_DROP : XDP_PASS;
}

SEC("xdp")
int route(struct xdp_md *ctx)
{
	__u32 key = ctx->rx_queue_index, arrival = ctx->ingress_ifindex, *to;

	bpf_map_update_elem(&arrivals, &key, &arrival, BPF_ANY);
	to = bpf_map_lookup_elem(&routes, &key);
	return to ? bpf_redirect(*to, 0) : XDP_PASS;
}

SEC("tc")
int note_device(struct __sk_buff *skb)
{
	__u32 key = 0, device = skb->ifindex;

	return bpf_map_update_elem(&devices, &key, &device, BPF_ANY);
}

/* The count comes after a tail call that fails. */
SEC("xdp")
int count(struct xdp_md *ctx)
{
	__u32 key = ctx->rx_queue_index;
	__u64 *value = bpf_map_lookup_elem(&settings, &key);

	if (value)
		bpf_tail_call(ctx, &stages, *value);
	value = bpf_map_lookup_elem(&totals, &key);
	if (value)
		*value += 1;
	__sync_fetch_and_add(&variables.packets, 1);
	return XDP_PASS;
}

static __noinline int stamp(__u64 *value)
{
	*value = bpf_ktime_get_ns();
	return *value & 1;
}

SEC("xdp")
int call_function(struct xdp_md *ctx)
{
	__u32 key = ctx->rx_queue_index;
	__u64 *value = bpf_map_lookup_elem(&called, &key);

	return value ? stamp(value) : XDP_PASS;
}

/* The twins differ only in their maps, so the kernel gives them one tag. */
static __always_inline int see(struct xdp_md *ctx, void *own, void *other)
{
	__u32 key = ctx->rx_queue_index;
	__u64 now = bpf_ktime_get_ns();

	bpf_map_update_elem(own, &key, &now, BPF_ANY);
	return bpf_map_lookup_elem(other, &key) ? XDP_PASS : XDP_DROP;
}

SEC("xdp")
int twin_in(struct xdp_md *ctx)
{
	return see(ctx, &inbound, &outbound);
}

SEC("xdp")
int twin_out(struct xdp_md *ctx)
{
	return see(ctx, &outbound, &inbound);
}

/* As in xdp-filter, a count lies above six flags, and the compiler joins the additions of both maps. */
static __always_inline int matches(void *rules, __u32 key, __u64 flags)
{
	__u64 *value = bpf_map_lookup_elem(rules, &key);

	if (!value || (*value & flags) != flags)
		return 0;
	*value += 1 << 6;
	return 1;
}

SEC("xdp")
int filter(struct xdp_md *ctx)
{
	__u32 key = ctx->rx_queue_index;

	return matches(&addresses, key, 1) || matches(&ports, key, 6) ? XDP_DROP : XDP_PASS;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
