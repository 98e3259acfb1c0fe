// SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause

/*
 * The NAT of docs/failover.md: a source NAT for TCP in tc, on the interface to the
 * outside. It knows nothing of mapgossip. It drops packets of unknown connections.
 *
 * connections  has the public port of each connection, and the timer that ends it.
 * reverse      leads replies back to the client.
 * free_ports   is a queue of unused public ports, which the loader fills.
 */

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define CLOCK_MONOTONIC 1
#define PUBLIC_ADDRESS bpf_htonl(0xcb007101) /* 203.0.113.1 */
#define TCP_OFFSET (ETH_HLEN + sizeof(struct iphdr))

const volatile __u64 idle_timeout_ns = 300 * 1000000000ULL;

struct flow {
	__be32 client_addr;
	__be32 server_addr;
	__be16 client_port;
	__be16 server_port;
};

struct reply {
	__be32 server_addr;
	__be16 server_port;
	__be16 public_port;
};

struct connection {
	struct bpf_timer timer;
	__u64 last_seen;
	__be16 public_port;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct flow);
	__type(value, struct connection);
} connections SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct reply);
	__type(value, struct flow);
} reverse SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 4096);
	__type(value, __be16);
} free_ports SEC(".maps");

struct headers {
	struct iphdr ip;
	struct tcphdr tcp;
};

/* Returns 0 unless the packet is TCP over IPv4 without IP options. */
static __always_inline int parse(struct __sk_buff *skb, struct headers *h)
{
	return skb->protocol == bpf_htons(ETH_P_IP) && !bpf_skb_load_bytes(skb, ETH_HLEN, h, sizeof(*h)) &&
	       h->ip.ihl == 5 && h->ip.protocol == IPPROTO_TCP;
}

enum side { SOURCE, DESTINATION };

static __always_inline int rewrite(struct __sk_buff *skb, const struct headers *h, enum side side, __be32 address, __be16 port)
{
	__be32 old_address = side == SOURCE ? h->ip.saddr : h->ip.daddr;
	__be16 old_port = side == SOURCE ? h->tcp.source : h->tcp.dest;
	__u32 tcp_check = TCP_OFFSET + offsetof(struct tcphdr, check);

	bpf_l4_csum_replace(skb, tcp_check, old_address, address, BPF_F_PSEUDO_HDR | sizeof(address));
	bpf_l4_csum_replace(skb, tcp_check, old_port, port, sizeof(port));
	bpf_l3_csum_replace(skb, ETH_HLEN + offsetof(struct iphdr, check), old_address, address, sizeof(address));
	bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct iphdr, saddr) + side * sizeof(address), &address, sizeof(address), 0);
	bpf_skb_store_bytes(skb, TCP_OFFSET + side * sizeof(port), &port, sizeof(port), 0);
	return TC_ACT_OK;
}

static int end_connection(void *map, struct flow *flow, struct connection *connection)
{
	struct reply reply = { flow->server_addr, flow->server_port, connection->public_port };

	if (!bpf_map_delete_elem(&reverse, &reply))
		bpf_map_push_elem(&free_ports, &reply.public_port, 0);
	bpf_map_delete_elem(map, flow);
	return 0;
}

static __always_inline struct connection *begin_connection(const struct flow *flow)
{
	struct reply reply = { flow->server_addr, flow->server_port, 0 };
	struct connection new = {}, *connection;

	if (bpf_map_pop_elem(&free_ports, &reply.public_port) || bpf_map_update_elem(&reverse, &reply, flow, BPF_NOEXIST))
		return NULL;
	new.last_seen = bpf_ktime_get_ns();
	new.public_port = reply.public_port;
	bpf_map_update_elem(&connections, flow, &new, BPF_NOEXIST);
	connection = bpf_map_lookup_elem(&connections, flow);
	if (connection) {
		bpf_timer_init(&connection->timer, &connections, CLOCK_MONOTONIC);
		bpf_timer_set_callback(&connection->timer, end_connection);
	}
	return connection;
}

static __always_inline void touch(struct connection *connection)
{
	connection->last_seen = bpf_ktime_get_ns();
	bpf_timer_start(&connection->timer, idle_timeout_ns, 0);
}

SEC("tc")
int to_outside(struct __sk_buff *skb)
{
	struct connection *connection;
	struct headers h;
	struct flow flow;

	if (!parse(skb, &h))
		return TC_ACT_OK;
	flow = (struct flow){ h.ip.saddr, h.ip.daddr, h.tcp.source, h.tcp.dest };
	connection = bpf_map_lookup_elem(&connections, &flow);
	if (!connection && h.tcp.syn)
		connection = begin_connection(&flow);
	if (!connection)
		return TC_ACT_SHOT;
	touch(connection);
	return rewrite(skb, &h, SOURCE, PUBLIC_ADDRESS, connection->public_port);
}

SEC("tc")
int from_outside(struct __sk_buff *skb)
{
	struct connection *connection;
	struct headers h;
	struct reply reply;
	struct flow *flow;

	if (!parse(skb, &h) || h.ip.daddr != PUBLIC_ADDRESS)
		return TC_ACT_OK;
	reply = (struct reply){ h.ip.saddr, h.tcp.source, h.tcp.dest };
	flow = bpf_map_lookup_elem(&reverse, &reply);
	if (!flow)
		return TC_ACT_SHOT;
	connection = bpf_map_lookup_elem(&connections, flow);
	if (!connection)
		return TC_ACT_SHOT;
	touch(connection);
	return rewrite(skb, &h, DESTINATION, flow->client_addr, flow->client_port);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
